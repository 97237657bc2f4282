# SPDX-License-Identifier: GPL-2.0-or-later
"""The node command `longjob-slot`, which registers a job runner (ssi.longjob) with keepalive."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import json
import os
import resource

from ssi.common.errors import Denied, SsiError
from ssi.node.base.caller import Caller, read_limits
from ssi.node.base.capabilities import Capability
from ssi.node.cluster.state.program import KeptProgram
from ssi.node.cluster.state.slots import Instance, Slot
from ssi.node.daemon.commands.command import CommandParser, Invocation, check_root, command
from ssi.node.migration.checkpoint.permissions import check_can_restore
from ssi.node.process.local.confinement import find_for_start
from ssi.node.services.keepalive.config import LOGS
from ssi.node.services.keepalive.listing import dump_slot
from ssi.node.services.keepalive.longjobs import ANSWER_S, AskRunner, FetchRequest, GiveAnswer
from ssi.node.services.keepalive.registry import Registry
from ssi.node.userland.accounts import find_account

RUNNER = "/usr/lib/ssi/longjob-keeper"
"""The job runner. keepalive has stored this path with each job, so it cannot change."""
MOST_JOBS = 20
USERS_SHARE = 0.75
"""The limits on the slots of one user and of all users, because root needs some too."""
LAST_CHECKPOINT_S = 300.0
RETRY_S = 60.0
"""Long enough that keepalive never gives up: the only node with enough memory may come back."""

_adding = asyncio.Lock()


def _add_arguments(parser: CommandParser) -> None:
    parser.add_argument(
        "verb", choices=["add", "show", "stop", "kill", "forget", "request", "answer"]
    )
    parser.add_argument("owner", type=int)
    parser.add_argument("directory")
    parser.add_argument("refusal", nargs="?", default="")


async def _check_gains_nothing(call: Invocation, caller: Caller) -> None:
    """Raise SsiError if a job of the caller's account would have more rights than the caller."""
    request = call.request
    account = await asyncio.to_thread(find_account, str(request.uid), str(request.gid))
    more = {*account.groups} - {request.gid, *request.groups}
    if more and not caller.has(Capability.SETGID):
        raise Denied(
            f"the job would run in group {min(more)}, which this session is not in; log in again"
        )
    visitors = call.space.locator.parent_proxies.visitors
    for reason in find_for_start(request.pid, visitors, is_asked=True):
        raise Denied(f"the job cannot run on another node: {reason}")
    check_can_restore(caller)


async def _add(call: Invocation, registry: Registry, name: str) -> None:
    request, user = call.request, str(call.request.uid)
    caller = request.read_caller()
    await _check_gains_nothing(call, caller)
    jobs = [one for one in registry.now.programs.values() if (one.path, one.user) == (RUNNER, user)]
    if request.uid and len(jobs) >= MOST_JOBS:
        raise SsiError(f"you already have {len(jobs)} long jobs, which is the limit for one user")
    if request.uid and len(registry.now.slots) >= registry.now.most * USERS_SHARE:
        raise SsiError("the remaining keepalive slots are reserved for root")
    program = KeptProgram(
        name,
        RUNNER,
        (call.options.directory,),
        user,
        str(request.gid),
        f"{LOGS}/longjob.log",
        favoured=call.cluster.node,
        term_wait_s=LAST_CHECKPOINT_S,
        respawn_s=RETRY_S,
        reject=os.EX_TEMPFAIL,
        limits=tuple(read_limits(request.pid)[: 2 * resource.RLIMIT_RTTIME]),
        nice=os.getpriority(os.PRIO_PROCESS, request.pid),
        saves=True,
        capabilities=caller.changed_capabilities,
    )
    await registry.register([program], [Slot(program=name)], None)


async def _converse(call: Invocation, job: Instance) -> dict[str, str]:
    """Pass a request or its answer between a user and a job runner; return the result."""
    ask = functools.partial(call.ics.ask, job.run.node, timeout_s=ANSWER_S)
    name, verb = job.program.name, call.options.verb
    if verb == "request":
        return {"wanted": await ask(FetchRequest(name))}
    if verb == "answer":
        await ask(GiveAnswer(name, call.options.refusal))
    elif verb == "stop" and (refusal := await ask(AskRunner(name, "save"))):
        return {"refusal": refusal}
    return {}


@command(
    "longjob-slot",
    "Register, show or deregister a long job. Only `longjob` calls this command.",
    _add_arguments,
)
async def _longjob_slot(call: Invocation) -> int:
    options, registry = call.options, Registry(call.cluster)
    if options.owner != call.request.uid:
        if options.verb == "add":
            raise Denied("only its owner may resume a job")
        check_root(call.request, "see or stop another user's job", Capability.KILL)
    await registry.wait_read()
    name = hashlib.sha256(os.fsencode(f"{options.owner} {options.directory}")).hexdigest()[:24]
    found = next((one for one in registry.list_instances() if one.slot.program == name), None)
    if options.verb == "show":
        await call.output.write(json.dumps(found and dump_slot(found)))
        return 0
    if found and options.verb == "add":
        raise SsiError("the job is already running")
    if found and found.is_held and (result := await _converse(call, found)):
        await call.output.write(json.dumps(result))
    elif found and options.verb in {"stop", "kill", "forget"}:
        # The job may have ended meanwhile, and another program may have its slot's number.
        numbers = [slot.number for slot in registry.now.slots if slot.program == name]
        await registry.drop(numbers, kill=options.verb != "forget")
    if options.verb == "add":
        async with _adding:
            await _add(call, registry, name)
    return 0
