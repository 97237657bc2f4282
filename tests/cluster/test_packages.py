# SPDX-License-Identifier: GPL-2.0-or-later
"""The wheel, the Debian package and a git URL: from nothing to two nodes, outside the checkout."""

from __future__ import annotations

import os
import pwd
import re
import shutil
import subprocess
import zipfile
from pathlib import Path

import pytest

from ssi.host.paths import TOP
from support.clusters import Images, Ssi, make_home, started
from support.howto import Numbers
from support.person import Person
from support.servers import serving
from support.terminal import ASKS, TAKEN, Terminal

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]

STEP = re.compile(r"^(?:\$|node1#) (.*)\n((?:(?!\$|node1#).*\n)*)", re.MULTILINE)
"""A command of the README's session, and its output."""


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The files of `make package`, or those of `make release`, which sets the variable."""
    if given := os.environ.get("TEST_PACKAGES"):
        return Path(given).absolute()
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


def install_by_pip(stranger: Person, *sources: str | Path) -> None:
    if not (stranger.top / "bin/pip").exists():
        subprocess.run(["/usr/bin/python3", "-m", "venv", stranger.top], check=True)
    subprocess.run([stranger.top / "bin/pip", "-q", "install", *sources], check=True)


def hide_compilers(stranger: Person) -> None:
    for name in "cc", "gcc", "musl-gcc", "make":
        (stranger.top / "bin" / name).symlink_to("/bin/false")


def give_home(stranger: Person) -> None:
    if stranger.uid:
        subprocess.run(
            ["chown", "-hR", f"{pwd.getpwuid(stranger.uid).pw_name}:", stranger.home], check=True
        )


def start_two(stranger: Person, images: Images) -> str:
    """Run a command across two nodes; return the words of `ssi start`."""
    give_home(stranger)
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


def install_wheel(person, packages, _):
    stranger = make_stranger(person, "wheel", "venv")
    install_by_pip(stranger, *packages.glob("ssi-*.whl"), "pytest")
    hide_compilers(stranger)
    return stranger, [], lambda: install_by_pip(stranger, *packages.glob("ssi_dbg-*.whl"))


def install_deb(person, packages, _):
    """Unpack the package into the user's home, with a Python that looks there as in /usr."""
    stranger = make_stranger(person, "deb", "deb/usr")
    root = stranger.top.parent

    def unpack(name):
        subprocess.run(["dpkg-deb", "-x", *packages.glob(f"{name}_*.deb"), root], check=True)

    unpack("ssi")
    venv = "/usr/bin/python3", "-m", "venv", "--system-site-packages", stranger.top
    subprocess.run(venv, check=True)
    install_by_pip(stranger, "--ignore-installed", "pytest")
    [site] = stranger.top.glob("lib/python3.*/site-packages")
    path = (stranger.top / "lib/python3/dist-packages/ssi.pth").read_text()
    (site / "ssi.pth").write_text(f"{root}{path}")
    hide_compilers(stranger)
    return stranger, ["-p", "ssi.testing.plugin"], lambda: unpack("ssi-dbg")


def install_source(person, packages, monkeypatch):
    """`make package` makes no source archive, so pip may have to make one of the last commit."""
    stranger = make_stranger(person, "source", "venv")
    source = next(packages.glob("ssi-*[0-9].tar.gz"), f"git+file://{TOP}")
    install_by_pip(stranger, source, "pytest")
    images = shutil.copytree(
        packages / "images", stranger.home / "images", ignore=shutil.ignore_patterns("sources")
    )
    environment = {**stranger.environment, "SSI_IMAGES": str(images)}
    monkeypatch.setattr(Stranger, "environment", environment)
    return stranger, [], lambda: None


def type_session(stranger, session):
    """Type the commands of a console session, and compare what they print."""
    numbers = Numbers()
    terminal = Terminal(stranger, "env", "PS1=$ ", "HISTFILE=", "bash", "--norc", "--noprofile")
    for command, printed in STEP.findall(session):
        terminal.expect(ASKS)
        terminal.type(f"{numbers.put(command)}\r")
        terminal.expect(TAKEN)
        expected = [line for line in printed.splitlines() if line != "..."]
        if expected:
            terminal.expect(f"(?={ASKS})", timeout_s=1000)
            lines = re.sub(r"\x1b\[[0-9;?]*\w", "", terminal.before).splitlines()
            assert numbers.match_all(expected, lines, alone=False), (command, lines)
    terminal.type("exit\rexit\r")


@pytest.mark.parametrize("install", [install_wheel, install_deb, install_source])
def test_the_examples_of_the_readme_work(person, images, packages, monkeypatch, install):
    examples = dict(re.findall(r"```(\w+)\n(.*?)```", (TOP / "README.md").read_text(), re.S))
    stranger, options, add_symbols = install(person, packages, monkeypatch)
    (stranger.home / "test_it.py").write_text(examples["python"])
    give_home(stranger)
    ssi = Ssi(stranger, images)
    try:
        type_session(stranger, examples["console"])
        add_symbols()
        assert '= "swapper' in ssi("gdb", "1", "--", "-batch", "-ex", "p init_task.comm")
    finally:
        ssi.try_("stop")
    tests = stranger.start(["pytest", *options, "test_it.py"], stdout=subprocess.PIPE, text=True)
    said = tests.communicate()[0]
    assert "= 1 passed" in said, said
    shutil.rmtree(stranger.home)


def test_packages_need_no_compiler_and_share_their_images(
    person: Person, images: Images, packages: Path
) -> None:
    by_pip = make_stranger(person, "stranger", "venv")
    install_by_pip(by_pip, next(packages.glob("ssi-*.whl")))
    hide_compilers(by_pip)
    assert "write the root image" in start_two(by_pip, images)
    shutil.rmtree(by_pip.top)
    by_apt = make_stranger(person, "stranger", "deb/usr")
    subprocess.run(
        ["dpkg-deb", "-x", next(packages.glob("ssi_*.deb")), by_apt.top.parent], check=True
    )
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


def test_each_bundled_work_has_its_licence(packages):
    sources = {path.name.partition("_")[0] for path in packages.glob("images/sources/*.dsc")}
    with zipfile.ZipFile(*packages.glob("ssi-*.whl")) as wheel:
        names = [name for name in wheel.namelist() if "/share/doc/ssi/licences/" in name]
        notices = {Path(name).name.partition("_")[0] for name in names if wheel.read(name)}
    assert notices >= {*sources, "linux", "GPL-3", "Apache-2.0"}


def test_gdb_knows_the_kernels_types(packages, builder):  # noqa: ARG001 - has compiled the types
    with started(builder, 1):
        said = builder("gdb", "1", "--", "-batch", "-ex", "p init_task.comm")
    assert '= "swapper' in said
