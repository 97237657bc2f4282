/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "children.h"

#include <errno.h>
#include <stdio.h>
#include <sys/wait.h>

#include "../lib/closed.h"

/* The kernel's own /proc: the cluster's /proc lists the body's children. */
#define OWN_CHILDREN "/run/ssi/proc/thread-self/children"

enum { CONTINUED_STATUS = 0xffff, STOPPED_STATUS = 0x7f, DUMPED_STATUS = 0x80 };

/* Returns the status in waitpid's format. */
static int wait_status_of(const siginfo_t *info)
{
	switch (info->si_code) {
	case CLD_EXITED:
		return (info->si_status & 0xff) << 8;
	case CLD_KILLED:
		return info->si_status;
	case CLD_DUMPED:
		return info->si_status | DUMPED_STATUS;
	case CLD_CONTINUED:
		return CONTINUED_STATUS;
	default:
		return info->si_status << 8 | STOPPED_STATUS;
	}
}

void scan_children(void (*tell)(pid_t pid, int status))
{
	FCLOSED FILE *list = fopen(OWN_CHILDREN, "re");
	int pid;

	while (list && fscanf(list, "%d", &pid) == 1) {
		siginfo_t info = { .si_pid = 0 };

		if (!waitid(P_PID, (id_t)pid, &info, WEXITED | WSTOPPED | WCONTINUED | WNOHANG | WNOWAIT) &&
		    info.si_pid)
			tell(pid, wait_status_of(&info));
	}
}

bool reap_child(pid_t pid)
{
	siginfo_t info;

	if (pid)
		(void)waitpid(pid, NULL, WNOHANG);
	return !waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) || errno != ECHILD;
}
