# SPDX-License-Identifier: GPL-2.0-or-later
"""The trials of `ssi doctor`: boot a kernel with a volume, and run the switch and an uplink."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.common.logfile import read_tail
from ssi.common.wire import Value
from ssi.host.blocking import run_blocking
from ssi.host.build.oneoff import DONE, PREFIX, boot_once
from ssi.host.build.options import Report
from ssi.host.build.plan import ensure, explain_stale
from ssi.host.build.virtiofsd import VIRTIOFSD, virtiofsd_argv
from ssi.host.checks import Check, failed, passed
from ssi.host.net.switch import Switch
from ssi.host.net.uplink import check_uplink
from ssi.host.nodes.specs import Boot, Disk
from ssi.host.nodes.virtiofs import serving
from ssi.host.packages import Need
from ssi.host.paths import SHIPPED, cache_dir, name_directories, using_directories
from ssi.host.probes import find_executable_dir
from ssi.host.volume import Volume

MEMORY_MIB = 160
DEADLINE_S = 60
BLOCK = 4096
WORD = "hello"

SCRIPT = f"""\
exec >/dev/console 2>&1
echo '{PREFIX}{DONE}' >"${{SSI_REPORTS}}"
"""
WITH_VOLUME = """\
mount -t virtiofs host0 /sysroot
cp /sysroot/sent /sysroot/returned
"""


class Trial(Value):
    """The images and the mode of the kernel, and whether the start needs a volume."""

    kernel: Path
    ramdisk: Path
    guarded: bool
    needs_volume: bool
    accelerator: str


@contextlib.contextmanager
def temporary_cache() -> Iterator[None]:
    """Let the block unpack and compile its programs in a cache that is then deleted."""
    with tempfile.TemporaryDirectory(prefix="ssi-doctor-", dir=find_executable_dir()) as directory:
        with contextlib.suppress(OSError):  # without the copies, the programs are made again
            shutil.copytree(cache_dir() / "native", Path(directory, "ssi/native"))
        with using_directories(name_directories() | {"XDG_CACHE_HOME": directory}):
            yield


async def _run_switch() -> None:
    async with Switch.running() as switch:
        (await switch.attach(1)).close()


def try_switch() -> Check:
    """Run the switch, and give it a port."""
    try:
        run_blocking(_run_switch())
    except (SsiError, OSError) as error:
        remedy = isinstance(error, SsiError) and error.hint
        problem = f"the network switch does not run: {error}"
        return failed("switch", Need.RUN, problem, remedy or "check the host's security policy")
    return passed("switch", Need.RUN, "the program that connects the nodes runs")


def try_uplink(*, required: bool) -> Check:
    """Run an uplink, and connect to a port that it publishes."""
    need = Need.RUN if required else Need.EXTRA
    try:
        run_blocking(check_uplink())
    except SsiError as error:
        remedy = error.hint or "allow sockets on the loopback interface"
        return failed("uplink", need, str(error), remedy, required=required)
    return passed("uplink", need, "forwards a published port")


def _boot(trial: Trial, directory: Path, volumes: Sequence[Path]) -> str:
    """Return why the kernel has not run the script, or an empty string."""
    script, log = directory / "script", directory / "console"
    script.write_bytes((SCRIPT + WITH_VOLUME * len(volumes)).encode().ljust(BLOCK, b"\0"))
    boot = Boot(
        trial.kernel,
        trial.ramdisk,
        "/sbin/maintain-root",
        # maintain-root reads the second disk.
        2 * [Disk(script, is_read_only=True)],
        MEMORY_MIB,
        DEADLINE_S,
        volumes=volumes,
        guarded=trial.guarded,
        accelerator=trial.accelerator,
    )
    failure = boot_once(boot, log, lambda _: None)
    return failure and f"{failure}: {_summarize(log)}"


async def _boot_with_volume(trial: Trial, directory: Path, virtiofsd: Sequence[str]) -> str:
    volume = Volume(directory / "volume", Path("/sysroot"))
    volume.source.mkdir()
    (volume.source / "sent").write_text(WORD)
    with (directory / "virtiofsd").open("wb") as log:
        async with serving(virtiofsd, volume, 0, directory / "socket", log):
            return await asyncio.to_thread(_boot, trial, directory, [directory / "socket"])


def _summarize(log: Path) -> str:
    return " | ".join(filter(None, map(str.strip, read_tail(log).splitlines())))


def _try_volume(trial: Trial, directory: Path, virtiofsd: Sequence[str]) -> str:
    """Return why a kernel cannot read and write a volume, or an empty string."""
    try:
        if failure := run_blocking(_boot_with_volume(trial, directory, virtiofsd)):
            return failure
    except OSError as error:
        return str(error)
    returned = directory / "volume/returned"
    if returned.exists() and returned.read_text() == WORD:
        return ""
    return _summarize(directory / "virtiofsd") or _summarize(directory / "console") or "no data"


@contextlib.contextmanager
def _finding_virtiofsd() -> Iterator[list[str] | None]:
    """Yield the command of the cache's or the package's virtiofsd; a checkout may have none yet."""
    if not explain_stale(VIRTIOFSD):
        yield virtiofsd_argv()
    elif SHIPPED.exists():
        with temporary_cache():
            ensure(VIRTIOFSD, Report())
            yield virtiofsd_argv()
    else:
        yield None


def _try_kernel(trial: Trial, directory: Path, virtiofsd: Sequence[str] | None) -> Iterator[Check]:
    begin = time.monotonic()
    of_volume = _try_volume(trial, directory, virtiofsd) if virtiofsd else None
    # A second boot without the volume shows which of the two has failed.
    if of_volume != "" and (failure := _boot(trial, directory, [])):
        remedy = "check the host's security policy, or replace the images with `ssi build all`"
        yield failed("kernel", Need.RUN, f"{trial.kernel} does not boot: {failure}", remedy)
        return
    yield passed("kernel", Need.RUN, f"{trial.kernel} ran in {time.monotonic() - begin:.1f} s")
    need = Need.RUN if trial.needs_volume else Need.EXTRA
    if of_volume is None:
        problem = "not tried: virtiofsd has not been downloaded yet"
        remedy = "the first start with a volume downloads it"
        yield failed("volumes", need, problem, remedy, required=False)
    elif of_volume:
        problem, remedy = f"a node cannot use a volume: {of_volume}", "use `ssi cp` instead"
        yield failed("volumes", need, problem, remedy, required=trial.needs_volume)
    else:
        yield passed("volumes", need, "a node reads and writes a directory of the host")


def try_kernel(trial: Trial) -> list[Check]:
    """Boot a kernel with the ramdisk, and let it copy a file in a volume."""
    try:
        # A socket needs a short path.
        with (
            tempfile.TemporaryDirectory(prefix="ssi-doctor-", dir="/tmp") as directory,
            _finding_virtiofsd() as virtiofsd,
        ):
            return list(_try_kernel(trial, Path(directory), virtiofsd))
    except (SsiError, OSError) as error:
        problem = f"{trial.kernel} cannot be run: {error}"
        return [failed("kernel", Need.RUN, problem, "check that file, and the free space in /tmp")]
