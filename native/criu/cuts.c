/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "cuts.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "traced.h"

/* Among the images: a struct cut for each call. */
#define CUTS "cuts.img"
#define RESUME "resume"

enum { ERESTARTSYS = 512, ERESTARTNOHAND = 514 };

/* `done` is a count of bytes, or the error of a stopped thread's call. */
struct cut {
	uint64_t thread, call, done, address;
};

static struct cut *cuts;
static size_t count;

static void add_cut(const struct cut *cut)
{
	struct cut *more = realloc(cuts, (count + 1) * sizeof(*cuts));

	if (!more)
		return;
	cuts = more;
	cuts[count++] = *cut;
}

void load_cuts(void)
{
	FCLOSED FILE *list = fopen(CUTS, "re");
	struct cut cut;

	while (list && fread(&cut, sizeof(cut), 1, list))
		add_cut(&cut);
}

static bool is_transfer(uint64_t call)
{
	return call == SYS_read || call == SYS_write || call == SYS_writev || call == SYS_sendto ||
	       call == SYS_sendmsg || call == SYS_recvfrom || call == SYS_recvmsg;
}

static bool is_message(uint64_t call)
{
	return call == SYS_msgrcv || call == SYS_msgsnd;
}

static void save_cut(pid_t pid, const struct user_regs_struct *regs)
{
	const struct cut cut = { (uint64_t)pid, regs->orig_rax, regs->rax, regs->rip };
	CLOSED const int list = open(CUTS, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);

	add_cut(&cut);
	(void)!write(list, &cut, sizeof(cut));
}

void note_cut(pid_t pid, const struct user_regs_struct *regs)
{
	char is_cut[2];

	if (is_transfer(regs->orig_rax) && (long)regs->rax > 0 && read_text(pid, RESUME, is_cut, sizeof(is_cut)) &&
	    is_cut[0] == '1')
		save_cut(pid, regs);
}

void note_stopped(pid_t pid, const struct user_regs_struct *regs)
{
	const long error = -(long)regs->rax;

	/* The other calls take nothing, and some have a signal mask that only their entry sets. */
	if ((long)regs->orig_rax >= 0 &&
	    (error == EINTR || error == ERESTARTSYS || (error == ERESTARTNOHAND && is_message(regs->orig_rax))))
		save_cut(pid, regs);
}

bool keep_interrupted(pid_t pid)
{
	struct user_regs_struct regs;

	for (const struct cut *cut = cuts; cut < cuts + count; cut++) {
		if (cut->thread != (uint64_t)pid || (long)cut->done > 0 || ptrace(PTRACE_GETREGS, pid, NULL, &regs) ||
		    regs.rip + strlen(SYSTEM_CALL) != cut->address)
			continue;
		regs.rax = cut->done;
		regs.rip = cut->address;
		regs.orig_rax = cut->call;
		return !ptrace(PTRACE_SETREGS, pid, NULL, &regs);
	}
	return false;
}

long rewind_cut(pid_t pid)
{
	struct user_regs_struct regs;
	char unused[2];

	if (ptrace(PTRACE_GETREGS, pid, NULL, &regs))
		return 0;
	/* CRIU may have given up before it has read the registers. */
	note_cut(pid, &regs);
	for (size_t i = 0; i < count; i++) {
		const struct cut cut = cuts[i];

		if (cut.thread != (uint64_t)pid || (long)cut.done < 0 || cut.done != regs.rax ||
		    cut.address != regs.rip || !read_text(pid, RESUME, unused, sizeof(unused)))
			continue;
		/* Without CRIU's skip_done(), the call would transfer these bytes again. */
		(void)ptrace(PTRACE_SETOPTIONS, pid, NULL, PTRACE_O_EXITKILL);
		regs.rax = cut.call;
		regs.rip -= strlen(SYSTEM_CALL);
		regs.orig_rax = UINT64_MAX;
		return ptrace(PTRACE_SETREGS, pid, NULL, &regs) ? 0 : (long)cut.done;
	}
	return 0;
}

void skip_done(pid_t pid, long done)
{
	CLOSED const int resume = open_proc(pid, RESUME, O_WRONLY);
	struct user_regs_struct regs;

	if (dprintf(resume, "%ld", done) > 0 || ptrace(PTRACE_GETREGS, pid, NULL, &regs))
		return;
	regs.orig_rax = UINT64_MAX;
	regs.rax = (uint64_t)done;
	(void)ptrace(PTRACE_SETREGS, pid, NULL, &regs);
}
