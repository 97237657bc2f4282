/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "transfer.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#include "pagesource.h"
#include "pages.h"
#include "traced.h"

/* The most bytes for one call, so that ssid sees CRIU make progress. */
enum { MOST = 64 << 20 };

/* Returns a socket whose other end is the first descriptor of the memory holder, which has no others. */
static int connect_keeper(const struct traced *keeper, uint64_t place)
{
	CLOSED const int process = (int)syscall(SYS_pidfd_open, keeper->pid, 0);

	if (process < 0 || call(keeper, SYS_socketpair, AF_UNIX, SOCK_DGRAM, 0, place, 0))
		return -1;
	return (int)syscall(SYS_pidfd_getfd, process, 1, 0);
}

/* A message of one byte and one descriptor, as one block that can be copied to the memory holder. */
struct parcel {
	struct msghdr message;
	struct iovec part;
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
	char byte;
};

/* Returns an empty parcel whose pointers are right once it is at `place`. */
static struct parcel make_parcel(struct parcel *place)
{
	return (struct parcel){
		.message = { .msg_iov = &place->part,
			     .msg_iovlen = 1,
			     .msg_control = place->control,
			     .msg_controllen = sizeof(place->control) },
		.part = { .iov_base = &place->byte, .iov_len = sizeof(place->byte) },
	};
}

static bool send_descriptor(int to, int fd)
{
	struct parcel parcel = make_parcel(&parcel);
	struct cmsghdr *head = CMSG_FIRSTHDR(&parcel.message);

	head->cmsg_level = SOL_SOCKET;
	head->cmsg_type = SCM_RIGHTS;
	head->cmsg_len = CMSG_LEN(sizeof(fd));
	memcpy(CMSG_DATA(head), &fd, sizeof(fd));
	return sendmsg(to, &parcel.message, MSG_NOSIGNAL) == sizeof(parcel.byte);
}

/*
 * Passes a descriptor to the memory holder; returns its number there, or a negative errno. The holder's stack is
 * restored afterwards, because the stack belongs to the process.
 */
static int give(const struct traced *keeper, int fd)
{
	const uint64_t place = find_scratch(keeper);
	struct iovec there = { .iov_base = (void *)(uintptr_t)place, .iov_len = sizeof(struct parcel) }; // NOLINT
	struct parcel was, taking = make_parcel(there.iov_base);
	struct iovec before = { .iov_base = &was, .iov_len = sizeof(was) };
	struct iovec here = { .iov_base = &taking, .iov_len = sizeof(taking) };
	CLOSED int own = -1;
	int result = -EIO;

	if (process_vm_readv(keeper->pid, &before, 1, &there, 1, 0) != sizeof(was))
		return -errno;
	own = connect_keeper(keeper, place);
	if (own >= 0 && send_descriptor(own, fd) &&
	    process_vm_writev(keeper->pid, &here, 1, &there, 1, 0) == sizeof(taking) &&
	    call(keeper, SYS_recvmsg, 0, place, 0, 0, 0) == 1)
		result = 2;
	(void)process_vm_writev(keeper->pid, &before, 1, &there, 1, 0);
	return result;
}

/*
 * The memory holder sends a region straight from its memory. The plugin sends small regions, and pages that the holder
 * may not read.
 */
static bool send_region(const struct traced *keeper, int connection, int there, int memory, const struct region *region)
{
	static char bytes[PIECE * PAGE];
	const struct order head = {
		.command = ADD | PRESENT << COMMAND_BITS,
		.pages = (uint32_t)region->pages,
		.address = region->start,
	};
	uint64_t at = region->start, left = region->pages * PAGE;

	if (!send_all(connection, (const char *)&head, sizeof(head)))
		return false;
	while (left) {
		const uint64_t most = left < MOST ? left : MOST;
		long sent = -EFAULT;

		if (left > sizeof(bytes))
			sent = call(keeper, SYS_write, (uint64_t)there, at, most, 0, 0);
		if (sent == -EFAULT) {
			sent = (long)(left < sizeof(bytes) ? left : sizeof(bytes));
			if (!read_memory(keeper->pid, memory, at, bytes, (size_t)sent) ||
			    !send_all(connection, bytes, (size_t)sent))
				return false;
		}
		if (sent <= 0)
			return false;
		at += (uint64_t)sent;
		left -= (uint64_t)sent;
	}
	return true;
}

static int compare(const void *one, const void *other)
{
	const struct region *first = one, *second = other;

	return (first->start > second->start) - (first->start < second->start);
}

/* Reads and sorts the regions that bypass.c has recorded, which may overlap. NULL on failure. */
static struct region *read_regions(int file, size_t *count)
{
	const off_t size = lseek(file, 0, SEEK_END);
	struct region *regions = size < 0 ? NULL : malloc((size_t)size + 1);
	uint64_t known = 0;

	if (!regions || pread(file, regions, (size_t)size, 0) != size) {
		free(regions);
		return NULL;
	}
	*count = (size_t)size / sizeof(*regions);
	qsort(regions, *count, sizeof(*regions), compare);
	for (struct region *one = regions; one < regions + *count; one++) {
		const uint64_t stop = one->start + one->pages * PAGE;

		one->start = one->start > known ? one->start : known;
		one->pages = stop > one->start ? (stop - one->start) / PAGE : 0;
		known = stop > known ? stop : known;
	}
	return regions;
}

int send_memory(int connection, int file, pid_t pid)
{
	const struct order last = { .command = CLOSE };
	struct traced keeper = { .pid = keep_memory(pid) };
	size_t count = 0;
	struct region *regions = read_regions(file, &count);
	int there, memory, status, result = keeper.pid;

	if (keeper.pid > 0) {
		keeper.instruction = find_instruction(pid);
		result = ptrace(PTRACE_GETREGS, keeper.pid, NULL, &keeper.before) ? -errno : 0;
		there = give(&keeper, connection);
		memory = open_proc(keeper.pid, "mem", O_RDONLY);
		result = there < 0 ? there : result;
		for (size_t i = 0; !result && i < count; i++)
			if (regions[i].pages && !send_region(&keeper, connection, there, memory, &regions[i]))
				result = -EIO;
		if (!result && (!regions || !send_all(connection, (const char *)&last, sizeof(last))))
			result = -EIO;
		(void)close(memory);
		(void)kill(keeper.pid, SIGKILL);
		while (waitpid(keeper.pid, &status, __WALL) > 0 && WIFSTOPPED(status))
			continue;
	}
	free(regions);
	return result;
}
