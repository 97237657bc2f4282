/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The plugin hooks that image/programs/criu/patches adds. Both CRIU and the plugin include this file.
 *
 * A hook returns -ENOTSUP to leave the work to CRIU. Otherwise it returns 0 or the result that is described here, or it
 * fails like a system call, with -1 and errno.
 */
#ifndef SSI_HOOKS_H
#define SSI_HOOKS_H

#include <fcntl.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>
#include <sys/un.h>

/* The lower numbers are left to CRIU's own hooks. */
enum {
	CR_PLUGIN_HOOK__IGNORE_MOUNT = 32,
	CR_PLUGIN_HOOK__RESOLVE_MOUNT,
	CR_PLUGIN_HOOK__KEEP_UNLINKED_FILE,
	CR_PLUGIN_HOOK__OPEN_FILE,
	CR_PLUGIN_HOOK__LOCK_FILE,
	CR_PLUGIN_HOOK__FORK_IN_PLACE,
	CR_PLUGIN_HOOK__RECOVERY_COMMAND,
	CR_PLUGIN_HOOK__TASK_FORKED,
	CR_PLUGIN_HOOK__SESSION_CREATED,
	CR_PLUGIN_HOOK__GROUP_JOINED,
	CR_PLUGIN_HOOK__END_ZOMBIE,
	CR_PLUGIN_HOOK__AGE_OF_CLOCKS,
	CR_PLUGIN_HOOK__CREATE_INET_SK,
	CR_PLUGIN_HOOK__CREATE_UNIX_PAIR,
	CR_PLUGIN_HOOK__KEEP_UNIX_FILE,
	CR_PLUGIN_HOOK__BIND_UNIX_SK,
	CR_PLUGIN_HOOK__LISTEN_UNIX_SK,
	CR_PLUGIN_HOOK__TAKE_PAGES,
	CR_PLUGIN_HOOK__INTERRUPT_THREAD,
	CR_PLUGIN_HOOK__AWAIT_THREAD,
	CR_PLUGIN_HOOK__PREPARE_THREAD,
	CR_PLUGIN_HOOK__THREAD_NICE,
	CR_PLUGIN_HOOK__DETACH_THREAD,
	CR_PLUGIN_HOOK__SSI_MAX
};

/* -- mounts.patch ----------------------------------------------------------------------------- */

/* Returns 0 if CRIU is to ignore a line of mountinfo. */
typedef int CR_PLUGIN_HOOK__IGNORE_MOUNT_t(const char *place, const char *type, const char *source);
/* Returns the ID of the listed mount that represents a file's mount, which mountinfo does not list. */
typedef int CR_PLUGIN_HOOK__RESOLVE_MOUNT_t(int id);

/* -- files.patch ------------------------------------------------------------------------------ */

/*
 * Returns 0 if an unlinked regular file will still exist at the restore. CRIU then dumps a file without a name as
 * empty, and adds no link to a file that has another name.
 */
typedef int CR_PLUGIN_HOOK__KEEP_UNLINKED_FILE_t(int fd);
/* Returns a descriptor for a path of the images, which lacks its leading slash. */
typedef int CR_PLUGIN_HOOK__OPEN_FILE_t(const char *path, int flags);
/* Replaces fcntl(fd, operation, range), or flock(fd, operation) if `range` is NULL. */
typedef int CR_PLUGIN_HOOK__LOCK_FILE_t(int fd, int operation, const struct flock *range);

/* -- in-place.patch --------------------------------------------------------------------------- */

/*
 * Returns twice: 0 to the caller, which becomes the first task, and the caller's PID to a new process, which continues
 * as CRIU. SIGCHLD is blocked. The hook unblocks it in CRIU, and in a task that CRIU will give children.
 */
typedef int CR_PLUGIN_HOOK__FORK_IN_PLACE_t(void);

/* A program, its two arguments and its only environment variable. */
struct recovery_command {
	char program[64], argument[64];
	/* The second argument depends on whether the task has the pending signals of its images. */
	char with_signals[16], without_signals[16];
	char variable[4096];
};
/* Stores the command that the first task executes if its restore fails when the plugin is no longer mapped. */
typedef int CR_PLUGIN_HOOK__RECOVERY_COMMAND_t(struct recovery_command *command);

/* -- tasks.patch: these hooks run in the restored task ---------------------------------------- */

/* The caller is a task other than the first, and has just been forked. */
typedef int CR_PLUGIN_HOOK__TASK_FORKED_t(void);
/* The caller leads its session, and has not forked the session's other tasks yet. */
typedef int CR_PLUGIN_HOOK__SESSION_CREATED_t(void);
/* The caller has created or joined a process group. */
typedef int CR_PLUGIN_HOOK__GROUP_JOINED_t(pid_t group);
/* The caller is about to exit as a zombie. The hook need not return. */
typedef int CR_PLUGIN_HOOK__END_ZOMBIE_t(void);
/* Stores the time that has passed since the clocks in the images were right. */
typedef int CR_PLUGIN_HOOK__AGE_OF_CLOCKS_t(int64_t *nanoseconds);

/* -- sockets.patch ---------------------------------------------------------------------------- */

/* Replaces socket(). CRIU will bind the socket to `port`, unless that is -1. */
typedef int CR_PLUGIN_HOOK__CREATE_INET_SK_t(int family, int type, int protocol, int port);
/* Replaces socketpair(). */
typedef int CR_PLUGIN_HOOK__CREATE_UNIX_PAIR_t(int type, int fds[2]);
/* Returns 0 if CRIU must not remove the files of the sockets that it restores. */
typedef int CR_PLUGIN_HOOK__KEEP_UNIX_FILE_t(void);
/* Replaces bind() to a path. */
typedef int CR_PLUGIN_HOOK__BIND_UNIX_SK_t(int fd, const struct sockaddr_un *address);
/* Replaces listen(). */
typedef int CR_PLUGIN_HOOK__LISTEN_UNIX_SK_t(int fd, int backlog);

/* -- pages.patch ------------------------------------------------------------------------------ */

/* Returns 0 if the plugin transfers a range of used pages, which CRIU then omits. Ranges may overlap. */
typedef int CR_PLUGIN_HOOK__TAKE_PAGES_t(pid_t pid, uint64_t start, uint64_t end);

/* -- threads.patch: `is_stopped` says that the dump has found the process stopped by a signal -- */

/* A dump is about to interrupt a thread. */
typedef int CR_PLUGIN_HOOK__INTERRUPT_THREAD_t(pid_t thread);
/* A dump is about to wait for a thread. The wait fails if the hook does. */
typedef int CR_PLUGIN_HOOK__AWAIT_THREAD_t(pid_t thread);
/* A dump is about to save a frozen thread's registers, and to run its own code in the thread. */
typedef int CR_PLUGIN_HOOK__PREPARE_THREAD_t(pid_t thread, bool is_stopped);
/* Stores the nice value that the images are to have. */
typedef int CR_PLUGIN_HOOK__THREAD_NICE_t(pid_t thread, int *nice);
/*
 * Returns 0 if the plugin has let a thread run, so that CRIU must not detach. At the end of a dump, this hook follows
 * the plugin's exit(). It precedes exit() in a restore, and for a thread that a dump has failed to freeze.
 */
typedef int CR_PLUGIN_HOOK__DETACH_THREAD_t(pid_t thread, bool is_stopped);

#endif
