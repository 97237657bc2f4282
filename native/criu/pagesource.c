/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "pagesource.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/kcmp.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <unistd.h>

#include "pages.h"
#include "traced.h"

#define SERVER_NAME "ssi-pages"

/* -- the memory holder ------------------------------------------------------------------------ */

static bool is_stopped(pid_t pid)
{
	int status;

	while (waitpid(pid, &status, __WALL) < 0)
		if (errno != EINTR)
			return false;
	return WIFSTOPPED(status);
}

/* Makes the memory holder wait in the kernel until its death. Returns 0, or a negative errno. */
static int park_keeper(const struct traced *task, pid_t pid)
{
	struct user_regs_struct regs = task->before;
	int status;

	if (!is_stopped(pid))
		return -ESRCH;
	regs.rip = task->instruction;
	regs.rax = SYS_pause;
	regs.orig_rax = UINT64_MAX;
	if (ptrace(PTRACE_SETREGS, pid, NULL, &regs))
		return -errno;
	do
		if (!resume(pid, &status, pid) || ptrace(PTRACE_GETREGS, pid, NULL, &regs))
			return -ESRCH;
	while (WSTOPSIG(status) != (SIGTRAP | 0x80) || regs.orig_rax != SYS_pause);
	return 0;
}

/*
 * Forks the memory holder from an intermediate process, so that it is unknown to the migrating process and has no
 * descriptors. It is in no session to which a process may return.
 */
static long fork_keeper(const struct traced *task, pid_t between)
{
	struct traced one = *task;
	long result;

	one.pid = between;
	if (!is_stopped(between))
		return -ESRCH;
	result = call(&one, SYS_close_range, 0, UINT_MAX, 0, 0, 0);
	if (!result)
		result = call(&one, SYS_setsid, 0, 0, 0, 0, 0);
	if (result >= 0)
		result = call(&one, SYS_clone, CLONE_VM, 0, 0, 0, 0);
	if (result > 0) {
		const int failure = park_keeper(task, (pid_t)result);

		if (failure) {
			(void)kill((pid_t)result, SIGKILL);
			result = failure;
		}
	}
	return result;
}

pid_t keep_memory(pid_t pid)
{
	struct traced task = { .pid = pid };
	long between, keeper = begin_calls(&task, pid, PTRACE_O_TRACECLONE);
	int status;

	if (keeper)
		return (pid_t)keeper;
	keeper = between = call(&task, SYS_clone, CLONE_VM, 0, 0, 0, 0);
	if (between > 0) {
		keeper = fork_keeper(&task, (pid_t)between);
		(void)kill((pid_t)between, SIGKILL);
		while (waitpid((pid_t)between, &status, __WALL) > 0 && WIFSTOPPED(status))
			continue;
		(void)call(&task, SYS_wait4, (uint64_t)between, 0, __WALL, 0, 0);
	}
	end_calls(&task);
	/* The memory holder belongs to the user, and has inherited the priority that CRIU lends (priorities.h). */
	if (keeper > 0)
		(void)setpriority(PRIO_PROCESS, (id_t)keeper, 0);
	return (pid_t)keeper;
}

/* -- the page server -------------------------------------------------------------------------- */

bool read_memory(pid_t pid, int memory, uint64_t address, char *bytes, size_t size)
{
	while (size) {
		struct iovec own = { .iov_base = bytes, .iov_len = size };
		struct iovec kept = { .iov_base = (void *)(uintptr_t)address, .iov_len = size }; // NOLINT
		ssize_t some = process_vm_readv(pid, &own, 1, &kept, 1, 0);

		if (some < 0 && errno == EFAULT)
			some = pread(memory, bytes, size, (off_t)address);
		if (some <= 0)
			return false;
		bytes += some;
		address += (uint64_t)some;
		size -= (size_t)some;
	}
	return true;
}

bool send_all(int connection, const char *bytes, size_t size)
{
	while (size) {
		const ssize_t some = send(connection, bytes, size, MSG_NOSIGNAL);

		if (some < 0 && errno != EINTR)
			return false;
		bytes += some > 0 ? some : 0;
		size -= some > 0 ? (size_t)some : 0;
	}
	return true;
}

/* Sends the requested pages until the pager is done. */
static void send_pages(int connection, pid_t pid, pid_t keeper)
{
	static struct piece piece;
	const int memory = open_proc(keeper, "mem", O_RDONLY);
	struct order order;
	bool is_spared = false;

	/* A thread may be waiting for the last bytes of a piece. */
	(void)setsockopt(connection, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
	while (recv(connection, &order, sizeof(order), MSG_WAITALL) == sizeof(order)) {
		const size_t size = (size_t)order.pages * PAGE;

		/*
		 * While the process shares the memory, protecting the memory holder from the OOM killer would protect
		 * the process too.
		 */
		if (!is_spared && syscall(SYS_kcmp, pid, keeper, KCMP_VM, 0, 0)) {
			is_spared = true;
			spare(keeper);
		}
		if (order.command != GET || order.pages > PIECE ||
		    !read_memory(keeper, memory, order.address, piece.pages, size))
			return;
		piece.head = order;
		piece.head.command = ADD;
		if (!send_all(connection, (const char *)&piece, sizeof(piece.head) + size))
			return;
	}
}

int serve(int connection, pid_t pid, pid_t keeper)
{
	int told[2];
	pid_t server;
	char byte;

	if (pipe2(told, O_CLOEXEC))
		return -errno;
	server = fork();
	if (server) {
		/*
		 * CRIU traces the memory holder until now, and the server from a moment later. The holder dies if its
		 * tracer is killed.
		 */
		(void)ptrace(PTRACE_DETACH, keeper, NULL, NULL);
		(void)close(told[0]);
		(void)close(told[1]);
		return server < 0 ? -EAGAIN : 0;
	}
	(void)close(told[1]);
	while (read(told[0], &byte, sizeof(byte)) < 0 && errno == EINTR)
		continue;
	if (ptrace(PTRACE_SEIZE, keeper, NULL, PTRACE_O_EXITKILL))
		_exit(EXIT_FAILURE);
	(void)dup2(connection, STDIN_FILENO);
	(void)close_range(STDIN_FILENO + 1, UINT_MAX, 0);
	spare(getpid());
	(void)prctl(PR_SET_NAME, SERVER_NAME);
	(void)setsid();
	/* The process runs while its pages follow, so they must not keep others from running. */
	(void)setpriority(PRIO_PROCESS, 0, 0);
	send_pages(STDIN_FILENO, pid, keeper);
	_exit(EXIT_SUCCESS);
}
