/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Performs reads, writes, ioctls and other operations on descriptors for remote callers.
 *
 * The I/O proxy itself serves only pipes and sockets, without blocking. Every other object has an I/O helper.
 */
#include "ioproxy.h"

#include <linux/major.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <termios.h>

#include "controls.h"

bool has_offsets;

enum {
	LARGE_PIPE = 1024 * 1024,
};

static unsigned char room[FRAME_MOST_DATA];

/* A ghost's terminal may itself be remote: EREMOTEIO means that the caller is in the background. */
static int64_t failure(void)
{
	return is_helper && errno == EREMOTEIO ? RESULT_BACKGROUND : -errno;
}

/* Whether a failed call should wait and retry. */
static bool waits(const struct call *call)
{
	return (errno == EAGAIN || errno == EINTR) && !(call->head.flags & FLAG_NONBLOCK);
}

/* Each piece costs a round trip, so the I/O proxy enlarges a pipe that carries much data. */
static void count_carried(struct end *end, size_t size)
{
	if (end->carried < LARGE_PIPE && end->carried + size >= LARGE_PIPE)
		(void)fcntl(end->fd, F_SETPIPE_SZ, LARGE_PIPE);
	end->carried += size;
}

/* An open file that other processes share may be in blocking mode. */
static ssize_t transfer(const struct call *call, int fd, void *place, size_t size)
{
	const bool reads = call->head.operation == OPERATION_READ;
	const struct iovec part = { .iov_base = place, .iov_len = size };
	const off_t offset = (off_t)(call->head.offset + (int64_t)call->written);
	ssize_t result;

	if (is_helper) {
		if (!poll_now(fd, reads ? POLLIN : POLLOUT)) {
			errno = EAGAIN;
			return -1;
		}
		if (has_offsets)
			return reads ? pread(fd, place, size, offset) : pwrite(fd, place, size, offset);
		return reads ? read(fd, place, size) : write(fd, place, size);
	}
	result = reads ? preadv2(fd, &part, 1, -1, RWF_NOWAIT) : pwritev2(fd, &part, 1, -1, RWF_NOWAIT);
	if (result > 0)
		count_carried(call->end, (size_t)result);
	if (result >= 0 || errno != EOPNOTSUPP)
		return result;
	return reads ? recv(fd, place, size, MSG_DONTWAIT) : send(fd, place, size, MSG_DONTWAIT | MSG_NOSIGNAL);
}

/* Whether the terminal's driver has to time a read, which poll() does not do (VMIN and VTIME). */
static bool is_timed(int fd)
{
	static int is_terminal = -1; /* an I/O helper has one object */
	struct termios settings;
	int number;

	if (is_terminal < 0)
		is_terminal = isatty(fd) && ioctl(fd, TIOCGPTN, &number);
	return is_terminal && !tcgetattr(fd, &settings) && !(settings.c_lflag & ICANON) && settings.c_cc[VMIN] != 1;
}

static int reopen(int fd, int flags)
{
	char name[32];

	(void)snprintf(name, sizeof(name), "/proc/self/fd/%d", fd);
	return open(name, (fcntl(fd, F_GETFL) & O_ACCMODE) | flags | O_NOCTTY | O_CLOEXEC);
}

/* In a worker. */
static struct outcome read_timed(const struct call *call, int fd, bool waits)
{
	const size_t most = call->head.value < sizeof(room) ? call->head.value : sizeof(room);
	/* A serial line's open would wait for the carrier. */
	const int own = fcntl(fd, F_GETFL) & O_NONBLOCK ? reopen(fd, O_NONBLOCK) : -1;
	const ssize_t got = read(own >= 0 && !fcntl(own, F_SETFL, 0) ? own : fd, room, most);

	(void)waits;
	return (struct outcome){ .result = got < 0 ? failure() : got,
				 .data = room,
				 .length = got < 0 ? 0 : (size_t)got };
}

static void attempt_read(struct call *call, int fd)
{
	const size_t most = call->head.value < sizeof(room) ? call->head.value : sizeof(room);
	const ssize_t got = transfer(call, fd, room, most);

	if (got < 0 && waits(call))
		wait_for(call, fd, POLLIN);
	else
		answer(call, got < 0 ? failure() : got, room, got < 0 ? 0 : (size_t)got);
}

/* The kernel writes up to PIPE_BUF bytes completely or not at all. */
static void attempt_write(struct call *call, int fd)
{
	const size_t before = call->written;
	ssize_t written;

	do {
		written = transfer(call, fd, (void *)(uintptr_t)(call->data + call->written),
				   call->length - call->written);
		if (written > 0)
			call->written += (size_t)written;
	} while (written > 0 && call->written < call->length && !(call->head.flags & FLAG_NONBLOCK));
	if (written < 0 && waits(call)) {
		if (call->written > before)
			answer_part(call);
		wait_for(call, fd, POLLOUT);
		return;
	}
	answer(call, call->written || written >= 0 ? (int64_t)call->written : failure(), NULL, 0);
}

static int peek_pipe(int fd)
{
	int copy[2];
	ssize_t size;

	if (pipe2(copy, O_CLOEXEC | O_NONBLOCK))
		return -1;
	size = tee(fd, copy[1], CONTROL_PEEK_SIZE, SPLICE_F_NONBLOCK);
	if (size > 0)
		size = read(copy[0], room, (size_t)size);
	close(copy[0]);
	close(copy[1]);
	return (int)size;
}

/* Performs CONTROL_PEEK into `room`. An I/O helper's pipe is a third node's, and gets the ioctl. */
static int peek(int fd)
{
	struct stat file;

	if (fstat(fd, &file))
		return -1;
	if (S_ISSOCK(file.st_mode))
		return (int)recv(fd, room, CONTROL_PEEK_SIZE, MSG_PEEK | MSG_DONTWAIT);
	if (S_ISREG(file.st_mode))
		return (int)pread(fd, room, CONTROL_PEEK_SIZE, lseek(fd, 0, SEEK_CUR));
	return is_helper ? ioctl(fd, CONTROL_PEEK, room) : peek_pipe(fd);
}

static void do_ioctl(struct call *call, int fd)
{
	const size_t length = call->length < sizeof(room) ? call->length : sizeof(room);
	int result;

	/* An I/O helper's pipe is a third node's, and gets the ioctl. */
	if (!is_helper && (call->head.value == F_GETPIPE_SZ || call->head.value == F_SETPIPE_SZ)) {
		answer(call, failing(fcntl(fd, (int)call->head.value, call->head.size)), NULL, 0);
		return;
	}
	if (call->head.operation == OPERATION_IOCTL_VALUE) {
		answer(call, failing(ioctl(fd, call->head.value, (unsigned long)call->head.size)), NULL, 0);
		return;
	}
	memset(room, 0, call->head.size < sizeof(room) ? call->head.size : sizeof(room));
	memcpy(room, call->data, length);
	result = call->head.value == CONTROL_PEEK ? peek(fd) : ioctl(fd, call->head.value, room);
	if (result < 0 || call->head.size > sizeof(room))
		answer(call, result < 0 ? -errno : -EINVAL, NULL, 0);
	else
		answer(call, result, room, call->head.size);
}

/*
 * The I/O proxy does not know who uses an inherited or passed descriptor. So it has no capabilities for the ioctls that
 * check one, such as TIOCSTI and F_SETPIPE_SZ.
 */
static void attempt_ioctl(struct call *call, int fd)
{
	const struct control *control = find_control(call->head.value);
	const bool checks = call->head.value == F_SETPIPE_SZ || (control && control->flags & CONTROL_DEVICE);
	const bool drops = checks && !acts_for_caller;

	if (drops && !use_capabilities(0))
		abort();
	do_ioctl(call, fd);
	if (drops && !use_capabilities(UINT64_MAX))
		abort();
}

static void attempt_watch(struct call *call, int fd)
{
	const short events = (short)call->head.value, seen = poll_now(fd, events);

	if (seen || call->head.flags & FLAG_NONBLOCK)
		answer(call, seen, NULL, 0);
	else
		wait_for(call, fd, events);
}

/* The lock belongs to the open file, so a lock that a worker acquired outlives the worker. */
static struct outcome lock(const struct call *call, int fd, bool waits)
{
	const int how = (int)call->head.value;
	int result = flock(fd, waits ? how : how | LOCK_NB) ? -errno : 0;

	/* The attempt was queued behind another call's worker, and the signal was for that call. */
	if (!waits && result == -EINTR)
		result = -EWOULDBLOCK;
	return (struct outcome){
		.result = result,
		.would_wait = !waits && result == -EWOULDBLOCK && !(how & LOCK_NB),
	};
}

static void do_close(struct call *call, struct end *end)
{
	/* Close before the answer, because the caller relies on the close immediately. */
	end->fd = close_one(end->fd);
	answer(call, 0, NULL, 0);
	/* The I/O proxy closes the end of an I/O helper that has answered. */
	if (!is_helper)
		close_end(end);
}

void attempt_on(struct call *call, int fd)
{
	int64_t result;

	switch (call->head.operation) {
	case OPERATION_CLOSE:
		do_close(call, call->end);
		return;
	case OPERATION_READ:
		if (is_helper && !(call->head.flags & FLAG_NONBLOCK) && is_timed(fd))
			begin_worker(call, read_timed, fd);
		else
			attempt_read(call, fd);
		return;
	case OPERATION_WRITE:
		attempt_write(call, fd);
		return;
	case OPERATION_IOCTL:
	case OPERATION_IOCTL_VALUE:
		attempt_ioctl(call, fd);
		return;
	case OPERATION_WATCH:
		attempt_watch(call, fd);
		return;
	case OPERATION_FLOCK:
		do_or_wait(call, lock, fd);
		return;
	case OPERATION_SEEK:
		result = lseek(fd, (off_t)call->head.offset, (int)call->head.value);
		break;
	case OPERATION_SYNC:
		result = fsync(fd);
		break;
	case OPERATION_SHUTDOWN:
		result = shutdown(fd, (int)call->head.value);
		break;
	default:
		errno = ENOTTY;
		result = -1;
	}
	answer(call, failing(result), NULL, 0);
}

/* The kernel answers both queries without waiting for a lock of the root file system or for ssid. */
static bool never_waits(int fd)
{
	int type;
	socklen_t size = sizeof(type);

	return fcntl(fd, F_GETPIPE_SZ) >= 0 || !getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &size);
}

struct end *adopt(struct end like)
{
	struct end *end;

	if (never_waits(like.fd))
		return add_end(like);
	end = begin_helper(like);
	close(like.fd);
	return end;
}

/* Reopens a terminal: other processes share the open file, so its flags must not change. */
int prepare_held(int fd)
{
	struct stat file;
	int own;

	if (!isatty(fd) || fstat(fd, &file) || file.st_rdev == makedev(TTYAUX_MAJOR, 2))
		return fd;
	own = reopen(fd, O_NONBLOCK);
	if (own < 0)
		return fd;
	close(fd);
	return own;
}
