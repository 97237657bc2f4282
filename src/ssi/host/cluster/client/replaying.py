# SPDX-License-Identifier: GPL-2.0-or-later
"""The part of a start that concerns a replay: refuses what cannot be deterministic."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence

from ssi.common.errors import UsageError
from ssi.host.build.digest import digest_text, sum_file
from ssi.host.cluster.client.launch import StartRequest
from ssi.host.cluster.client.planning import StartPlan
from ssi.host.replay.settings import SECOND, Replay
from ssi.host.volume import parse_volume

DAY_NS = 24 * 3600 * SECOND


def check_plan(plan: StartPlan, published: Sequence[str]) -> None:
    """Raise UsageError if the start of a replay asks for something that runs in real time."""
    of_roles = [parse_volume(text) for role in plan.roles for text in role.volumes or ()]
    writable = next((one for one in (*plan.volumes, *of_roles) if not one.read_only), None)
    for is_wrong, what, hint in (
        (
            writable,
            f"the writable volume {writable}, whose files would differ in the next run",
            "add :ro to the volume, or use `Node.copy_in` and `Node.copy_out`",
        ),
        (published, "forwarded ports, whose clients run in real time", "use `Node.connect`"),
        (plan.host_names, "remote hosts, which run in real time", "leave out --hosts"),
        (
            plan.find_most("cpus") > 1,
            "nodes with several CPUs, because the host would decide how they interleave",
            "use `cpus=1`",
        ),
        (
            plan.guarded,
            "ptrace mode, in which the kernel cannot hide the host's clock",
            "leave out --guarded and GUARDED",
        ),
    ):
        if is_wrong:
            raise UsageError(f"a replay cannot have {what}", hint=hint)
    plan.driver.check_replay(plan.kernel)


def add_replay(request: StartRequest, replay: Replay) -> StartRequest:
    """Return the request for a replay with these images.

    The run begins at the midnight after the newest root image was made. So no file or certificate
    is from the future, and the time of day in a log is the time since the run began.
    """
    spec, roots = request.spec, (request.prepared or request.root, *request.role_roots)
    # A root image is too large to read, and its mtime identifies it in the cache too.
    times_ns = [root.stat().st_mtime_ns for root in roots]
    images = digest_text(f"{sum_file(spec.kernel)} {sum_file(spec.ramdisk)} {times_ns}")
    epoch_ns = (max(times_ns) // DAY_NS + 1) * DAY_NS
    replay = dataclasses.replace(replay, epoch_ns=epoch_ns, images=images[:8])
    return dataclasses.replace(request, spec=dataclasses.replace(spec, replay=replay))
