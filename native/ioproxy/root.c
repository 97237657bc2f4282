/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Opens files of the root file system by their handles, and directories in the user environment's mounts. */
#include "ioproxy.h"

#include <sched.h>

int open_name(int mount, const struct ssi_file_handle *name, int flags)
{
	union {
		struct file_handle head;
		unsigned char room[sizeof(struct file_handle) + sizeof(name->handle)];
	} handle = { 0 };

	handle.head.handle_bytes = name->words * (uint32_t)sizeof(name->handle[0]);
	handle.head.handle_type = (int)name->type;
	memcpy(handle.head.f_handle, name->handle, sizeof(name->handle));
	return open_by_handle_at(mount, &handle.head, flags | O_CLOEXEC);
}

bool open_directories(const char *const *paths, int *fds, size_t count)
{
	const int own = open("/proc/self/ns/mnt", O_RDONLY | O_CLOEXEC);
	const int space = open(proxy_userland, O_RDONLY | O_CLOEXEC);
	bool all = own >= 0 && space >= 0 && !setns(space, CLONE_NEWNS);

	for (size_t i = 0; i < count && all; i++) {
		fds[i] = open(paths[i], O_RDONLY | O_DIRECTORY | O_CLOEXEC);
		all = fds[i] >= 0;
	}
	if (!all || setns(own, CLONE_NEWNS))
		return false;
	close(own);
	close(space);
	return true;
}
