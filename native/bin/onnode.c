/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * onnode, fast, place: run a command on another node, and act as its ghost process here.
 *
 * ssid starts the command (the body) on that node with the ghost's PID. The ghost keeps its descriptors for the body's
 * reads, writes and ioctls. At ssid's request, the ghost stops, continues and exits as the body does. It also reports
 * its signals to ssid. The parent, the process group, the session and the terminal therefore see an ordinary process.
 *
 * The ghost survives a restart of ssid. It sends the same command to the next ssid, which recognises the ghost by its
 * PID and may repeat its requests.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>

#include "children.h"
#include "ghost.h"
#include "mirror.h"
#include "../lib/closed.h"
#include "../lib/ghostly.h"
#include "../lib/itimers.h"
#include "../lib/local.h"

#define HOMECOMING "/usr/lib/ssi/homecoming"
/* In the place of the command, for a ghost whose body exists already. */
#define NO_COMMAND "its-command"
/* The kernel's own /proc: the cluster's /proc would ask ssid. */
#define OWN_STATUS "/run/ssi/proc/self/status"

enum {
	UNAVAILABLE = 69,     /* EX_UNAVAILABLE */
	NOT_EXECUTABLE = 126, /* as a shell has it */
	NOT_FOUND = 127,
	OURS = 64, /* the ghost's first own descriptor; lower numbers are the body's */
	MAX_IOCTL = 4096,
	MAX_UNTAKEN = 128,
	STARTS_MS = 1000,
	PLACED = 3,	   /* the index of the program's argv[0] in PLACE's argv: see ../lib/levelled.c */
	DEATH_NOTICE = 32, /* tells that our parent has ended; the C library keeps programs from using it */
};

static struct local_frame frame;
static const char *name;
static int daemon_fd = -1, signals;
static pid_t parent;
static bool orphaned, started, has_moved, places;
static struct ghost_hello hello;
static char *request;
static size_t request_size; /* without the first report, which follows it */

/* -- reports ---------------------------------------------------------------------------------- */

/* The first report goes with the request: a separate write would wake ssid once more. */
static const struct first_report {
	struct local_head head;
	struct ghost_report report;
	struct ghost_hello hello;
} __attribute__((packed)) first_report = {
	.head = { .kind = LOCAL_REPORT, .length = sizeof(struct ghost_report) + sizeof(struct ghost_hello) },
	.report = { .kind = GHOST_HELLO },
};

static void report(uint32_t kind, uint64_t id, int64_t result, const void *data, size_t length)
{
	static unsigned char bytes[LOCAL_MAX_FRAME];
	const struct ghost_report head = { .kind = kind, .id = id, .result = result };

	memcpy(bytes, &head, sizeof(head));
	if (length)
		memcpy(bytes + sizeof(head), data, length);
	/* If ssid is gone, the next ssid asks. */
	(void)local_send_frame(daemon_fd, LOCAL_REPORT, bytes, sizeof(head) + length);
}

/* -- requests: calls that only a member of the session may make, or that act on the ghost ------ */

/* Whether `fd` is the ghost's terminal, and another group is in the foreground. */
static bool in_background(int fd)
{
	const pid_t group = tcgetpgrp(fd);

	return group > 0 && group != getpgrp();
}

static void do_ioctl(const struct ghost_order *order, const unsigned char *data, size_t length)
{
	static unsigned char room[MAX_IOCTL];
	int result;

	if (length > sizeof(room) || (order->kind == GHOST_IOCTL && order->size > sizeof(room))) {
		report(GHOST_RESULT, order->id, -EINVAL, NULL, 0);
		return;
	}
	if (order->flags & GHOST_SETS && in_background(order->fd)) {
		report(GHOST_RESULT, order->id, GHOST_BACKGROUND, NULL, 0);
		return;
	}
	memcpy(room, data, length);
	if (order->kind == GHOST_IOCTL_VALUE)
		result = (int)syscall(__NR_ioctl, order->fd, order->value, (unsigned long)order->size);
	else
		result = (int)syscall(__NR_ioctl, order->fd, order->value, room);
	/* Data after the number marks a group of the body's node: use the ghost's group instead. */
	if (result && order->value == TIOCSPGRP && length > sizeof(pid_t))
		result = tcsetpgrp(order->fd, getpgrp());
	report(GHOST_RESULT, order->id, result < 0 ? -errno : result, room,
	       result < 0 || order->kind == GHOST_IOCTL_VALUE ? 0 : order->size);
}

/* Opens a new descriptor each time: the body's previous close may arrive after its next open. */
static void open_terminal(const struct ghost_order *order)
{
	const int low = open("/dev/tty", O_RDWR | O_CLOEXEC);
	const int terminal = low < 0 ? -1 : fcntl(low, F_DUPFD_CLOEXEC, OURS);

	if (low >= 0)
		close(low);
	report(GHOST_RESULT, order->id, terminal < 0 ? -errno : terminal, NULL, 0);
}

/* -- the ghost mirrors the body's state ------------------------------------------------------- */

static void take_state(const struct ghost_order *order)
{
	const int status = (int)order->value;
	const pid_t self = getpid();
	pid_t holder;

	if (WIFSTOPPED(status)) {
		raise_signal(WSTOPSIG(status));
		report(GHOST_AWAKE, order->id, 0, NULL, 0);
	} else if (WIFEXITED(status) || WIFSIGNALED(status)) {
		/* Processes that the body has left on its node still use the descriptors, so the
		 * ghost leaves a fork for them. */
		holder = order->size ? fork() : -1;
		if (holder > 0)
			report(GHOST_DESCRIPTOR_HOLDER, 0, holder, NULL, 0);
		if (holder)
			end_as(status);
		hello.keeps = (uint32_t)self;
		(void)prctl(PR_SET_PDEATHSIG, 0);
	}
}

/* -- signals ---------------------------------------------------------------------------------- */

static void reap(uint64_t child)
{
	const bool has_others = reap_child((pid_t)child);

	report(GHOST_REAPED, child, 0, NULL, 0);
	if (!has_others)
		report(GHOST_ALONE, 0, 0, NULL, 0);
}

/* Whether a signal ends us now: a command that has not been started yet has no handler for it. */
static bool is_fatal(int number)
{
	if (started || (hello.blocked | hello.ignored) >> (number - 1) & 1)
		return false;
	switch (number) {
	case SIGCHLD:
	case SIGCONT:
	case SIGTSTP:
	case SIGTTIN:
	case SIGTTOU:
	case SIGURG:
	case SIGWINCH:
		return false;
	default:
		return true;
	}
}

/* The reported signals that the body has not received yet, oldest first: ssid may be killed. */
static struct untaken {
	uint64_t id;
	struct signalfd_siginfo info;
} untaken[MAX_UNTAKEN];
static size_t untaken_count;

static void report_signal(const struct signalfd_siginfo *info)
{
	static uint64_t id;
	struct timespec now;

	/* A process may become a ghost again, and must not repeat an ID. */
	if (!id++ && !clock_gettime(CLOCK_BOOTTIME, &now))
		id += (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
	untaken[untaken_count++] = (struct untaken){ id, *info };
	report(GHOST_SIGNAL, id, 0, info, sizeof(*info));
}

static void forget_signal(uint64_t id)
{
	size_t kept = 0;

	for (size_t i = 0; i < untaken_count; i++)
		if (untaken[i].id != id)
			untaken[kept++] = untaken[i];
	untaken_count = kept;
}

/* This process is about to become the body. All signals are blocked, and so stay pending. */
static void raise_untaken(void)
{
	for (size_t i = 0; i < untaken_count; i++) {
		const struct signalfd_siginfo *got = &untaken[i].info;
		siginfo_t info = { .si_signo = (int)got->ssi_signo, .si_code = SI_QUEUE };

		info.si_pid = (pid_t)got->ssi_pid;
		info.si_uid = got->ssi_uid;
		info.si_int = got->ssi_int;
		(void)syscall(__NR_rt_sigqueueinfo, getpid(), info.si_signo, &info);
	}
}

static bool children_changed;

/* Signals for which the ghost has no room stay pending in the kernel. */
static void read_signals(void)
{
	struct signalfd_siginfo info;

	while (untaken_count < MAX_UNTAKEN && read(signals, &info, sizeof(info)) == sizeof(info)) {
		if (info.ssi_code == SI_QUEUE && !info.ssi_uid && info.ssi_int == GHOST_OWN_SIGNAL)
			continue;
		/* The timer has migrated with the body, and has expired here too before leave_rest(). */
		if (has_moved && is_from_itimer((int)info.ssi_signo, info.ssi_code))
			continue;
		if (info.ssi_signo == DEATH_NOTICE && getppid() != parent) {
			parent = getppid();
			orphaned = true;
			report(GHOST_ORPHAN, 0, 0, NULL, 0);
			continue;
		}
		/* Only the parent's thread that has started us has ended. */
		if (info.ssi_signo == DEATH_NOTICE && (pid_t)info.ssi_pid == parent)
			info.ssi_signo = hello.death_signal;
		if (!info.ssi_signo)
			continue;
		if (is_fatal((int)info.ssi_signo))
			raise_signal((int)info.ssi_signo);
		if (info.ssi_signo == SIGCHLD && info.ssi_code > 0)
			children_changed = true;
		else
			report_signal(&info);
	}
}

/* The body must get a child's signals before it hears of the child's end. */
static void report_child(pid_t pid, int status)
{
	read_signals();
	report(GHOST_CHILD, (uint64_t)pid, status, NULL, 0);
}

static void report_children(void)
{
	while (children_changed) {
		children_changed = false;
		scan_children(report_child);
	}
}

/* The signals that we ignore: one look at a file, where asking for each takes half a millisecond. */
static uint64_t read_ignored(void)
{
	char text[4096];
	CLOSED const int fd = open(OWN_STATUS, O_RDONLY | O_CLOEXEC);
	const ssize_t size = fd < 0 ? -1 : read(fd, text, sizeof(text) - 1);
	const char *line;

	text[size < 0 ? 0 : size] = 0;
	line = strstr(text, "\nSigIgn:");
	return line ? strtoull(line + strlen("\nSigIgn:"), NULL, 16) : 0;
}

static void set_ignored(void (*action)(int))
{
	const uint64_t words[4] = { (uintptr_t)action };

	for (int number = 1; number < NSIG; number++)
		if (hello.ignored >> (number - 1) & 1)
			(void)syscall(__NR_rt_sigaction, number, words, NULL, sizeof(uint64_t));
}

/* Blocks all signals, with the default action, so the ghost also receives ignored signals. */
static void take_over_signals(void)
{
	uint64_t all = ~(uint64_t)0;

	(void)syscall(__NR_rt_sigprocmask, SIG_SETMASK, &all, &hello.blocked, sizeof(all));
	hello.ignored = read_ignored();
	set_ignored(SIG_DFL);
}

/* The parent-death signal survives an exec, and would kill the next program of this process. */
static void replace_death_notice(uint32_t number)
{
	const uint64_t notice = (uint64_t)1 << (DEATH_NOTICE - 1);
	const struct timespec now = { 0 };

	(void)prctl(PR_SET_PDEATHSIG, (unsigned long)number);
	/* The parent may have ended meanwhile. */
	while (syscall(__NR_rt_sigtimedwait, &notice, NULL, &now, sizeof(notice)) > 0)
		;
}

static void give_back_signals(void)
{
	set_ignored(SIG_IGN);
	replace_death_notice(hello.death_signal);
	if (hello.death_signal && (orphaned || getppid() != parent))
		(void)kill(getpid(), (int)hello.death_signal);
	(void)syscall(__NR_rt_sigprocmask, SIG_SETMASK, &hello.blocked, NULL, sizeof(uint64_t));
}

/* -- the daemon ------------------------------------------------------------------------------- */

static int explain(int error)
{
	switch (error) {
	case ENOSYS:
		dprintf(STDERR_FILENO, "%s: this machine is not a node of a cluster: " LOCAL_DIRECTORY " is missing\n",
			name);
		return 1;
	case ETIMEDOUT:
		dprintf(STDERR_FILENO, "%s: ssid, the cluster daemon, does not answer\n", name);
		return UNAVAILABLE;
	default:
		dprintf(STDERR_FILENO, "%s: cannot talk to ssid: %s\n", name, strerror(error));
		return UNAVAILABLE;
	}
}

/* Sends the request, the same to each new ssid. ssid's first frame acknowledges the request. */
static int connect_daemon(void)
{
	const uint64_t all = ~(uint64_t)0, notice = (uint64_t)1 << (DEATH_NOTICE - 1);
	const uint64_t calm = started ? all : hello.blocked | hello.ignored | notice;
	struct first_report *first = (void *)(request + request_size);
	int fd;

	*first = first_report;
	first->hello = hello;
	/* The wait for ssid may be long: until the command starts, signals act as usual. */
	(void)syscall(__NR_rt_sigprocmask, SIG_SETMASK, &calm, NULL, sizeof(calm));
	fd = local_open(request, request_size + sizeof(*first), &frame, local_deadline());
	(void)syscall(__NR_rt_sigprocmask, SIG_SETMASK, &all, NULL, sizeof(all));
	if (fd < 0)
		return -1;
	daemon_fd = fcntl(fd, F_DUPFD_CLOEXEC, OURS);
	if (daemon_fd < 0)
		daemon_fd = fd;
	else
		close(fd);
	/* The previous ssid may have been killed before receiving the report. */
	if (orphaned)
		report(GHOST_ORPHAN, 0, 0, NULL, 0);
	for (size_t i = 0; i < untaken_count; i++)
		report(GHOST_SIGNAL, untaken[i].id, 0, &untaken[i].info, sizeof(untaken[i].info));
	children_changed = reap_child(0);
	report_children();
	return 0;
}

/* Connects, however long that takes: the body lives, so there is a daemon to come. */
static int await_daemon(void)
{
	while (connect_daemon())
		if (errno != ETIMEDOUT)
			return -1;
	return 0;
}

static void be_it(char **words)
{
	raise_untaken();
	give_back_signals();
	/* PLACE has its program's path before the words. */
	if (places)
		execv(words[0], words + 1);
	else
		execvp(words[0], words);
	dprintf(STDERR_FILENO, "%s: %s: %s\n", name, words[0], strerror(errno));
	_exit(errno == ENOENT ? NOT_FOUND : NOT_EXECUTABLE);
}

/* Takes a number and the comma behind it from a list; -1 behind the last. */
static int take_number(const char **list)
{
	char *end;
	const long number = strtol(*list, &end, 10);

	if (end == *list)
		return -1;
	*list = *end == ',' ? end + 1 : end;
	return (int)number;
}

/* Takes a sorted list, and closes the descriptors up to `last` that the list lacks. */
static void close_unlisted(const char **list, unsigned int last)
{
	unsigned int first = 0;

	for (int fd; (fd = take_number(list)) >= 0 && (unsigned int)fd <= last; first = (unsigned int)fd + 1)
		if ((unsigned int)fd > first)
			(void)syscall(__NR_close_range, first, (unsigned int)fd - 1, 0);
	(void)syscall(__NR_close_range, first, last, 0);
}

/* In an orphaned fork: keeps the listed descriptors for their users on other nodes. */
static void keep(pid_t ghost, const char *list)
{
	close_unlisted(&list, OURS - 1);
	hello.keeps = (uint32_t)ghost;
	untaken_count = 0;
	/* A kill or a move of the ghost's group or session must not reach the fork. */
	(void)setsid();
	(void)prctl(PR_SET_PDEATHSIG, 0);
	report(GHOST_DESCRIPTOR_HOLDER, 0, getpid(), NULL, 0);
}

/* ssid has duplicated the descriptors. `words` give the migration's name, and the descriptors to keep here. */
static void come_home(const unsigned char *words, size_t length, bool keeps)
{
	char program[] = HOMECOMING, text[LOCAL_MAX_FRAME + 1], *arguments[] = { program, text, NULL };

	memcpy(text, words, length);
	text[length] = 0;
	if (keeps) {
		const pid_t self = getpid(), between = fork();

		if (between == 0 && fork())
			_exit(0);
		if (between == 0) {
			keep(self, text + strlen(text) + 1);
			return;
		}
		(void)waitpid(between, NULL, 0);
	}
	/* CRIU restores the process's own death signal only if it has one. */
	replace_death_notice(0);
	raise_untaken();
	execv(program, arguments);
	(void)kill(getpid(), SIGKILL);
}

static void obey(char **argv, int argc)
{
	struct ghost_order order;
	const unsigned char *data = frame.data + sizeof(order);

	if (frame.length < sizeof(order))
		return;
	memcpy(&order, frame.data, sizeof(order));
	switch (order.kind) {
	case GHOST_IOCTL:
	case GHOST_IOCTL_VALUE:
		do_ioctl(&order, data, frame.length - sizeof(order));
		break;
	case GHOST_TERMINAL:
		open_terminal(&order);
		break;
	case GHOST_CLOSE:
		close(order.fd);
		break;
	case GHOST_STATE:
		take_state(&order);
		break;
	case GHOST_REAP:
		reap(order.id);
		break;
	case GHOST_TAKEN:
		forget_signal(order.id);
		break;
	case GHOST_STARTED:
		started = true;
		break;
	case GHOST_HOME:
		come_home(data, frame.length - sizeof(order), order.size);
		break;
	case GHOST_HERE:
		if (order.value < (uint32_t)argc)
			be_it(argv + order.value);
		break;
	default:
		break;
	}
}

/* Waits for the next frame or signal, and handles that event. False if ssid is gone. */
static bool step(char **argv, int argc)
{
	struct pollfd pollers[] = {
		{ .fd = daemon_fd, .events = POLLIN },
		{ .fd = untaken_count < MAX_UNTAKEN ? signals : -1, .events = POLLIN },
	};

	if (poll(pollers, 2, -1) < 0)
		return true;
	/* The command may run already and have a handler: ssid hears of the start a moment later. */
	if (pollers[1].revents && (started || poll(pollers, 1, STARTS_MS) <= 0))
		read_signals();
	report_children();
	if (!pollers[0].revents)
		return true;
	if (local_receive(daemon_fd, &frame))
		return false;
	if (frame.kind == LOCAL_END)
		_exit(frame.length ? frame.data[0] : UNAVAILABLE);
	if (frame.kind == LOCAL_ORDER)
		obey(argv, argc);
	else if (frame.kind == LOCAL_STDOUT || frame.kind == LOCAL_STDERR)
		(void)!write(frame.kind == LOCAL_STDERR ? STDERR_FILENO : STDOUT_FILENO, frame.data, frame.length);
	return true;
}

static void watch_parent(void)
{
	int before = 0;

	(void)prctl(PR_GET_PDEATHSIG, &before);
	hello.death_signal = (uint32_t)before;
	parent = getppid();
	(void)prctl(PR_SET_PDEATHSIG, (unsigned long)DEATH_NOTICE);
}

/*
 * A process that has become its own ghost still has alarms and signals that have moved with the body.
 * `words` list the descriptors that CRIU's plugin has left open, and the pending signals to discard.
 */
static void leave_rest(const char *words)
{
	const struct itimerval none = { 0 };
	const struct timespec now = { 0 };
	int number;

	words = strchrnul(words, ';');
	for (int which = ITIMER_REAL; which <= ITIMER_PROF; which++)
		(void)syscall(__NR_setitimer, which, &none, NULL);
	if (*words == ';')
		words++;
	while ((number = take_number(&words)) > 0) {
		const uint64_t set = (uint64_t)1 << (number - 1);

		(void)syscall(__NR_rt_sigtimedwait, &set, NULL, &now, sizeof(set));
	}
}

int main(int argc, char **argv)
{
	const char *kept = getenv("SSI_KEPT");
	mode_t mask = umask(0);
	char *cwd = getcwd(NULL, 0);
	const char *slash = strrchr(argv[0], '/');
	const uint64_t all = ~(uint64_t)0;
	bool has_body;
	int low;

	mark_as_ghost();
	(void)umask(mask);
	name = slash ? slash + 1 : argv[0];
	places = !strcmp(name, "place") && argc > PLACED;
	/* The command of a process that has become its own ghost runs. */
	started = has_moved = kept;
	if (kept)
		leave_rest(kept);
	take_over_signals();
	watch_parent();
	/* Bypass the C library, which keeps some signals for itself. */
	low = (int)syscall(__NR_signalfd4, -1, &all, sizeof(all), SFD_NONBLOCK | SFD_CLOEXEC);
	signals = fcntl(low, F_DUPFD_CLOEXEC, OURS);
	close(low);
	request = local_own_request(argv, cwd ? cwd : "", mask, &request_size);
	if (request)
		request = realloc(request, request_size + sizeof(first_report));
	/* A child proxy that gave up would report an exit to its parent although the child still runs. */
	has_body = kept || (argc == 3 && !strcmp(argv[2], NO_COMMAND));
	if (!request || (has_body ? await_daemon() : connect_daemon())) {
		if (places)
			be_it(argv + PLACED - 1);
		return explain(errno);
	}
	for (;;) {
		if (step(argv, argc))
			continue;
		close(daemon_fd);
		if (await_daemon())
			return explain(errno);
	}
}
