/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Switches to the credentials of a remote caller, with which the I/O proxy performs a call. */
#include "ioproxy.h"

#include <grp.h>
#include <limits.h>
#include <sys/fsuid.h>

#include "../lib/capabilities.h"

bool acts_for_caller;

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

static uint64_t own_capabilities(void)
{
	static uint64_t own;

	if (!own)
		own = permitted_capabilities();
	return own;
}

bool use_capabilities(uint64_t capabilities)
{
	return !set_capabilities(capabilities & own_capabilities(), own_capabilities(), 0);
}

static bool is_like_proxy(const struct frame_caller *caller)
{
	return !caller->uid && !caller->fsuid && !(own_capabilities() & ~caller->capabilities);
}

/* Whether the effective user ID alone gives the caller's credentials: it clears the effective capabilities. */
static bool is_ordinary_user(const struct frame_caller *caller)
{
	return caller->uid && !caller->capabilities && caller->fsuid == caller->uid && caller->fsgid == caller->gid;
}

/* The real and saved user IDs stay root's, so the user cannot signal the process that acts for the user. */
static bool set_credentials(const struct given *given)
{
	const struct frame_caller *caller = &given->caller;

	if (setgroups(caller->groups, given->groups) || setresgid((gid_t)-1, caller->gid, (gid_t)-1) ||
	    setresuid((uid_t)-1, caller->uid, (uid_t)-1))
		return false;
	if (is_ordinary_user(caller))
		return true;
	if (!use_capabilities(UINT64_MAX))
		return false;
	(void)setfsgid(caller->fsgid);
	(void)setfsuid(caller->fsuid);
	return use_capabilities(caller->capabilities);
}

bool become(const struct given *given)
{
	acts_for_caller = true;
	if (is_like_proxy(&given->caller))
		return true;
	if (!set_credentials(given))
		return false;
	die_with_parent();
	return true;
}

void become_root(const struct given *given)
{
	acts_for_caller = false;
	if (is_like_proxy(&given->caller))
		return;
	if (setresuid((uid_t)-1, 0, (uid_t)-1) ||
	    (!is_ordinary_user(&given->caller) && !use_capabilities(UINT64_MAX)) ||
	    setresgid((gid_t)-1, 0, (gid_t)-1) || setgroups(0, NULL))
		abort();
	die_with_parent();
}
