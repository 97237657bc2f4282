/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "expiries.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/ptrace.h>
#include <unistd.h>

#include "../lib/itimers.h"
#include "proc.h"

#define EXPIRIES "expiries"

struct expiry {
	int32_t pid, thread;
	int64_t is_shared;
	siginfo_t info;
};

static int save_queue(pid_t pid, pid_t thread, uint32_t flags)
{
	struct __ptrace_peeksiginfo_args place = { .flags = flags, .nr = 1 };
	struct expiry one = { .pid = pid, .thread = thread, .is_shared = flags != 0 };

	for (; ptrace(PTRACE_PEEKSIGINFO, thread, &place, &one.info) == 1; place.off++)
		if (one.info.si_code == SI_TIMER || is_from_itimer(one.info.si_signo, one.info.si_code)) {
			CLOSED const int list = open(EXPIRIES, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);

			if (write(list, &one, sizeof(one)) != sizeof(one))
				return -EIO;
		}
	return 0;
}

int save_expiries(pid_t pid)
{
	DIR *threads = fdopendir(open_proc(pid, "task", O_RDONLY));
	const struct dirent *entry;
	int failure;

	if (!threads)
		return -ESRCH;
	failure = save_queue(pid, pid, PTRACE_PEEKSIGINFO_SHARED);
	while (!failure && (entry = readdir(threads)))
		if (entry->d_name[0] != '.')
			failure = save_queue(pid, (pid_t)strtol(entry->d_name, NULL, 10), 0);
	(void)closedir(threads);
	return failure;
}
