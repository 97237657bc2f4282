# SPDX-License-Identifier: GPL-2.0-or-later
"""Collects the findings of `ssi doctor`: a start's checks, a trial boot and optional features."""

from __future__ import annotations

import io
import platform
import sys
from collections.abc import Iterator
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.host import probes
from ssi.host.build.apt import probe_mirror
from ssi.host.build.artifacts import OWN, find_artifacts
from ssi.host.build.preconditions import (
    PendingBuild,
    check_library,
    check_mirror,
    check_package,
    list_needed_packages,
)
from ssi.host.checks import Check, Fulfillment, failed, passed
from ssi.host.cluster.client.options import StartOptions
from ssi.host.cluster.client.planning import StartPlan, plan_start
from ssi.host.cluster.client.preconditions import describe_pending, examine_start
from ssi.host.cluster.client.reporter import Reporter
from ssi.host.cluster.client.settings import StartSettings, complete
from ssi.host.cluster.spec import NEW
from ssi.host.config import Config, read_config
from ssi.host.disk import is_root_image
from ssi.host.drivers import DEFAULT, DRIVERS
from ssi.host.packages import Need, read_packages
from ssi.host.paths import IS_PACKAGE, SHIPPED
from ssi.host.trial import Trial, temporary_cache, try_kernel, try_switch, try_uplink

MODULES = ("rich", "shtab", "zstandard", "urwid", "starlette", "uvicorn", "websockets")


def _check_python() -> Check:
    if failure := probes.try_imports(*MODULES):
        remedy = "install ssi again" if IS_PACKAGE else f"make -C {Path(sys.prefix).parent} setup"
        return failed("python", Need.RUN, failure, remedy)
    return passed("python", Need.RUN, platform.python_version())


def _list_unbuilt(plan: StartPlan, settings: StartSettings, config: Config) -> tuple[str, ...]:
    """Return the artifacts that a start builds, or that the user of a checkout must build."""
    if IS_PACKAGE:
        return plan.unbuilt
    built = find_artifacts()
    has_own = (plan.kernel or built.kernel) and (config.ramdisk or built.ramdisk)
    if plan.image or (settings.project and settings.project.root):
        return plan.unbuilt if has_own else (*OWN, *plan.unbuilt)
    return (*OWN, "root", *plan.unbuilt)


def _choose_image(name: str, built: Path | None, shipped: str, build: PendingBuild) -> Path | None:
    """Return the kernel or the ramdisk that a start would use by default, if it exists already."""
    return SHIPPED / shipped if SHIPPED.exists() and name in build.copied else built


def _try_images(plan: StartPlan, config: Config, build: PendingBuild) -> Iterator[Check]:
    built, own = find_artifacts(plan.driver), plan.driver.build
    kernel = plan.kernel or _choose_image(own.name, built.kernel, Path(own.file).name, build)
    ramdisk = config.ramdisk or _choose_image("ramdisk", built.ramdisk, "ramdisk.zst", build)
    if kernel and ramdisk:
        trial = Trial(kernel, ramdisk, plan.guarded, bool(plan.volumes), plan.choice.accelerator)
        yield from try_kernel(trial)
    else:
        problem = "not tried: this copy of ssi has not built its kernel and ramdisk yet"
        option = "" if plan.driver is DEFAULT else f" --driver {plan.driver.name}"
        remedy = f"run `ssi build all{option}`, and then `ssi doctor` again"
        yield failed("kernel", Need.RUN, problem, remedy, required=False)
    if "root" in build.made and not IS_PACKAGE:
        remedy = "run `ssi build all` before the first start"
        yield failed("root", Need.RUN, "not built yet", remedy, required=False)
    elif plan.image and not is_root_image(plan.image):
        problem = f"{plan.image} is not a readable root image"
        yield failed(
            "root", Need.RUN, problem, "choose another image, or build one with `ssi build root`"
        )


def _try_programs(
    plan: StartPlan, settings: StartSettings, config: Config, build: PendingBuild
) -> Iterator[Check]:
    yield from _try_images(plan, config, build)
    with temporary_cache():
        yield try_switch()
        yield try_uplink(required=bool(settings.options.publish) or plan.installs)
        yield check_mirror(probe_mirror, required=build.downloads or plan.installs)
    for driver in DRIVERS:
        yield from driver.examine_extras()
    yield _check_python()


def examine_host(*, shipped: bool = False) -> list[Check]:
    """Return the findings for a plain `ssi start` in the current directory.

    With `shipped` images, the packages for compiling and testing are left out.
    """
    checks, silent = [], Reporter(io.StringIO())
    try:
        config, settings = read_config(), complete(StartOptions())
        plan = plan_start(settings, config, silent)
    except SsiError as error:
        checks.append(failed("settings", Need.RUN, str(error), error.hint or "correct the setting"))
        config, settings = Config(), StartSettings(StartOptions(), NEW, None, None)
        plan = plan_start(settings, config, silent)
    build = describe_pending(_list_unbuilt(plan, settings, config))
    checks += examine_start(plan, build)
    if SHIPPED.exists():
        checks.append(check_library())
    # On such a host the trials would only fail in less clear ways.
    if any(one.state is Fulfillment.MISSING for one in checks):
        remedy = "meet the missing requirements first"
        checks.append(failed("kernel", Need.RUN, "not tried", remedy, required=False))
    else:
        done = {one.name for one in checks}
        tried = _try_programs(plan, settings, config, build)
        checks += [one for one in tried if one.name not in done]
    needed = list_needed_packages(build)
    packages = read_packages(shipped=shipped and not needed)
    return checks + [check_package(one, required=one in needed) for one in packages]
