/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Opens this node's devices for processes of other nodes.
 *
 * Each device has an I/O helper, which opens it with the caller's permissions. A blocking driver thus delays no other
 * caller, and the driver's permission checks apply to the right user. No user can signal a helper, because only its
 * effective IDs are the user's. A pipe or terminal that was passed to another node by SCM_RIGHTS counts as a device
 * too, and is already open.
 */
#include "ioproxy.h"

#include <limits.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/syscall.h>

/* Returns an O_PATH descriptor for a file below the user environment's /dev; -1 and errno. */
static int find_device(int directory, const char *path)
{
	const struct open_how how = {
		.flags = O_PATH | O_CLOEXEC | O_NOFOLLOW,
		.resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS,
	};

	return (int)syscall(SYS_openat2, directory, path, &how, sizeof(how));
}

static int open_found(int found, int flags)
{
	char name[32];
	struct stat file;

	if (fstat(found, &file))
		return -1;
	if (!S_ISCHR(file.st_mode) && !S_ISBLK(file.st_mode)) {
		errno = ENXIO;
		return -1;
	}
	(void)snprintf(name, sizeof(name), "/proc/self/fd/%d", found);
	/* The device never becomes a controlling terminal. */
	return open(name, flags | O_CLOEXEC | O_NOCTTY);
}

/* Returns 0 or a negative errno. */
static int64_t open_device(struct call *call)
{
	static const char *const devices = "/dev";
	const struct given given = read_given(call);
	char path[PATH_MAX];
	int directory, found, fd;

	if (!given.length || given.length >= sizeof(path))
		return -EINVAL;
	(void)snprintf(path, sizeof(path), "%.*s", (int)given.length, (const char *)given.data);
	if (!open_directories(&devices, &directory, 1) || !become(&given))
		return -errno;
	found = find_device(directory, path);
	fd = found < 0 ? -1 : open_found(found, (int)call->head.value);
	if (fd < 0)
		return -errno;
	close(found);
	close(directory);
	call->end->fd = fd;
	has_offsets = lseek(fd, 0, SEEK_CUR) >= 0;
	call->value = !has_offsets;
	/* A call waits in the I/O helper's loop, where a CANCEL can end the wait. */
	(void)fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) | O_NONBLOCK);
	return 0;
}

static void begin_open(struct call *call)
{
	struct end like = { .kind = KIND_DEVICE, .owner = call->head.owner, .fd = -1 };

	if (call->length) {
		call->end = begin_helper(like);
		if (call->end)
			pass_on(call);
		else
			answer(call, -EAGAIN, NULL, 0);
		return;
	}
	like.fd = take_told(call->head.owner, (uint64_t)call->head.offset);
	call->end = like.fd < 0 ? NULL : adopt(like);
	call->value = 1;
	answer(call, call->end ? (int64_t)call->end->number : -EBADF, NULL, 0);
}

static void attempt(struct call *call)
{
	if (call->head.operation == OPERATION_OPEN && !is_helper)
		begin_open(call);
	else if (call->head.operation == OPERATION_OPEN)
		answer(call, open_device(call), NULL, 0);
	else
		attempt_on(call, call->end->fd);
}

const struct kind device_kind = { .attempt = attempt };
