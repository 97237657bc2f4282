/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * launcher NODE NAMESPACE SOCKET: the parent of all programs started in a node's user environment.
 *
 * The launcher and its descendants run under the seccomp filter (filter.h). The launcher keeps the state that must
 * survive a restart of ssid, each item under a key: the filter's listener, other descriptors, and each child's status
 * until ssid has received it. The launcher decides nothing. ssid starts it, and it runs until the node shuts down.
 *
 * A parent proxy is a fork of the launcher with the PID of a remote process. It forks that process's children, which
 * thus have the same parent, session and group as on the other node. If the process migrates here, the parent proxy
 * becomes the process. If the restore fails, a parent proxy takes its place again: `launcher again`, with the socket as
 * descriptor 3. ssid then lists the proxy's children.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <linux/sched.h>
#include <linux/securebits.h>
#include <linux/ssi.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "filter.h"
#include "launcher.h"
#include "../lib/capabilities.h"
#include "../lib/clocks.h"
#include "../lib/closed.h"
#include "../lib/ghostly.h"

enum {
	MAX_FDS = 1024,
	MAX_PACKET_FDS = 64,
	MAX_OPEN = 4096,
	MANY_KEPT = 128,
	HARD_OPEN = 524288, /* the hard limit with which systemd starts all programs */
	BACKLOG = 8,
	MAX_STARTING = 256,
	MAX_STRINGS = 7 << 20, /* Linux takes 6 MiB at most, whatever the stack's limit is */
	FILTERED_ERROR = 127,  /* what a shell's status says of a program that cannot be run */
};

/* The reason why a child cannot execute the program. */
struct failure {
	int error;
	bool at_directory;
};

struct job {
	char key[LAUNCHER_KEY];
	pid_t pid;
	int failures; /* until the child's exec: a pipe that the exec closes; then -1 */
	bool ended, changed;
	int status;
	struct rusage usage;
	struct job *next;
};

struct kept {
	char key[LAUNCHER_KEY];
	int fd;
	struct kept *next;
};

/* A request, its descriptors, and the details, which may have come in a file. */
struct request {
	union {
		struct launcher_request_head head;
		struct launcher_start start;
		struct launcher_adopt adopt;
		char bytes[LAUNCHER_MAX_PACKET];
	} packet;
	size_t length;
	int fds[MAX_FDS];
	size_t count;
	char *details, *file;
	size_t size;
};

/* The settings of the new process, taken from the details. */
struct spec {
	const struct launcher_start *start;
	const struct launcher_capabilities *capabilities; /* NULL: those that follow from the user ID */
	const uint64_t *limits;
	const gid_t *groups;
	const uint32_t *numbers;
	char **argv, **environment, **directory, **cgroup;
};

static struct job *jobs;
static struct kept *kept;
static struct rlimit own_limits[RLIM_NLIMITS];
static int server, signals, daemon_fd = -1;
static bool has_strangers; /* children of which the daemon has not told yet */

static void serve_forever(void) __attribute__((noreturn));

static struct job **find_job(const char *key)
{
	struct job **place = &jobs;

	while (*place && strcmp((*place)->key, key))
		place = &(*place)->next;
	return place;
}

/* -- replies to ssid -------------------------------------------------------------------------- */

static void reply(uint32_t kind, const char *key, const struct job *job, int fd)
{
	struct launcher_reply_packet packet = { .kind = kind };
	struct iovec part = { .iov_base = &packet, .iov_len = sizeof(packet) };
	union {
		struct cmsghdr head;
		char bytes[CMSG_SPACE(sizeof(fd))];
	} control = { .head = { .cmsg_len = CMSG_LEN(sizeof(fd)), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS } };
	struct msghdr message = { .msg_iov = &part, .msg_iovlen = 1 };

	memcpy(packet.key, key, strlen(key));
	if (job) {
		packet.pid = job->pid;
		packet.status = job->status;
		packet.usage = job->usage;
	}
	if (fd >= 0) {
		memcpy(CMSG_DATA(&control.head), &fd, sizeof(fd));
		message.msg_control = &control;
		message.msg_controllen = sizeof(control);
	}
	/* If ssid is gone, the launcher repeats everything to the next ssid. */
	if (daemon_fd >= 0)
		(void)sendmsg(daemon_fd, &message, MSG_NOSIGNAL);
}

static void tell(const struct job *job)
{
	if (job->failures >= 0)
		return;
	if (job->ended) {
		reply(LAUNCHER_ENDED, job->key, job, -1);
		return;
	}
	reply(LAUNCHER_STARTED, job->key, job, -1);
	if (job->changed)
		reply(LAUNCHER_CHANGED, job->key, job, -1);
}

static int open_server(const char *path)
{
	struct sockaddr_un address = { .sun_family = AF_UNIX };
	int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);

	if (fd < 0 || strlen(path) >= sizeof(address.sun_path))
		return -1;
	memcpy(address.sun_path, path, strlen(path) + 1);
	(void)unlink(path);
	if (bind(fd, (struct sockaddr *)&address, sizeof(address)) || listen(fd, BACKLOG))
		return -1;
	return fd;
}

/* -- starting --------------------------------------------------------------------------------- */

/* Returns the words that `*next` begins with, and moves on behind them; NULL if they are not all there. */
static char **take_words(char **next, const char *end, uint32_t count)
{
	char **words;

	if (count > (size_t)(end - *next))
		return NULL;
	words = calloc((size_t)count + 1, sizeof(char *));
	for (uint32_t i = 0; words && i < count; i++) {
		char *stop = memchr(*next, 0, (size_t)(end - *next));

		if (!stop) {
			free(words);
			return NULL;
		}
		words[i] = *next;
		*next = stop + 1;
	}
	return words;
}

/* Gives the descriptors their numbers, closes all others but `failures`, which is moved out of the way. */
static int move_fds(const struct request *request, const struct spec *spec, int *failures)
{
	const uint32_t count = spec->start->fds;
	uint32_t end = 0;
	int high[MAX_FDS];

	for (uint32_t i = 0; i < count; i++)
		if (spec->numbers[i] >= end)
			end = spec->numbers[i] + 1;
	if (count > MAX_PACKET_FDS &&
	    setrlimit(RLIMIT_NOFILE, &(struct rlimit){ MAX_OPEN, own_limits[RLIMIT_NOFILE].rlim_max }))
		return -1;
	/* First move all descriptors above the wanted numbers, so that dup2 overwrites none. */
	*failures = fcntl(*failures, F_DUPFD_CLOEXEC, (int)end);
	for (uint32_t i = 0; i < count; i++)
		if ((high[i] = fcntl(request->fds[i], F_DUPFD_CLOEXEC, (int)end)) < 0)
			return -1;
	if (end && close_range(0, end - 1, 0))
		return -1;
	for (uint32_t i = 0; i < count; i++)
		if (dup2(high[i], (int)spec->numbers[i]) < 0)
			return -1;
	if ((unsigned int)*failures > end && close_range(end, (unsigned int)*failures - 1, 0))
		return -1;
	return close_range((unsigned int)*failures + 1, UINT_MAX, 0);
}

/* Bypasses the C library, which keeps two signals for itself. */
static void set_action(int number, void (*action)(int))
{
	const uint64_t words[4] = { (uint64_t)(uintptr_t)action };

	(void)syscall(__NR_rt_sigaction, number, words, NULL, sizeof(uint64_t));
}

/* A launcher itself ignores no signal (settle()). */
static void set_signals(uint64_t blocked, uint64_t ignored)
{
	for (int number = 1; number < NSIG; number++)
		if (ignored >> (number - 1) & 1)
			set_action(number, SIG_IGN);
	(void)syscall(__NR_rt_sigprocmask, SIG_SETMASK, &blocked, NULL, sizeof(blocked));
}

static int take_place(const struct launcher_start *start)
{
	const unsigned long session = start->flags & LAUNCHER_SESSION;

	if (start->flags & LAUNCHER_SUBSTITUTE)
		return prctl(SSI_PR_SUBSTITUTE, (unsigned long)start->group, session, 0UL, 0UL);
	if (session && setsid() < 0)
		return -1;
	if (start->group >= 0 && !session)
		return setpgid(0, start->group);
	return 0;
}

/* A stock kernel refuses both calls. */
static void show_origin(const struct launcher_start *start)
{
	if (start->start_ns)
		(void)prctl(SSI_PR_SHOW_START, (unsigned long)getpid(), (unsigned long)start->start_ns, 0UL, 0UL);
	if (start->parent)
		(void)prctl(SSI_PR_SHOW_PARENT, (unsigned long)getpid(), (unsigned long)start->parent, 0UL, 0UL);
}

/* Makes a mount namespace in which only /dev differs: other mounts follow the first namespace. */
static int make_visitors_space(const char *devices)
{
	if (unshare(CLONE_NEWNS) || mount(NULL, "/dev", NULL, MS_SLAVE, NULL))
		return -1;
	return mount(devices, "/dev", NULL, MS_BIND, NULL);
}

/* The OOM killer must not kill the ramdisk's processes, but may kill a user's processes. */
static int give_up_protection(void)
{
	/* The kernel's own /proc: the cluster's would ask ssid, which may wait for this child. */
	const int fd = open("/run/ssi/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
	bool written;

	if (fd < 0)
		return errno == ENOENT ? 0 : -1; /* this is not a node */
	written = write(fd, "0", 1) == 1;
	close(fd);
	return written ? 0 : -1;
}

/* Changes the user IDs, and sets all capability sets and the securebits. */
static int set_user(const struct launcher_start *start, const struct launcher_capabilities *wanted)
{
	const uint64_t own = permitted_capabilities();

	if (!wanted)
		return setresuid(start->uid, start->euid, start->euid);
	/* First the inheritable set, which can only gain capabilities of the bounding set. */
	if (set_capabilities(own, own, wanted->inheritable) ||
	    prctl(PR_SET_SECUREBITS, (unsigned long)SECBIT_NO_SETUID_FIXUP) ||
	    setresuid(start->uid, start->euid, start->euid))
		return -1;
	for (unsigned long number = 0; number < 64; number++) {
		/* EINVAL: this kernel has no such capability. */
		if (!(wanted->bounding >> number & 1) && prctl(PR_CAPBSET_DROP, number) && errno != EINVAL)
			return -1;
		if (wanted->ambient >> number & 1 && prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, number, 0UL, 0UL))
			return -1;
	}
	if (prctl(PR_SET_SECUREBITS, (unsigned long)wanted->securebits))
		return -1;
	return set_capabilities(wanted->effective & own, wanted->permitted & own, wanted->inheritable);
}

static int become(const struct spec *spec)
{
	const struct launcher_start *start = spec->start;

	if (give_up_protection())
		return -1;
	for (uint32_t i = 0; i < start->limits; i++) {
		const struct rlimit limit = {
			.rlim_cur = spec->limits[2 * i],
			.rlim_max = spec->limits[2 * i + 1],
		};

		if (memcmp(&limit, &own_limits[i], sizeof(limit)) && setrlimit((__rlimit_resource_t)i, &limit))
			return -1;
	}
	(void)umask(start->umask);
	if (start->nice && setpriority(PRIO_PROCESS, 0, start->nice))
		return -1;
	if (setgroups(start->groups, spec->groups))
		return -1;
	if (setresgid(start->gid, start->egid, start->egid))
		return -1;
	if (set_user(start, spec->capabilities))
		return -1;
	if (start->flags & LAUNCHER_NO_NEW_PRIVILEGES && prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
		return -1;
	/* Last: the kernel clears the death signal when a process changes its credentials. */
	if (start->death_signal && prctl(PR_SET_PDEATHSIG, (unsigned long)start->death_signal))
		return -1;
	return 0;
}

/* In the child: becomes a new launcher, without the parent's kept descriptors and jobs. */
static void __attribute__((noreturn)) be_parent_proxy(const struct request *request, int failures)
{
	mark_as_ghost();
	close(server);
	server = request->fds[0];
	/* Listen again, so that a client sees the parent proxy as its peer. */
	(void)listen(server, BACKLOG);
	if (daemon_fd >= 0)
		close(daemon_fd);
	daemon_fd = -1;
	for (const struct kept *one = kept; one; one = one->next)
		close(one->fd);
	for (const struct job *job = jobs; job; job = job->next)
		if (job->failures >= 0)
			close(job->failures);
	/* The lists' memory is shared with the parent, and stays untouched. */
	kept = NULL;
	jobs = NULL;
	close(failures);
	serve_forever();
}

/* In the child: returns only if the start fails. */
static void run(const struct request *request, const struct spec *spec, int *failures, bool *at_directory)
{
	const struct launcher_start *start = spec->start;

	if (take_place(start) || (start->flags & LAUNCHER_VISITORS && make_visitors_space(spec->directory[0])))
		return;
	if (!start->argc)
		be_parent_proxy(request, *failures);
	show_origin(start);
	if (move_fds(request, spec, failures) || become(spec))
		return;
	if (chdir(spec->directory[0])) {
		*at_directory = true;
		return;
	}
	/* execvp searches the user's PATH, by now with the user's rights. */
	environ = spec->environment;
	set_signals(start->blocked, start->ignored);
	if (start->flags & LAUNCHER_NAMED)
		execv(spec->argv[0], spec->argv + 1);
	else
		execvp(spec->argv[0], spec->argv);
}

/* A cgroup is gone if its unit has just ended. */
static pid_t fork_as(pid_t pid, const char *path)
{
	CLOSED const int cgroup = *path ? open(path, O_PATH | O_DIRECTORY | O_CLOEXEC) : -1;
	struct clone_args args = {
		.exit_signal = SIGCHLD,
		.set_tid = pid ? (uint64_t)(uintptr_t)&pid : 0,
		.set_tid_size = pid ? 1 : 0,
	};

	if (cgroup >= 0) {
		args.flags = CLONE_INTO_CGROUP;
		args.cgroup = (unsigned int)cgroup;
	} else if (*path && errno != ENOENT) {
		return -1;
	}
	return (pid_t)syscall(__NR_clone3, &args, sizeof(args));
}

/* Makes the new process, which is not the program yet; `job` gets a negative errno if that fails. */
static void start_process(const struct request *request, const struct spec *spec, struct job *job)
{
	int failures[2];

	if (pipe2(failures, O_CLOEXEC | O_NONBLOCK)) {
		job->pid = -errno;
		return;
	}
	job->pid = spec->start->flags & LAUNCHER_IN_PLACE ? 0 : fork_as(spec->start->pid, spec->cgroup[0]);
	if (job->pid == 0) {
		struct failure failure = { .error = 0 };

		run(request, spec, &failures[1], &failure.at_directory);
		failure.error = errno;
		(void)!write(failures[1], &failure, sizeof(failure));
		_exit(FILTERED_ERROR);
	}
	if (job->pid < 0)
		job->pid = -errno;
	close(failures[1]);
	if (job->pid > 0)
		job->failures = failures[0];
	else
		close(failures[0]);
}

/* Takes `count` things of `size` bytes from the details; NULL if there are not so many. */
static const void *take_numbers(char **next, const char *end, uint32_t count, size_t size)
{
	const void *numbers = *next;

	if (count > (size_t)(end - *next) / size)
		return NULL;
	*next += count * size;
	return numbers;
}

static void start_job(struct request *request, struct job *job)
{
	const struct launcher_start *start = &request->packet.start;
	struct spec spec = { .start = start };
	char *next = request->details;
	const char *end = request->details + request->size;

	if (start->flags & LAUNCHER_CAPABILITIES) {
		spec.capabilities = take_numbers(&next, end, 1, sizeof(*spec.capabilities));
		if (!spec.capabilities)
			return;
	}
	if (start->limits <= RLIM_NLIMITS && start->groups <= NGROUPS_MAX && start->fds < MAX_FDS) {
		spec.limits = take_numbers(&next, end, start->limits, 2 * sizeof(uint64_t));
		spec.groups = take_numbers(&next, end, start->groups, sizeof(gid_t));
		spec.numbers = take_numbers(&next, end, start->fds, sizeof(uint32_t));
	}
	/* A parent proxy has one descriptor, its socket. */
	if (spec.limits && spec.groups && spec.numbers && start->fds == request->count &&
	    (start->argc || start->fds == 1))
		spec.argv = take_words(&next, end, start->argc);
	spec.environment = spec.argv ? take_words(&next, end, start->envc) : NULL;
	spec.directory = spec.environment ? take_words(&next, end, 1) : NULL;
	spec.cgroup = spec.directory ? take_words(&next, end, 1) : NULL;
	if (spec.cgroup && next == end)
		start_process(request, &spec, job);
	free(spec.argv);
	free(spec.environment);
	free(spec.directory);
	free(spec.cgroup);
}

static int read_details(struct request *request)
{
	struct stat file;

	request->details = request->packet.bytes + sizeof(struct launcher_start);
	request->size = request->length - sizeof(struct launcher_start);
	if (request->size)
		return 0;
	if (!request->count || fstat(request->fds[0], &file) || file.st_size > MAX_STRINGS)
		return -1;
	request->size = (size_t)file.st_size;
	request->details = request->file = malloc(request->size + 1);
	if (!request->file || pread(request->fds[0], request->file, request->size, 0) != file.st_size)
		return -1;
	close(request->fds[0]);
	memmove(request->fds, request->fds + 1, --request->count * sizeof(int));
	return 0;
}

static void answer_start(struct request *request)
{
	struct job **place = find_job(request->packet.head.key), *job = *place;
	struct job made = { .pid = -EINVAL, .failures = -1 };

	/* A repeated request: the ssid that sent the first request has died. */
	if (job) {
		tell(job);
		return;
	}
	memcpy(made.key, request->packet.head.key, sizeof(made.key));
	job = calloc(1, sizeof(*job));
	if (!job)
		made.pid = -ENOMEM;
	else if (!read_details(request))
		start_job(request, &made);
	if (made.pid < 0) {
		tell(&made);
		free(job);
		return;
	}
	*job = made;
	*place = job;
}

/*
 * Checks whether the child of `*place` has executed the program or has failed, and tells ssid; false if the child has
 * failed and is forgotten. A child may wait for the root file system, and must not delay other starts.
 */
static bool check_start(struct job **place)
{
	struct job *job = *place;
	struct failure failure;
	ssize_t size = read(job->failures, &failure, sizeof(failure));

	if (size < 0 && (errno == EAGAIN || errno == EINTR))
		return true;
	close(job->failures);
	job->failures = -1;
	if (size != sizeof(failure)) {
		tell(job);
		return true;
	}
	job->pid = -failure.error;
	job->status = failure.at_directory;
	tell(job);
	*place = job->next;
	free(job);
	return false;
}

static void check_starts(void)
{
	struct job **place = &jobs;

	while (*place)
		if ((*place)->failures < 0 || check_start(place))
			place = &(*place)->next;
}

static void reap(void)
{
	struct rusage usage;
	int status;
	pid_t pid;

	while (!has_strangers && (pid = wait4(-1, &status, WNOHANG | WUNTRACED | WCONTINUED, &usage)) > 0) {
		check_starts(); /* report a child's start or failure before its end */
		for (struct job *job = jobs; job; job = job->next) {
			if (job->ended || job->pid != pid)
				continue;
			job->changed = true;
			job->ended = WIFEXITED(status) || WIFSIGNALED(status);
			job->status = status;
			job->usage = usage;
			tell(job);
		}
	}
}

/* -- requests --------------------------------------------------------------------------------- */

static void forget(const char *key)
{
	struct job **place = find_job(key), *job = *place;

	if (job && job->ended) {
		*place = job->next;
		free(job);
	}
}

static void adopt(const struct launcher_adopt *child)
{
	struct job *job = child->pid ? calloc(1, sizeof(*job)) : NULL;

	if (!child->pid) {
		has_strangers = false;
		reap();
	}
	if (!job)
		return;
	memcpy(job->key, child->head.key, sizeof(job->key));
	job->pid = child->pid;
	job->failures = -1;
	job->next = jobs;
	jobs = job;
}

/* Moves a descriptor above the soft limit if many are kept, because requests need the numbers below that. */
static int set_aside(int fd)
{
	const struct rlimit *own = &own_limits[RLIMIT_NOFILE];
	int high;

	if (fd < MANY_KEPT || setrlimit(RLIMIT_NOFILE, &(struct rlimit){ own->rlim_max, own->rlim_max }))
		return fd;
	high = fcntl(fd, F_DUPFD_CLOEXEC, (int)own->rlim_cur);
	(void)setrlimit(RLIMIT_NOFILE, own);
	if (high < 0)
		return fd;
	close(fd);
	return high;
}

/* Closes the descriptor that has the request's key, and takes over the request's own, if any. */
static void keep(struct request *request)
{
	const char *key = request->packet.head.key;
	struct kept **place = &kept, *one;

	while (*place && strcmp((*place)->key, key))
		place = &(*place)->next;
	one = *place;
	if (one) {
		*place = one->next;
		close(one->fd);
		free(one);
	}
	one = request->count == 1 ? calloc(1, sizeof(*one)) : NULL;
	if (!one)
		return;
	memcpy(one->key, key, sizeof(one->key));
	one->next = kept;
	kept = one;
	one->fd = set_aside(request->fds[0]);
	request->count = 0;
}

static bool receive(struct request *request)
{
	union {
		struct cmsghdr align;
		char bytes[CMSG_SPACE(MAX_PACKET_FDS * sizeof(int))];
	} control;
	struct iovec part = { .iov_base = &request->packet, .iov_len = sizeof(request->packet) };
	struct msghdr message = {
		.msg_iov = &part,
		.msg_iovlen = 1,
		.msg_control = control.bytes,
		.msg_controllen = sizeof(control.bytes),
	};
	struct cmsghdr *head;
	ssize_t size;

	/* An ssid that closes with unread replies causes one ECONNRESET. ssid's earlier requests,
	 * such as LAUNCHER_END, arrive after that error. */
	do
		size = recvmsg(daemon_fd, &message, MSG_CMSG_CLOEXEC);
	while (size < 0 && (errno == ECONNRESET || errno == EINTR));
	head = size > 0 ? CMSG_FIRSTHDR(&message) : NULL;
	if (head && head->cmsg_level == SOL_SOCKET && head->cmsg_type == SCM_RIGHTS) {
		request->count = (head->cmsg_len - CMSG_LEN(0)) / sizeof(int);
		memcpy(request->fds, CMSG_DATA(head), request->count * sizeof(int));
	}
	request->packet.head.key[LAUNCHER_KEY - 1] = 0;
	if (size < (ssize_t)sizeof(struct launcher_request_head))
		return false;
	request->length = (size_t)size;
	return request->packet.head.kind != LAUNCHER_START || size >= (ssize_t)sizeof(struct launcher_start);
}

/* The descriptors of LAUNCHER_MORE. */
static int more_fds[MAX_FDS - MAX_PACKET_FDS];
static size_t more_count;

static bool keep_more(const struct request *request)
{
	if (more_count + request->count > sizeof(more_fds) / sizeof(more_fds[0]))
		return false;
	memcpy(more_fds + more_count, request->fds, request->count * sizeof(int));
	more_count += request->count;
	return true;
}

/* Takes one request; false when ssid is gone, or the request is malformed. */
static bool serve(void)
{
	struct request request = { .count = 0 };
	bool understood = receive(&request);

	if (understood && request.packet.head.kind == LAUNCHER_MORE && keep_more(&request))
		return true;
	memcpy(request.fds + request.count, more_fds, more_count * sizeof(int));
	request.count += more_count;
	more_count = 0;
	if (understood) {
		switch (request.packet.head.kind) {
		case LAUNCHER_START:
			answer_start(&request);
			break;
		case LAUNCHER_FORGET:
			forget(request.packet.head.key);
			break;
		case LAUNCHER_KEEP:
			keep(&request);
			break;
		case LAUNCHER_ADOPT:
			adopt(&request.packet.adopt);
			break;
		case LAUNCHER_END:
			_exit(0);
		default:
			understood = false;
		}
	}
	for (size_t i = 0; i < request.count; i++)
		close(request.fds[i]);
	free(request.file);
	return understood;
}

/* Jobs beyond MAX_STARTING are not polled: the launcher checks them at the next other event. */
static nfds_t list_starting(struct pollfd *pollers)
{
	nfds_t count = 0;

	for (const struct job *job = jobs; job && count < MAX_STARTING; job = job->next)
		if (job->failures >= 0)
			pollers[count++] = (struct pollfd){ .fd = job->failures, .events = POLLIN };
	return count;
}

/* The launcher finishes a killed ssid's requests before accepting the next ssid. */
static void serve_all(void)
{
	struct pollfd poller = { .fd = daemon_fd, .events = POLLIN };

	while (daemon_fd >= 0 && poll(&poller, 1, 0) > 0) {
		if (serve())
			continue;
		close(daemon_fd);
		daemon_fd = -1;
	}
}

static void greet(void)
{
	static bool was_greeted;
	int daemon = accept4(server, NULL, NULL, SOCK_CLOEXEC);

	if (daemon < 0)
		return;
	if (daemon_fd >= 0)
		close(daemon_fd);
	daemon_fd = daemon;
	/* A second ssid itself watches the children that the first ssid has not named. */
	has_strangers = has_strangers && !was_greeted;
	was_greeted = true;
	for (const struct job *job = jobs; job; job = job->next) {
		if (job->failures >= 0)
			reply(LAUNCHER_STARTING, job->key, job, -1);
		else
			tell(job);
	}
	for (const struct kept *one = kept; one; one = one->next)
		reply(LAUNCHER_KEPT, one->key, NULL, one->fd);
	reply(LAUNCHER_LISTED, "", NULL, -1);
}

static void serve_forever(void)
{
	for (;;) {
		struct pollfd pollers[3 + MAX_STARTING] = {
			{ .fd = signals, .events = POLLIN },
			{ .fd = server, .events = POLLIN },
			{ .fd = daemon_fd, .events = POLLIN },
		};
		struct signalfd_siginfo info;

		if (poll(pollers, 3 + list_starting(pollers + 3), -1) < 0)
			continue;
		while (read(signals, &info, sizeof(info)) > 0)
			;
		check_starts();
		reap();
		serve_all();
		if (pollers[1].revents)
			greet();
	}
}

/* Returns 0 if this kernel has no IPC range. */
static uint32_t read_ipc_range(void)
{
	const int fd = open("/proc/sys/kernel/ipc_range", O_RDONLY | O_CLOEXEC);
	char text[16] = "";

	if (fd < 0)
		return 0;
	(void)!read(fd, text, sizeof(text) - 1);
	close(fd);
	return (uint32_t)strtoul(text, NULL, 10);
}

static int fail(const char *what)
{
	fprintf(stderr, "launcher: %s: %s\n", what, strerror(errno));
	return 1;
}

/* Sets the kernel's default limits: programs must not inherit ssid's higher limits. SIGTERM ends a
 * launcher, and so the node's shutdown does. */
static int settle(void)
{
	const struct rlimit usual = { .rlim_cur = 1024, .rlim_max = HARD_OPEN };
	const struct rlimit least = { .rlim_cur = 1024, .rlim_max = MAX_OPEN };
	sigset_t set;

	sigfillset(&set);
	sigdelset(&set, SIGTERM);
	if ((setrlimit(RLIMIT_NOFILE, &usual) && setrlimit(RLIMIT_NOFILE, &least)) ||
	    sigprocmask(SIG_SETMASK, &set, NULL))
		return -1;
	for (int number = 1; number < NSIG; number++)
		set_action(number, SIG_DFL);
	for (int i = 0; i < RLIM_NLIMITS; i++)
		if (getrlimit((__rlimit_resource_t)i, &own_limits[i]))
			return -1;
	sigemptyset(&set);
	sigaddset(&set, SIGCHLD);
	signals = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
	return signals < 0 ? -1 : 0;
}

static int be_again(void)
{
	server = fcntl(STDERR_FILENO + 1, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
	close(STDERR_FILENO + 1);
	/* Listen again, so that a client sees the parent proxy as its peer. */
	if (server < 0 || listen(server, BACKLOG) || enter_cluster_clocks() || mlockall(MCL_CURRENT) || settle())
		return fail("again");
	mark_as_ghost();
	has_strangers = true;
	serve_forever();
}

/* The user environment's processes get PIDs of this node's range (image/kernel/patches/pid-first.patch). */
static int begin_there(int userland)
{
	const int own = open("/proc/self/ns/mnt", O_RDONLY | O_CLOEXEC);
	struct stat here, there;
	pid_t child;

	if (own < 0 || fstat(own, &here) || fstat(userland, &there))
		return -1;
	if (here.st_ino == there.st_ino)
		return close(own);
	if (setns(userland, CLONE_NEWNS))
		return -1;
	child = fork();
	if (child > 0)
		_exit(0);
	/* The kernel stops no group whose parent is in another session, so the launcher leads its
	 * programs' session. */
	return child < 0 || setsid() < 0 || setns(own, CLONE_NEWNS) || close(own);
}

int main(int argc, char **argv)
{
	uint32_t range;
	int space;

	if (argc == 2 && !strcmp(argv[1], "again"))
		return be_again();
	if (argc != 4) {
		fprintf(stderr, "usage: launcher NODE NAMESPACE SOCKET\n");
		return 2;
	}
	space = open(argv[2], O_RDONLY | O_CLOEXEC);
	if (space < 0 || begin_there(space))
		return fail(argv[2]);
	server = open_server(argv[3]);
	if (server < 0)
		return fail(argv[3]);
	/* The root file system may block while other nodes recover; the launcher must not wait for pages. */
	if (mlockall(MCL_CURRENT))
		return fail("mlockall");
	range = read_ipc_range();
	if (setns(space, CLONE_NEWNS) || chdir("/") || mount(NULL, "/", NULL, MS_REC | MS_SHARED, NULL))
		return fail(argv[2]);
	close(space);
	if (enter_cluster_clocks())
		return fail("cannot set up the time namespace");
	if (settle())
		return fail("signals");
	if (!strcmp(argv[1], "0")) /* a standalone node has nothing remote */
		serve_forever();
	kept = calloc(1, sizeof(*kept));
	if (!kept)
		return fail("memory");
	strcpy(kept->key, "listener");
	kept->fd = filter_install((uint32_t)strtoul(argv[1], NULL, 10) << SSI_PID_RANGE_SHIFT, range);
	if (kept->fd < 0)
		return fail("cannot install the seccomp filter");
	serve_forever();
}
