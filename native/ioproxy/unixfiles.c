/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Describes the open files that a process passes to another node with SCM_RIGHTS, and contains the opener, which opens
 * them on the receiving node. A recovery of the root file system, or a request to another node's ssid for a stream,
 * delays only the opener and not the I/O proxy's other traffic.
 */
#include "links.h"
#include "../lib/kernel.h"

#include <linux/openat2.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/vfs.h>

enum {
	ROOT_KIND = 0x01161970, /* GFS2, to statfs() */
	FUSE = 0x81,		/* types of handles that FUSE gives: FILEID_INO64_GEN, */
	FUSE_PARENT = 0x82,	/* ..._PARENT */
};

static const char memory[] = "/dev/shm/";

/* -- the sending node -------------------------------------------------------------------------- */

/* Reads a descriptor's link in /proc; returns the length, or 0. */
static size_t read_link(int fd, char *room, size_t size)
{
	char name[40];
	ssize_t length;

	(void)snprintf(name, sizeof(name), "/proc/self/fd/%d", fd);
	length = readlink(name, room, size);
	return length < 0 || (size_t)length >= size ? 0 : (size_t)length;
}

/*
 * Finds a file's path on the root file system, whatever path the sender sees; returns the length, 0 if the file has no
 * path. The kernel has the inode: nothing here waits for locks of the root file system.
 */
static size_t find_path(const struct ssi_file_handle *file, char *path)
{
	char top[MOST_PATH], found[MOST_PATH];
	const int fd = open_name(proxy_root, file, O_PATH);
	const size_t before = read_link(proxy_root, top, sizeof(top));
	const size_t length = fd < 0 ? 0 : read_link(fd, found, sizeof(found));

	close_one(fd);
	if (!before || length <= before || memcmp(found, top, before) || found[before] != '/')
		return 0;
	memcpy(path, found + before, length - before);
	return length - before;
}

/* Returns the file's flags, except the flags that matter only at the time of the open. */
static uint32_t read_flags(int fd)
{
	return (uint32_t)(fcntl(fd, F_GETFL) & ~(O_CREAT | O_EXCL | O_NOCTTY | O_TRUNC | O_ASYNC));
}

static bool is_in_memory(int fd)
{
	const size_t most = sizeof(memory) - 1;
	char path[MOST_PATH];

	return read_link(fd, path, sizeof(path)) > most && !memcmp(path, memory, most);
}

/*
 * Gets the handle of a file of the root file system; false for other files. A query about a FUSE file would go to ssid.
 */
static bool name_file(int fd, struct ssi_file_handle *name)
{
	union {
		struct file_handle head;
		unsigned char room[sizeof(struct file_handle) + sizeof(name->handle)];
	} handle = { .head.handle_bytes = sizeof(name->handle) };
	struct statfs system;
	int mount;

	if (name_to_handle_at(fd, "", &handle.head, &mount, AT_EMPTY_PATH) || handle.head.handle_type == FUSE ||
	    handle.head.handle_type == FUSE_PARENT || fstatfs(fd, &system) || system.f_type != ROOT_KIND)
		return false;
	name->type = (uint32_t)handle.head.handle_type;
	name->words = handle.head.handle_bytes / (uint32_t)sizeof(name->handle[0]);
	memcpy(name->handle, handle.head.f_handle, handle.head.handle_bytes);
	return true;
}

static size_t describe_stream(int fd, uint64_t number, struct unix_passed *head)
{
	struct stat status = { .st_mode = S_IFIFO };
	struct ssi_file_handle name;

	/* A FIFO of the root file system might have to wait for other nodes. */
	if (fcntl(fd, F_GETPIPE_SZ) < 0 && !name_file(fd, &name) && fstat(fd, &status))
		return 0;
	*head = (struct unix_passed){
		.number = number,
		.flags = read_flags(fd) & (O_ACCMODE | O_NONBLOCK),
		/* No user opens the stream by name. */
		.mode = (status.st_mode & S_IFMT) | S_IRUSR | S_IWUSR,
		.rdev = (uint32_t)status.st_rdev,
	};
	return sizeof(*head);
}

size_t describe_file(int fd, uint64_t number, struct unix_told *told)
{
	const off_t offset = lseek(fd, 0, SEEK_CUR);
	struct unix_passed *head = &told->head;
	struct ssi_file_handle name = { 0 };
	struct stat status;

	if (offset < 0 && errno == ESPIPE)
		return describe_stream(fd, number, head);
	*head = (struct unix_passed){ .flags = read_flags(fd), .offset = offset < 0 ? 0 : offset };
	/* fstat() of a file of the root file system might wait for other nodes. */
	if (name_file(fd, &name)) {
		head->file = name;
		head->in_memory = is_in_memory(fd);
		return sizeof(*head) + find_path(&name, told->path);
	}
	if (fstat(fd, &status) || !S_ISCHR(status.st_mode))
		return 0;
	head->device = minor(status.st_rdev);
	return sizeof(*head);
}

/* -- the receiving node: the opener ------------------------------------------------------------ */

/*
 * The opener uses the user environment's mounts: a descriptor of the ramdisk's mount would let a user walk up to the
 * ramdisk.
 */
enum { USERS_ROOT, USERS_MEMORY, USERS_DEVICES, USERS_STREAMS, DIRECTORIES };

static int directories[DIRECTORIES];

static int open_device(const struct unix_passed *head)
{
	static const struct {
		uint32_t number;
		const char *name;
	} devices[] = { { 3, "null" }, { 5, "zero" }, { 7, "full" }, { 8, "random" }, { 9, "urandom" } };

	for (size_t i = 0; i < sizeof(devices) / sizeof(devices[0]); i++)
		if (devices[i].number == head->device)
			return openat(directories[USERS_DEVICES], devices[i].name, (int)head->flags);
	errno = ENODEV;
	return -1;
}

/* The stream's name holds all that ssid needs (ssi.node.objects.devfs.streams). */
static int open_stream(const struct unix_passed *head)
{
	char name[80];

	(void)snprintf(name, sizeof(name), ".stream%u-%llx-%o-%x", head->node, (unsigned long long)head->number,
		       head->mode, head->rdev);
	return openat(directories[USERS_STREAMS], name, (int)head->flags | O_NOCTTY);
}

/* Looks up the path first: the kernel would show no path for a file opened by handle alone. */
static int open_file(const struct unix_passed *head, const char *path)
{
	const struct open_how how = {
		.flags = O_PATH | O_NOFOLLOW | O_CLOEXEC,
		.resolve = RESOLVE_BENEATH | RESOLVE_NO_XDEV | RESOLVE_NO_SYMLINKS,
	};
	const int mount = directories[head->in_memory ? USERS_MEMORY : USERS_ROOT];
	/*
	 * The path through the ramdisk's mount of the root file system, which has no submounts; without the first
	 * slash.
	 */
	const int known = *path ? (int)syscall(__NR_openat2, proxy_root, path + 1, &how, sizeof(how)) : -1;
	struct ssi_file_handle file = head->file;
	int fd = open_name(mount, &file, (int)head->flags);

	file.type = (uint32_t)kernel_number(SSI_GFS2_UNLINKED_FH);
	if (fd < 0 && errno == ESTALE)
		fd = open_name(mount, &file, (int)head->flags);
	close_one(known);
	return fd;
}

static int open_told(const struct unix_told *told)
{
	int fd;

	if (told->head.number)
		fd = open_stream(&told->head);
	else
		fd = told->head.device ? open_device(&told->head) : open_file(&told->head, told->path);
	if (fd >= 0 && told->head.offset && lseek(fd, told->head.offset, SEEK_SET) < 0) {
		close(fd);
		fd = -1;
	}
	return fd;
}

void be_opener(int root)
{
	static const char *const paths[DIRECTORIES] = { "/", "/dev/shm", "/dev", "/devfs" };
	struct unix_told told;
	ssize_t size;

	(void)prctl(PR_SET_NAME, "unixopener");
	proxy_root = root;
	if (!open_directories(paths, directories, DIRECTORIES))
		return;
	while ((size = recv(TO_PROXY, &told, sizeof(told) - 1, 0)) >= (ssize_t)sizeof(told.head)) {
		struct frame head = { .type = FRAME_ANSWER };
		int fd;

		told.path[(size_t)size - sizeof(told.head)] = 0;
		fd = open_told(&told);
		head.result = fd < 0 ? -errno : 0;
		if (!send_packet(TO_PROXY, &head, NULL, 0, fd))
			return;
		close_one(fd);
	}
}
