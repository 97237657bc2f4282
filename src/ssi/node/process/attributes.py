# SPDX-License-Identifier: GPL-2.0-or-later
"""Groups, limits, scheduling and CPU affinity of foreign processes.

The ssid of the process's node makes the call with the caller's bytes. That ssid first refuses any
call that the kernel would refuse the caller.
"""

from __future__ import annotations

import ctypes
import enum
import errno
import functools
import os
import resource
import struct
from collections.abc import Callable, Mapping

from ssi.common.errors import ProtocolError
from ssi.common.wire import Value, Word
from ssi.node.base.caller import Caller, read_caller, read_memory
from ssi.node.base.libc import syscall
from ssi.node.base.processes import join_masks, read_status
from ssi.node.cluster.ics.ics import Ics
from ssi.node.process.foreign import Foreign
from ssi.node.process.inquiries import Inquiry, Reply, reply_to
from ssi.node.process.listener import CONTINUE, CallVerdict, HeldCall, as_int

RLIM_NLIMITS = 16
"""Python lacks this constant."""

PAGE = 4096

MAX_BYTES = PAGE + 8
"""The most bytes used of a buffer whose size the caller gives. The kernel refuses attributes of
this size, and has no CPU set so large."""

_PRIORITY = struct.Struct("=i")
_LIMIT = struct.Struct("=QQ")

ATTRIBUTES = struct.Struct("=IIQiIQQQII")
"""sched_attr: size, policy, flags, nice, priority, then the fields for deadlines and clamps."""
SCHED_ATTR_SIZE_VER0 = 48

# The flags of sched_attr.
SCHED_FLAG_RESET_ON_FORK = 1
SCHED_FLAG_KEEP_POLICY = 8
SCHED_FLAG_KEEP_PARAMS = 16
SCHED_FLAG_ALL = 127

# The value of ioprio_set has its class above these bits, and its level in the lowest three.
IOPRIO_CLASS_SHIFT = 13
IOPRIO_CLASS_RT = 1
IOPRIO_CLASS_IDLE = 3
IOPRIO_WHO_PROCESS = 1

SCHED_DEADLINE = 6
_REALTIME = {os.SCHED_FIFO, os.SCHED_RR}
_FAIR = {os.SCHED_OTHER, os.SCHED_BATCH, os.SCHED_IDLE}


class ArgumentRole(enum.Enum):
    """The meaning of a system call's argument."""

    PID = enum.auto()
    VALUE = enum.auto()
    FLAGS = enum.auto()
    """Another number."""
    GIVEN = enum.auto()
    """The address of the input buffer."""
    TAKEN = enum.auto()
    """The address of the output buffer."""


class Layout(Value):
    """A system call on a process."""

    number: int
    """On x86-64."""
    arguments: tuple[ArgumentRole | int, ...]
    """A number is a required value: ssid leaves a call with another value to the kernel."""
    size: int = 0
    """The buffer's size; 0 if the VALUE argument gives the size."""

    def size_for(self, value: int) -> int:
        """Return how many bytes a call with `value` gives or takes."""
        return self.size or min(value, MAX_BYTES)

    def read(self, call: HeldCall, role: ArgumentRole) -> int:
        """Return an argument of `call`, 0 if there is none with that role."""
        return call.arguments[self.arguments.index(role)] if role in self.arguments else 0

    def fits(self, call: HeldCall) -> bool:
        """Return whether the arguments of `call` have the required values."""
        pairs = zip(self.arguments, call.arguments, strict=False)
        return all(isinstance(what, ArgumentRole) or as_int(value) == what for what, value in pairs)


LAYOUTS: Mapping[str, Layout] = {
    "getpgid": Layout(121, (ArgumentRole.PID,)),
    "getsid": Layout(124, (ArgumentRole.PID,)),
    # priorities.py has the calls on a group or a user.
    "getpriority": Layout(140, (os.PRIO_PROCESS, ArgumentRole.PID)),
    "setpriority": Layout(141, (os.PRIO_PROCESS, ArgumentRole.PID, ArgumentRole.VALUE)),
    "sched_setparam": Layout(142, (ArgumentRole.PID, ArgumentRole.GIVEN), _PRIORITY.size),
    "sched_getparam": Layout(143, (ArgumentRole.PID, ArgumentRole.TAKEN), _PRIORITY.size),
    "sched_setscheduler": Layout(
        144, (ArgumentRole.PID, ArgumentRole.VALUE, ArgumentRole.GIVEN), _PRIORITY.size
    ),
    "sched_getscheduler": Layout(145, (ArgumentRole.PID,)),
    "sched_setaffinity": Layout(203, (ArgumentRole.PID, ArgumentRole.VALUE, ArgumentRole.GIVEN)),
    "sched_getaffinity": Layout(204, (ArgumentRole.PID, ArgumentRole.VALUE, ArgumentRole.TAKEN)),
    "ioprio_set": Layout(251, (IOPRIO_WHO_PROCESS, ArgumentRole.PID, ArgumentRole.VALUE)),
    "ioprio_get": Layout(252, (IOPRIO_WHO_PROCESS, ArgumentRole.PID)),
    "prlimit64": Layout(
        302,
        (ArgumentRole.PID, ArgumentRole.VALUE, ArgumentRole.GIVEN, ArgumentRole.TAKEN),
        _LIMIT.size,
    ),
    "sched_setattr": Layout(314, (ArgumentRole.PID, ArgumentRole.GIVEN, 0), ATTRIBUTES.size),
    "sched_getattr": Layout(
        315, (ArgumentRole.PID, ArgumentRole.TAKEN, ArgumentRole.VALUE, ArgumentRole.FLAGS)
    ),
}


class Attempt(Inquiry, kind="attribute"):
    """A caller's system call on a process of this node."""

    name: str
    value: Word
    given: bytes
    """Empty: the caller gave no address."""
    takes: bool
    caller: Caller
    flags: Word = 0

    def __post_init__(self) -> None:
        """Raise ProtocolError if there is no such call."""
        layout = LAYOUTS.get(self.name)
        if layout is None or len(self.given) not in {0, layout.size_for(self.value)}:
            raise ProtocolError(f"{self.name!r:.60} with {len(self.given)} bytes")


class AttributeCalls:
    """Judges this node's calls on foreign processes, and makes the calls of other nodes."""

    def __init__(self, foreign: Foreign, ics: Ics) -> None:
        self._foreign = foreign
        for name, layout in LAYOUTS.items():
            foreign.judges[layout.number] = functools.partial(self._judge, name)
        ics.serve(Attempt.answered_by(foreign.pass_on(self._answer)))

    async def _judge(self, name: str, call: HeldCall) -> CallVerdict:
        layout = LAYOUTS[name]
        pid = as_int(layout.read(call, ArgumentRole.PID))
        # The kernel gives its own error for a negative PID.
        if pid < 0 or not layout.fits(call) or self._foreign.is_here(call, pid):
            return CONTINUE
        value, flags = (
            layout.read(call, role) % 2**32 for role in (ArgumentRole.VALUE, ArgumentRole.FLAGS)
        )
        source, target = (
            layout.read(call, role) for role in (ArgumentRole.GIVEN, ArgumentRole.TAKEN)
        )
        given: bytes | None = b""
        if source and name == "sched_setattr":
            given = read_attributes(lambda size: read_memory(call.thread, source, size))
        elif source:
            given = read_memory(call.thread, source, layout.size_for(value))
        if given is None:
            return CONTINUE
        attempt = Attempt(pid, name, value, given, bool(target), read_caller(call.thread), flags)
        reply = await self._foreign.ask_where(attempt)
        if reply.error:
            return CallVerdict(error=reply.error)
        taken = reply.data[: layout.size_for(value)]
        return CallVerdict(reply.result, written=(target, taken) if target else None)

    async def _answer(self, attempt: Attempt) -> Reply:
        return reply_to(lambda: make_call(attempt))


def read_attributes(read: Callable[[int], bytes]) -> bytes | None:
    """Return the sched_attr whose first bytes `read` gives; None if the kernel refuses its size.

    The kernel checks the size before the PID, and writes its own size into the structure.
    """
    size = int.from_bytes(read(4), "little") or SCHED_ATTR_SIZE_VER0
    if not SCHED_ATTR_SIZE_VER0 <= size <= PAGE:
        return None
    given = read(size)
    if any(given[ATTRIBUTES.size :]):
        return None
    head = min(size, ATTRIBUTES.size).to_bytes(4, "little")
    return (head + given[4 : ATTRIBUTES.size]).ljust(ATTRIBUTES.size, b"\0")


def make_call(attempt: Attempt) -> Reply:
    """Make a permitted call; return its result, and the bytes it wrote. Raises OSError."""
    check(attempt)
    layout = LAYOUTS[attempt.name]
    size = layout.size_for(attempt.value)
    taken = ctypes.create_string_buffer(size) if attempt.takes and size else None
    # The caller's buffer may be longer than the part that ssid uses.
    is_size = not layout.size and {ArgumentRole.GIVEN, ArgumentRole.TAKEN} & set(layout.arguments)
    values: Mapping[ArgumentRole, object] = {
        ArgumentRole.PID: attempt.pid,
        ArgumentRole.GIVEN: attempt.given or None,
        ArgumentRole.TAKEN: taken,
        ArgumentRole.VALUE: size if is_size else attempt.value,
        ArgumentRole.FLAGS: attempt.flags,
    }
    arguments = [
        values[what] if isinstance(what, ArgumentRole) else what for what in layout.arguments
    ]
    result = syscall(layout.number, *arguments)
    # sched_getaffinity returns the length written; the other calls fill the whole buffer.
    return Reply(result=result, data=taken.raw[: result or None] if taken else b"")


# -- the kernel's rules --------------------------------------------------------------------------


def owns(caller: Caller, target: Caller, capabilities: int) -> bool:
    """Return whether `caller` may change where and how `target` runs, which has those capabilities.

    A caller other than root counts as having no capabilities, and cannot change a target with any.
    """
    effective = caller.uids[1]
    return effective == 0 or (effective in target.uids[:2] and not capabilities)


def may_limit(caller: Caller, target: Caller) -> bool:
    """Return whether `caller` may see and change limits of `target`."""
    same = set(target.uids) == {caller.uids[0]} and set(target.gids) == {caller.gids[0]}
    return same or caller.uids[1] == 0


def raises_hard(old: tuple[int, int], new: tuple[int, int]) -> bool:
    """Return whether `new` limits (soft, hard) raise the hard one; -1 is without end."""
    return old[1] != -1 and (new[1] == -1 or new[1] > old[1])


def may_schedule(was: int, policy: int, *, is_owner: bool) -> bool:
    """Return whether a caller other than root may change a process's policy from `was`.

    Only root may set a realtime policy, as in the kernel where no limit says otherwise. Only root
    may lift SCHED_IDLE or SCHED_RESET_ON_FORK.
    """
    if not is_owner or was & os.SCHED_RESET_ON_FORK & ~policy:
        return False
    was, policy = was & ~os.SCHED_RESET_ON_FORK, policy & ~os.SCHED_RESET_ON_FORK
    return policy in _FAIR and (was != os.SCHED_IDLE or policy == os.SCHED_IDLE)


def is_policy(policy: int, priority: int) -> bool:
    """Return whether the kernel knows such a policy, with that priority."""
    policy &= ~os.SCHED_RESET_ON_FORK
    if policy in _FAIR:
        return priority == 0
    return policy in _REALTIME and 1 <= priority <= 99


def may_set_attributes(was: int, nice: tuple[int, int], policy: int, *, is_owner: bool) -> bool:
    """Return whether a caller other than root may change a process's policy and niceness.

    `nice` is the old and the new niceness.
    """
    gains = policy in {os.SCHED_OTHER, os.SCHED_BATCH} and nice[1] < nice[0]
    return may_schedule(was, policy, is_owner=is_owner) and not gains


def is_io_priority(value: int) -> bool:
    """Return whether the kernel knows such a priority of input and output."""
    kind, level = value >> IOPRIO_CLASS_SHIFT & 7, value & 7
    return kind <= IOPRIO_CLASS_IDLE and (kind != 0 or not level)


def may_prioritise(caller: Caller, target: Caller, value: int, capabilities: int) -> bool:
    """Return whether `caller` may give `target` that priority of input and output."""
    if caller.uids[1] == 0:
        return True
    is_own = target.uids[0] in caller.uids[:2] and not capabilities
    return is_own and value >> IOPRIO_CLASS_SHIFT & 7 != IOPRIO_CLASS_RT


def check(attempt: Attempt) -> None:
    """Raise OSError if the caller lacks permission; leave invalid calls to the kernel."""
    allows = _RULES.get(attempt.name)
    if allows and not allows(attempt, read_caller(attempt.pid)):
        raise PermissionError(errno.EPERM, "not allowed")


def _read_capabilities(thread: int) -> int:
    """Return a local thread's permitted capabilities; raises OSError if the thread is gone."""
    return join_masks(read_status(thread), "CapPrm")


def _refuse_unknown() -> None:
    # ssid refuses unknown values itself: the kernel may know more values, and ssid calls as root.
    raise OSError(errno.EINVAL, "unknown policy, priority or flag")


def _allows_nice(attempt: Attempt, target: Caller) -> bool:
    if not owns(attempt.caller, target, 0):
        return False
    nice, was = max(-20, as_int(attempt.value)), os.getpriority(os.PRIO_PROCESS, attempt.pid)
    if attempt.caller.uids[1] and nice < was:
        raise PermissionError(errno.EACCES, "not allowed")
    return True


def _allows_affinity(attempt: Attempt, target: Caller) -> bool:
    return not attempt.given or owns(attempt.caller, target, _read_capabilities(attempt.pid))


def _allows_limit(attempt: Attempt, target: Caller) -> bool:
    if not may_limit(attempt.caller, target):
        return False
    if not attempt.given or attempt.caller.uids[1] == 0 or attempt.value >= RLIM_NLIMITS:
        return True
    soft, hard = (_as_limit(value) for value in _LIMIT.unpack(attempt.given))
    return not raises_hard(resource.prlimit(attempt.pid, attempt.value), (soft, hard))


def _as_limit(value: int) -> int:
    return -1 if value == 2**64 - 1 else value


def _allows_policy(attempt: Attempt, target: Caller) -> bool:
    was = os.sched_getscheduler(attempt.pid)
    policy = was if attempt.name == "sched_setparam" else attempt.value
    if not attempt.given or not is_policy(policy, _PRIORITY.unpack(attempt.given)[0]):
        return True
    is_owner = owns(attempt.caller, target, _read_capabilities(attempt.pid))
    return attempt.caller.uids[1] == 0 or may_schedule(was, policy, is_owner=is_owner)


def _allows_attributes(attempt: Attempt, target: Caller) -> bool:
    if not attempt.given or attempt.caller.uids[1] == 0:
        return True
    pid = attempt.pid
    was, was_nice = os.sched_getscheduler(pid), os.getpriority(os.PRIO_PROCESS, pid)
    _, policy, flags, nice, priority, *_ = ATTRIBUTES.unpack(attempt.given)
    if flags & SCHED_FLAG_KEEP_PARAMS:
        nice = was_nice
        if was & ~os.SCHED_RESET_ON_FORK in _REALTIME:
            priority = os.sched_getparam(pid).sched_priority
    if flags & SCHED_FLAG_KEEP_POLICY:
        policy = was
    elif policy == SCHED_DEADLINE:
        return False
    elif policy not in _FAIR | _REALTIME:
        _refuse_unknown()
    elif flags & SCHED_FLAG_RESET_ON_FORK:
        policy |= os.SCHED_RESET_ON_FORK
    if not is_policy(policy, priority) or flags & ~SCHED_FLAG_ALL:
        _refuse_unknown()
    is_owner = owns(attempt.caller, target, _read_capabilities(pid))
    nices = (was_nice, max(-20, min(19, nice)))
    return may_set_attributes(was, nices, policy, is_owner=is_owner)


def _allows_io_priority(attempt: Attempt, target: Caller) -> bool:
    if not is_io_priority(attempt.value):
        _refuse_unknown()
    capabilities = _read_capabilities(attempt.pid)
    return may_prioritise(attempt.caller, target, attempt.value, capabilities)


_RULES: Mapping[str, Callable[[Attempt, Caller], bool]] = {
    "sched_setparam": _allows_policy,
    "sched_setscheduler": _allows_policy,
    "sched_setaffinity": _allows_affinity,
    "prlimit64": _allows_limit,
    "sched_setattr": _allows_attributes,
    "ioprio_set": _allows_io_priority,
    "setpriority": _allows_nice,
}
