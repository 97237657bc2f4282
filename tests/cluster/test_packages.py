# SPDX-License-Identifier: GPL-2.0-or-later
"""The wheel, the Debian package and a git URL: from nothing to two nodes, outside the checkout."""

from __future__ import annotations

import pwd
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from ssi.host.paths import TOP
from support.clusters import Images, Ssi, make_home, started
from support.person import Person
from support.servers import serving

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("packages")
    subprocess.run(["make", "-C", TOP, "package", f"DIST={directory}"], check=True)
    return directory


class Stranger(Person):
    """A user who may run newuidmap, which the build of a root needs."""

    @property
    def prefix(self) -> list[str]:
        if self.uid is None:
            return []
        gid = pwd.getpwuid(self.uid).pw_gid
        return ["setpriv", f"--reuid={self.uid}", f"--regid={gid}", "--clear-groups", "--"]


def make_stranger(person: Person, name: str, top: str) -> Person:
    """Return a user whose home is closed to others, as on a fresh Debian."""
    stranger = Stranger(person.home / name, person.home / name / top, person.uid)
    stranger.home.mkdir(mode=0o700, exist_ok=True)
    return stranger


def install_by_pip(stranger: Person, source: str | Path) -> None:
    subprocess.run(["/usr/bin/python3", "-m", "venv", stranger.top], check=True)
    subprocess.run([stranger.top / "bin/pip", "-q", "install", source], check=True)


def hide_compilers(stranger: Person) -> None:
    for name in "cc", "gcc", "musl-gcc", "make":
        (stranger.top / "bin" / name).symlink_to("/bin/false")


def start_two(stranger: Person, images: Images) -> str:
    """Run a command across two nodes; return the words of `ssi start`."""
    if stranger.uid:
        subprocess.run(
            ["chown", "-hR", f"{pwd.getpwuid(stranger.uid).pw_name}:", stranger.home], check=True
        )
    assert list(stranger.top.rglob("static/xterm/xterm.js"))
    assert list(stranger.top.glob("share/man/man1/ssi-start.1*"))
    ssi = Ssi(stranger, images)
    assert "web" in ssi("--help")
    begun = ssi.try_("start", "2", "--token", "4000", timeout_s=1000)
    assert begun.status == 0, begun.err
    try:
        assert ssi("exec", "1", "--", "onnode", "2", "hostname") == "node2\n"
    finally:
        assert stranger.start(["ssi-stop"]).wait() == 0
    return begun.err


def test_packages_need_no_compiler_and_share_their_images(
    person: Person, images: Images, packages: Path
) -> None:
    by_pip = make_stranger(person, "stranger", "venv")
    install_by_pip(by_pip, next(packages.glob("*.whl")))
    hide_compilers(by_pip)
    assert "write the root image" in start_two(by_pip, images)
    shutil.rmtree(by_pip.top)
    by_apt = make_stranger(person, "stranger", "deb/usr")
    subprocess.run(["dpkg-deb", "-x", next(packages.glob("*.deb")), by_apt.top.parent], check=True)
    hide_compilers(by_apt)
    assert "building" not in start_two(by_apt, images)
    by_git = make_stranger(person, "stranger", "venv")
    install_by_pip(by_git, f"git+file://{TOP}")
    hide_compilers(by_git)
    assert "building" not in start_two(by_git, images)


@pytest.mark.usefixtures("packages")
def test_a_git_url_builds_what_the_cache_lacks(person: Person, images: Images) -> None:
    """pip installs the last commit. The cache has the checkout's kernel, and no root."""
    stranger = make_stranger(person, "cloner", "venv")
    make_home(stranger)
    for name in "root", "ramdisk":
        shutil.rmtree(stranger.home / "cache/ssi/images" / name)
    install_by_pip(stranger, f"git+file://{TOP}")
    said = start_two(stranger, images)
    assert "building ramdisk" in said
    assert "building kernel" not in said


@pytest.mark.usefixtures("packages")
def test_a_git_url_takes_all_images_of_the_checkout(person: Person, images: Images) -> None:
    stranger = make_stranger(person, "follower", "venv")
    make_home(stranger)
    install_by_pip(stranger, f"git+file://{TOP}")
    assert "building" not in start_two(stranger, images)


def test_supplied_images_spare_a_git_url_the_build(person, images, packages, monkeypatch):
    stranger = make_stranger(person, "supplied", "venv")
    install_by_pip(stranger, f"git+file://{TOP}")
    with serving(packages / "images") as url:
        monkeypatch.setattr(Stranger, "environment", {**stranger.environment, "SSI_IMAGES": url})
        said = start_two(stranger, images)
    assert re.findall(r"building (\w+)", said) == ["userland", "root"]


def test_the_images_come_with_their_sources(packages):
    subprocess.run(
        ["sha256sum", "--quiet", "-c", "SHA256SUMS"], cwd=packages / "images", check=True
    )
    names = "linux-source-*.deb", "ssi-*.tar.gz", "busybox_*.orig.*", "criu_*.dsc", "glibc_*.dsc"
    names += "apt_*.dsc", "libslirp_*.dsc"
    assert not [name for name in names if not any(packages.glob(f"images/sources/{name}"))]


def test_gdb_knows_the_kernels_types(packages, builder):  # noqa: ARG001 - has compiled the types
    with started(builder, 1):
        said = builder("gdb", "1", "--", "-batch", "-ex", "p init_task.comm")
    assert '= "swapper' in said
