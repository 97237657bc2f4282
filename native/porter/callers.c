/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The caller's IDs, with which the porter performs a call.
 */
#include "porter.h"

#include <grp.h>
#include <limits.h>

struct given read_given(const struct call *call)
{
	struct given given = { 0 };
	size_t before = sizeof(given.caller);

	if (call->length < before)
		return given;
	memcpy(&given.caller, call->data, before);
	given.groups = call->data + before;
	before += given.caller.groups * sizeof(gid_t);
	if (given.caller.groups > NGROUPS_MAX || call->length < before)
		return given;
	given.data = call->data + before;
	given.length = call->length - before;
	return given;
}

/* The saved user ID stays root's, so the user cannot signal the process that acts for the user. A
 * caller that is root needs no change of IDs. */
bool become(const struct given *given)
{
	const struct frame_caller *caller = &given->caller;

	return !caller->uid ||
	       (!setgroups(caller->groups, given->groups) && !setresgid((gid_t)-1, caller->gid, (gid_t)-1) &&
		!setresuid((uid_t)-1, caller->uid, (uid_t)-1));
}

void become_root(const struct given *given)
{
	if (given->caller.uid &&
	    (setresuid((uid_t)-1, 0, (uid_t)-1) || setresgid((gid_t)-1, 0, (gid_t)-1) || setgroups(0, NULL)))
		abort();
}
