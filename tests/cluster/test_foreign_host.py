# SPDX-License-Identifier: GPL-2.0-or-later
"""The packages, and the wheel in a container that has Python and little else."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys

import pytest

from ssi.host.paths import TOP
from support.clusters import is_root
from support.roots import make_sample
from support.tree import find_tool

pytestmark = [
    pytest.mark.skipif(not is_root(), reason="only root can make the container"),
    pytest.mark.timeout(900),
    pytest.mark.usefixtures("packages"),
]

# With a read-only /proc, a user gets a namespace but no map of users, as on Ubuntu 24.04.
# The user has no account, and so no subordinate IDs.
ENTER = """
mount --bind "$0" "$0" && cd "$0"
mount -t proc -o ro proc proc
mount -t tmpfs -o size=64k,noexec shm dev/shm
[ -n "$2" ] || { pivot_root . mnt && umount -l /mnt; }
exec $2 setpriv --reuid=4242 --regid=4242 --clear-groups --no-new-privs \\
    env -iC /home HOME=/home PATH=/usr/local/bin:/usr/bin LANG=C.UTF-8 sh -ec "$1"
"""


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    directory = tmp_path_factory.mktemp("packages")
    python = "env", f"PYTHONPATH={TOP}/src", sys.executable, "-P"
    subprocess.run([*python, TOP / "tools/package.py", directory, "--no-symbols"], check=True)
    return directory


@pytest.fixture(scope="module")
def container(packages, tmp_path_factory):
    """Runs a script there; all its processes end with it."""
    tree = tmp_path_factory.mktemp("container")
    without = [
        f"--exclude={one}"
        for one in (
            "./usr/bin/apt*",
            "./usr/bin/dpkg*",
            "./etc/apt",
            "./usr/bin/perl*",
            "./usr/bin/tar",
        )
    ]
    subprocess.run(["tar", "-xf", make_sample("host"), "-C", tree, *without], check=True)
    library = tree / "usr/local/lib/python3.11/dist-packages"
    pip = (
        sys.executable,
        "-m",
        "pip",
        "-q",
        "install",
        "--only-binary=:all:",
        "--python-version=3.11",
    )
    subprocess.run([*pip, "-t", library, *packages.glob("*.whl")], check=True)
    (command := tree / "usr/local/bin/ssi").write_text('#!/bin/sh\nexec python3 -m ssi "$@"\n')
    command.chmod(0o755)
    shutil.copyfile(make_sample("layered"), tree / "home/image.tar")
    shutil.chown(tree / "home", 4242)

    def run(script, *, namespaces=True):
        argv = "unshare", "--mount", "--pid", "--kill-child", "sh", "-ec", ENTER, tree, script
        argv += ("" if namespaces else "chroot .",)  # as Docker, a chroot allows no user namespace
        done = subprocess.run(
            argv, input="", capture_output=True, text=True, timeout=600, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    yield run
    shutil.rmtree(tree)


def test_the_doctor_misses_no_need(container):
    assert container("unshare -U echo yes; unshare -Ur true || echo no") == "yes\nno\n"
    states = {row["name"]: row["state"] for row in json.loads(container("ssi doctor --json"))}
    assert {states[name] for name in ("mmdebstrap", "user namespaces", "tmux")} == {"optional"}
    assert not states.keys() & {"gcc", "chromium"}
    assert "apt-get install tmux, or dnf install tmux" in container("ssi doctor")


def test_a_start_without_a_root_says_how_to_make_one(container):
    assert "ssi build root --from FILE" in container("! ssi start 2>&1")


def test_a_project_names_an_image_and_has_a_volume(container):
    said = container("""
        mkdir project; cd project; echo 'echo prepared >/srv/note' >setup.sh
        printf '%s\\n' 'root = "../image.tar"' 'size = "1G"' 'nodes = 1' 'setup = "setup.sh"' \\
            'volumes = [".:/project"]' >ssi.toml
        ssi start >&2; ssi exec 1 -- cp /srv/note /project; ssi stop >&2; cat note
        ssi cp 1:/srv/note again; cat again
        ssi start --fresh 2>&1; ssi stop
        sed -i s/image.tar/gone.tar/ ssi.toml; ssi start 2>&1; ssi stop; ssi clean --kept
    """)
    assert said.startswith("prepared\nprepared\n")
    assert "--fresh" not in said, "a kept root outlives its archive"
    assert not [word for word in ("preparing", "install the root", "renewed") if word in said]


def test_an_imported_root_becomes_the_default_without_any_namespace(container):
    said = container(
        """
        cat image.tar | ssi build root --from /dev/stdin >&2; ssi start 2 2>&1
        ssi exec 1 -- portable true; ssi stop >&2
    """,
        namespaces=False,
    )
    assert said.endswith("\n2\n")
    assert "passt" in said, "it gets no user namespace"


def test_both_packages_have_the_docs_and_the_examples(packages):
    for lister, pattern in (
        ([sys.executable, "-m", "zipfile", "-l"], "*.whl"),
        (["dpkg-deb", "-c"], "*.deb"),
    ):
        listed = subprocess.check_output([*lister, *packages.glob(pattern)], text=True)
        for name in "README.md", "docs/tutorial.md", "examples/demo.py", "examples/etcd/ssi.toml":
            assert f"share/doc/ssi/{name}" in listed


def test_lintian_finds_nothing(packages):
    lintian = find_tool("lintian", "lintian")
    subprocess.run([lintian, "--fail-on=error,warning", *packages.glob("*.deb")], check=True)
