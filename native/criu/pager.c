/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * pager LISTENER CONNECTION PAGES: fetches the memory of a process that runs here before all its memory has arrived.
 *
 * CRIU connects to LISTENER and passes a descriptor by which the kernel reports each missing page that the process
 * touches (userfaultfd(2)). CONNECTION is connected to the page server on the source (pagesource.h). PAGES lists the
 * missing pages: addresses and numbers of pages, in pairs.
 *
 * The pager fetches touched pages first, then all the rest. A child that is forked meanwhile misses the same pages. The
 * pager exits silently. If memory is lost, the pager kills the process, and each descendant that touches a lost page.
 *
 * The pager is two processes with the same descriptors. The child fetches pages. If the child fails or is killed, the
 * parent keeps accesses to missing pages waiting, which would read zeros otherwise, and does the killing. SIGUSR1 means
 * that the source node is lost.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/userfaultfd.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client.h"
#include "pages.h"
#include "proc.h"

enum { LEAST = 8, DEPTH = 3, SPACES = 512, WANTED = 256, MESSAGES = 16 };
enum { HEAR_MS = 100 };
/* More than the pager's other descriptors. */
enum { OTHER_FDS = 16 };
enum { ARGUMENTS = 4, LOOK_MS = 500, NOWHERE = 0x10000, HIGHEST_BIT = 47, LOWEST_BIT = 30 };

/* From criu/uffd.c. */
static const uint32_t RESTORED = 0x52535446;

/* Pages that are missing at an address, and where they were when the process left. */
struct range {
	uint64_t at, source, pages;
};

struct space {
	struct range *ranges;
	size_t count, room;
};

struct request {
	uint64_t source, pages;
};

/* The userfaultfd of each address space, indexed like `spaces`; 0 is none. */
static int descriptors[SPACES];

static struct space spaces[SPACES];
static struct request asked[DEPTH];
static uint64_t wanted[WANTED];
static size_t asked_count, wanted_count;
static uint64_t cursor;
/* How many untouched pages a request asks for: few while the process touches other pages. */
static uint64_t quiet = LEAST;
static int connection;
static pid_t process;
static bool restored;

static struct piece piece;
static size_t come;

static void __attribute__((noreturn)) fail(const char *what)
{
	(void)fprintf(stderr, "pager: process %d: %s%s%s\n", process, what, errno ? ": " : "",
		      errno ? strerror(errno) : "");
	exit(EXIT_FAILURE);
}

/* -- missing pages ---------------------------------------------------------------------------- */

static void add(struct space *space, uint64_t at, uint64_t source, uint64_t pages)
{
	if (space->count == space->room) {
		space->room = space->room * 2 + 16;
		space->ranges = reallocarray(space->ranges, space->room, sizeof(*space->ranges));
		if (!space->ranges)
			fail("out of memory");
	}
	space->ranges[space->count++] = (struct range){ at, source, pages };
}

/* Removes the ranges between two addresses, and adds them to `out` if that is given. `out` may be
 * `space`: the loop runs backwards, so it meets no added range. */
static void cut(struct space *space, uint64_t start, uint64_t end, struct space *out, uint64_t shift)
{
	for (size_t i = space->count; i-- > 0;) {
		const struct range one = space->ranges[i];
		const uint64_t stop = one.at + one.pages * PAGE;
		const uint64_t from = start > one.at ? start : one.at, to = end < stop ? end : stop;

		if (from >= to)
			continue;
		space->ranges[i] = space->ranges[--space->count];
		if (one.at < from)
			add(space, one.at, one.source, (from - one.at) / PAGE);
		if (to < stop)
			add(space, to, one.source + (to - one.at), (stop - to) / PAGE);
		if (out)
			add(out, from + shift, one.source + (from - one.at), (to - from) / PAGE);
	}
}

static void forget(size_t place)
{
	const int fd = descriptors[place];

	descriptors[place] = 0;
	free(spaces[place].ranges);
	spaces[place] = (struct space){ .ranges = NULL };
	(void)close(fd);
}

static size_t find_place(void)
{
	for (size_t i = 0; i < SPACES; i++)
		if (!descriptors[i])
			return i;
	errno = ENOSPC;
	fail("too many children");
}

static void bear(size_t parent, int fd)
{
	const size_t place = find_place();

	descriptors[place] = fd;
	for (size_t i = 0; i < spaces[parent].count; i++) {
		const struct range *one = &spaces[parent].ranges[i];

		add(&spaces[place], one->at, one->source, one->pages);
	}
}

/* -- the kernel's side ------------------------------------------------------------------------ */

static bool is_gone(void)
{
	return errno == ESRCH || errno == ENOSPC;
}

static void wake(int fd, uint64_t at)
{
	struct uffdio_range range = { .start = at, .len = PAGE };

	(void)ioctl(fd, UFFDIO_WAKE, &range);
}

static void touch(size_t place, uint64_t at)
{
	struct uffdio_zeropage zero = { .range = { .start = at, .len = PAGE } };
	const struct space *space = &spaces[place];

	for (size_t i = 0; i < space->count; i++) {
		const struct range *one = &space->ranges[i];

		if (at < one->at || at >= one->at + one->pages * PAGE)
			continue;
		if (wanted_count < WANTED)
			wanted[wanted_count++] = one->source + (at - one->at);
		else
			wake(descriptors[place], at); /* the thread faults again */
		return;
	}
	/* The page was never used, or was given back. If the page has arrived meanwhile, or the
	 * mappings change, the thread tries again. */
	if (ioctl(descriptors[place], UFFDIO_ZEROPAGE, &zero))
		wake(descriptors[place], at);
}

static void hear(size_t place)
{
	struct uffd_msg messages[MESSAGES];
	const ssize_t size = read(descriptors[place], messages, sizeof(messages));

	if (size < 0 && errno != EAGAIN && errno != EINTR)
		fail("cannot read the userfaultfd");
	for (size_t i = 0; size > 0 && i < (size_t)size / sizeof(*messages); i++) {
		const struct uffd_msg *one = &messages[i];

		switch (one->event) {
		case UFFD_EVENT_PAGEFAULT:
			touch(place, one->arg.pagefault.address & ~(uint64_t)(PAGE - 1));
			break;
		case UFFD_EVENT_FORK:
			bear(place, (int)one->arg.fork.ufd);
			break;
		case UFFD_EVENT_REMAP:
			cut(&spaces[place], one->arg.remap.from, one->arg.remap.from + one->arg.remap.len,
			    &spaces[place], one->arg.remap.to - one->arg.remap.from);
			break;
		case UFFD_EVENT_REMOVE:
		case UFFD_EVENT_UNMAP:
			cut(&spaces[place], one->arg.remove.start, one->arg.remove.end, NULL, 0);
			break;
		default:
			break;
		}
	}
}

static bool is_mapped(uint64_t at)
{
	FCLOSED FILE *maps = read_proc(process, "maps");
	struct mapping one;
	bool found = false;

	while (!found && next_mapping(maps, &one))
		found = one.start <= at && at < one.end;
	return found;
}

/* The kernel does not watch this page. That is right if the process gave the page back, which the
 * pager may not have heard yet. */
static void give_up(size_t place, uint64_t at)
{
	struct pollfd one = { .fd = descriptors[place], .events = POLLIN };

	/* A child does not always inherit all mappings of its parent. */
	if (place || !is_mapped(at)) {
		cut(&spaces[place], at, at + PAGE, NULL, 0);
		wake(descriptors[place], at);
	} else if (poll(&one, 1, HEAR_MS) > 0) {
		hear(place);
	} else {
		errno = 0;
		fail("a mapping would lose its pages");
	}
}

/* Fills some missing pages; the space may have changed since. */
static void fill(size_t place, uint64_t at, const char *data, uint64_t size)
{
	struct uffdio_copy copy = { .dst = at, .src = (uintptr_t)data, .len = size };

	if (ioctl(descriptors[place], UFFDIO_COPY, &copy) == 0 || copy.copy > 0) {
		cut(&spaces[place], at, at + (uint64_t)copy.copy, NULL, 0);
	} else if (is_gone()) {
		forget(place);
	} else if (errno == EAGAIN) {
		/* The process is changing its mappings: the pager must read that event first. */
		hear(place);
		(void)sched_yield();
	} else if (size > PAGE && (errno == ENOENT || errno == EEXIST)) {
		/* The kernel wants to be asked for each mapping. */
		fill(place, at, data, PAGE);
	} else if (errno == ENOENT && restored) {
		give_up(place, at);
	} else if (errno == EEXIST) {
		cut(&spaces[place], at, at + PAGE, NULL, 0);
		wake(descriptors[place], at);
	} else {
		fail("cannot copy pages into the process");
	}
}

/* Returns whether a space still misses pages of a piece, and fills some of these pages. */
static bool fill_some(size_t place, uint64_t source, uint64_t end, const char *data)
{
	const struct space *space = &spaces[place];

	for (size_t i = 0; i < space->count; i++) {
		const struct range one = space->ranges[i];
		const uint64_t stop = one.source + one.pages * PAGE;
		const uint64_t from = source > one.source ? source : one.source;
		const uint64_t to = end < stop ? end : stop;

		if (from < to) {
			fill(place, one.at + (from - one.source), data + (from - source), to - from);
			return true;
		}
	}
	return false;
}

/* -- the page server's side ------------------------------------------------------------------- */

/* Shortens a range by the pending requests; false if nothing is left. */
static bool leave_out_asked(uint64_t *from, uint64_t *to)
{
	for (size_t round = 0; round < asked_count; round++)
		for (size_t i = 0; i < asked_count; i++) {
			const uint64_t start = asked[i].source, end = start + asked[i].pages * PAGE;

			if (start <= *from && *from < end)
				*from = end;
			else if (*from < start && start < *to)
				*to = start;
		}
	return *from < *to;
}

/* Finds at most `pages` missing, unrequested pages from an address on, or just there if `exact`. */
static bool find_missing(uint64_t least, bool exact, uint64_t pages, struct request *found)
{
	for (size_t place = 0; place < SPACES; place++)
		for (size_t i = 0; i < spaces[place].count; i++) {
			const struct range *one = &spaces[place].ranges[i];
			uint64_t from = one->source, to = from + one->pages * PAGE;

			if (from < least)
				from = least;
			if (from >= to || !leave_out_asked(&from, &to) || (exact && from != least))
				continue;
			found->source = from;
			found->pages = (to - from) / PAGE < pages ? (to - from) / PAGE : pages;
			return true;
		}
	return false;
}

static bool choose(struct request *next)
{
	while (wanted_count) {
		const uint64_t source = wanted[0];

		memmove(wanted, wanted + 1, --wanted_count * sizeof(*wanted));
		/* The kernel does not know all mappings until the process is restored. */
		if (!find_missing(source, true, restored ? LEAST : 1, next))
			continue;
		/* The process often uses the following pages next. */
		cursor = source + next->pages * PAGE;
		quiet = LEAST;
		return true;
	}
	/* The next touched page would have to wait behind this request. */
	if (!restored || (asked_count && quiet < PIECE))
		return false;
	if (!find_missing(cursor, false, quiet, next) && !find_missing(0, false, quiet, next))
		return false;
	cursor = next->source + next->pages * PAGE;
	quiet = 2 * quiet < PIECE ? 2 * quiet : PIECE;
	return true;
}

static void ask(void)
{
	struct request next;

	while (asked_count < DEPTH && choose(&next)) {
		const struct order order = { GET, (uint32_t)next.pages, next.source, (uint64_t)process };

		if (send(connection, &order, sizeof(order), MSG_NOSIGNAL) != sizeof(order))
			fail("cannot request pages");
		asked[asked_count++] = next;
	}
}

static void take(void)
{
	const bool has_head = come >= sizeof(piece.head);
	const size_t whole = has_head ? sizeof(piece.head) + piece.head.pages * PAGE : sizeof(piece.head);
	const ssize_t size = recv(connection, (char *)&piece + come, whole - come, MSG_DONTWAIT);
	const uint64_t source = piece.head.address;

	if (size < 0 && (errno == EAGAIN || errno == EINTR))
		return;
	if (size == 0)
		errno = ECONNRESET;
	if (size <= 0)
		fail("the node that has its pages is unreachable");
	come += (size_t)size;
	if (come < whole)
		return;
	if (!has_head) {
		/* There may be less than was asked for, not more. */
		if ((piece.head.command & ((1 << COMMAND_BITS) - 1)) != ADD || !asked_count ||
		    source != asked[0].source || !piece.head.pages || piece.head.pages > asked[0].pages)
			fail("received pages that were not requested");
		return;
	}
	for (size_t place = 0; place < SPACES; place++)
		while (descriptors[place] && fill_some(place, source, source + piece.head.pages * PAGE, piece.pages))
			continue;
	come = 0;
	memmove(asked, asked + 1, --asked_count * sizeof(*asked));
}

/* -- CRIU's side ------------------------------------------------------------------------------ */

static int meet_restorer(int listener)
{
	struct pollfd both[2] = { { .fd = listener, .events = POLLIN }, { .fd = connection, .events = POLLIN } };
	int criu;
	char byte;

	while (poll(both, 2, -1) < 0 && errno == EINTR)
		continue;
	/* The page server sends nothing unrequested: the process stays on the source. */
	if (both[1].revents)
		fail("the migration was cancelled");
	criu = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
	if (criu < 0 || recv(criu, &process, sizeof(process), MSG_WAITALL) != sizeof(process))
		fail("the process was not restored");
	(void)close(listener);
	if (receive_packet(criu, &byte, sizeof(byte), &descriptors[0]) <= 0)
		fail("the process was not restored");
	if (descriptors[0] < 0)
		fail("CRIU did not send the userfaultfd");
	return criu;
}

static void on_restorer(int *criu)
{
	uint32_t word = 0;

	if (recv(*criu, &word, sizeof(word), MSG_WAITALL) != sizeof(word) || word != RESTORED)
		fail("the process was not restored");
	restored = true;
	(void)close(*criu);
	*criu = -1;
}

/* -- the two processes of the pager ----------------------------------------------------------- */

static bool is_all_here(void)
{
	for (size_t i = 0; i < SPACES; i++)
		if (spaces[i].count)
			return false;
	return restored;
}

static void bring(int criu)
{
	const struct order end = { .command = CLOSE };

	while (!is_all_here()) {
		struct pollfd polled[SPACES + 2];
		size_t places[SPACES], count = 0;

		ask();
		for (size_t i = 0; i < SPACES; i++)
			if (descriptors[i]) {
				places[count] = i;
				polled[count++] = (struct pollfd){ .fd = descriptors[i], .events = POLLIN };
			}
		polled[count] = (struct pollfd){ .fd = connection, .events = POLLIN };
		polled[count + 1] = (struct pollfd){ .fd = criu, .events = POLLIN };
		if (poll(polled, count + 2, -1) < 0 && errno != EINTR)
			fail("poll");
		for (size_t i = 0; i < count; i++)
			if (polled[i].revents)
				hear(places[i]);
		if (polled[count].revents)
			take();
		if (polled[count + 1].revents)
			on_restorer(&criu);
	}
	(void)send(connection, &end, sizeof(end), MSG_NOSIGNAL);
	for (size_t i = 0; i < SPACES; i++)
		if (descriptors[i])
			forget(i);
}

/* Wakes the threads that wait for lost pages, so that each faults again and reveals its ID. */
static void wake_all(int fd)
{
	for (int bit = HIGHEST_BIT; bit > LOWEST_BIT; bit--) {
		struct uffdio_range range = { .start = NOWHERE, .len = ((uint64_t)1 << bit) - NOWHERE };

		if (!ioctl(fd, UFFDIO_WAKE, &range))
			return;
	}
}

static bool has_end(int fd)
{
	struct uffdio_copy copy = { .dst = NOWHERE, .src = (uintptr_t)&piece, .len = PAGE };

	return ioctl(fd, UFFDIO_COPY, &copy) && is_gone();
}

/* Asks the kernel for the userfaultfds, because the child may have died just as it received one. */
static void find_descriptors(void)
{
	size_t count = 0;

	memset(descriptors, 0, sizeof(descriptors));
	for (int fd = STDERR_FILENO + 1; fd < SPACES + OTHER_FDS && count < SPACES; fd++) {
		struct uffdio_range range = { .start = NOWHERE, .len = PAGE };

		if (!ioctl(fd, UFFDIO_WAKE, &range))
			descriptors[count++] = fd;
	}
}

/* Kills each process that touches a lost page, until no process with lost pages is left. */
static void end_all(int main_process)
{
	bool any = true;

	(void)syscall(SYS_pidfd_send_signal, main_process, SIGKILL, NULL, 0);
	while (any) {
		struct pollfd polled[SPACES];

		any = false;
		for (size_t i = 0; i < SPACES; i++) {
			struct uffd_msg one;

			polled[i] = (struct pollfd){ .fd = descriptors[i] ? descriptors[i] : -1, .events = POLLIN };
			if (!descriptors[i])
				continue;
			wake_all(descriptors[i]);
			while (read(descriptors[i], &one, sizeof(one)) == sizeof(one))
				if (one.event == UFFD_EVENT_PAGEFAULT)
					(void)kill((pid_t)one.arg.pagefault.feat.ptid, SIGKILL);
				else if (one.event == UFFD_EVENT_FORK)
					descriptors[find_place()] = (int)one.arg.fork.ufd;
			if (has_end(descriptors[i]))
				forget(i);
			else
				any = true;
		}
		if (any)
			(void)poll(polled, SPACES, LOOK_MS);
	}
}

static void read_missing(int file)
{
	uint64_t pair[2];

	while (read(file, pair, sizeof(pair)) == sizeof(pair))
		add(&spaces[0], pair[0], pair[0], pair[1]);
	(void)close(file);
}

static void stay(void)
{
	const int signals[] = { SIGHUP, SIGINT, SIGTERM, SIGPIPE, SIGUSR1 };

	for (size_t i = 0; i < sizeof(signals) / sizeof(*signals); i++)
		(void)signal(signals[i], SIG_IGN);
	spare(getpid());
}

int main(int argc, char **argv)
{
	int criu, main_process, status = 0;
	pid_t other;

	if (argc != ARGUMENTS)
		return 2;
	connection = (int)strtol(argv[2], NULL, 10);
	stay();
	read_missing((int)strtol(argv[3], NULL, 10));
	criu = meet_restorer((int)strtol(argv[1], NULL, 10));
	main_process = (int)syscall(SYS_pidfd_open, process, 0);
	if (main_process < 0)
		fail("the process has ended");
	/* As fork(2), but both processes share one table of descriptors. */
	other = (pid_t)syscall(SYS_clone, CLONE_FILES | SIGCHLD, NULL, NULL, NULL, 0);
	if (other < 0)
		fail("fork");
	if (other == 0) {
		(void)signal(SIGUSR1, SIG_DFL);
		bring(criu);
		_exit(EXIT_SUCCESS);
	}
	while (waitpid(other, &status, 0) < 0 && errno == EINTR)
		continue;
	if (status) {
		(void)fprintf(stderr, "pager: process %d is killed: some of its memory is lost\n", process);
		(void)close(connection);
		find_descriptors();
		end_all(main_process);
	}
	return status != 0;
}
