# SPDX-License-Identifier: GPL-2.0-or-later
"""The root: recipes, our own files in it, and the installer's words."""

from __future__ import annotations

import getpass
import posixpath
import re
import shutil
import tarfile
from pathlib import Path

import pytest

from ssi.common.errors import BuildError, UsageError
from ssi.host.build import compiled, installer, native, overlay, userland
from ssi.host.build import recipe as recipe_module
from ssi.host.build.artifacts import plan_userland
from ssi.host.build.base import tools_artifact
from ssi.host.build.installer import Installation, describe_boot, install
from ssi.host.build.oneoff import Reports
from ssi.host.build.options import BuildOptions
from ssi.host.build.ramdisk import MANIFEST, Manifest, check_kernel_version, list_libraries
from ssi.host.build.recipe import read_recipe
from ssi.host.build.root import software_artifact


def test_overlay_is_the_same_each_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        native, "FLAGS", (*native.FLAGS, "-O0")
    )  # optimising takes most of the time
    recipe = read_recipe(None)
    paths = [tmp_path / "1.tar", tmp_path / "2.tar"]
    tarfile.open(tmp_path / "tools", "w").close()
    for path in paths:
        overlay.write_overlay(recipe, tmp_path / "tools", {}, path)
    assert paths[0].read_bytes() == paths[1].read_bytes()
    with tarfile.open(paths[0]) as tar:
        members = {member.name: member for member in tar}
        hosts = tar.extractfile("./etc/hosts")
        assert hosts
        assert b"192.168.50.127 node127\n" in hosts.read()
    assert members["./usr/sbin/cluster_mkinitrd"].mode == 0o755
    assert members["./usr/lib/ssi/command"].mode == 0o755
    for link, goal in {
        "./usr/bin/cluster": "../lib/ssi/command",
        "./usr/lib/libssi.so": "libssi.so.1",
        "./usr/lib/python3/dist-packages/ssi": "../../ssi/src/ssi",
    }.items():
        assert members[link].linkname == goal
        assert posixpath.normpath(posixpath.join(posixpath.dirname(link), goal)) in {
            posixpath.normpath(name) for name in members
        }
    assert {member.uid for member in members.values()} == {0}
    assert getpass.getuser() == "root" or getpass.getuser() not in str(members)


def test_another_suite_needs_none_of_the_clusters_packages(tmp_path: Path) -> None:
    assert "corosync" in read_recipe(None).packages("trixie", ())
    assert "corosync" not in read_recipe(None).packages("bookworm", ())
    (tmp_path / "recipe.toml").write_text("cluster = ['x']\nleast = ['criu 4.1']\n")
    assert read_recipe(tmp_path).packages("any", ()) == ["x"]


def test_the_root_gets_what_its_ramdisk_builder_imports() -> None:
    names = {path.name for path in overlay.list_software()}
    assert {"ramdisk.py", "cpio.py", "paths.py", "manifest.toml"} <= names
    assert {"api.py", "frames.py"} <= names, "so does who imports ssi.api"
    assert not {"supervisor.py", "start.py"} & names, "the host's part has no place there"


def test_the_root_is_made_from_all_native_sources_of_its_own() -> None:
    listed = set(compiled.list_sources())
    included = re.compile(r'^#include "([^"]+)"', re.MULTILINE)
    for source in (path for path in listed if path.suffix in {".c", ".h"}):
        needed = {(source.parent / name).resolve() for name in included.findall(source.read_text())}
        assert needed <= {path.resolve() for path in listed}, source
    tools = tools_artifact(plan_userland(BuildOptions()))
    inputs = set(software_artifact(BuildOptions(), tools).inputs)
    assert {"bin/command.c", "lib/local.h", "libssi/ssi.h", "compiled.py", "native.py"} <= inputs


def test_recipe_errors(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="No such file"):
        read_recipe(tmp_path)
    (tmp_path / "recipe.toml").write_text("wrong = 1\n")
    with pytest.raises(UsageError, match="unknown key wrong"):
        read_recipe(tmp_path)
    (tmp_path / "recipe.toml").write_text("cluster = 'x'\n")
    with pytest.raises(UsageError, match="cluster is not a list"):
        read_recipe(tmp_path)
    (tmp_path / "recipe.toml").write_text("cluster = ['x']\n")
    (tmp_path / "bootstrap").touch()
    with pytest.raises(UsageError, match="not executable"):
        read_recipe(tmp_path)


@pytest.mark.parametrize("word", ["--help", "a b", "", "A", "../x"])
def test_names_that_could_be_options(word: str) -> None:
    with pytest.raises(UsageError):
        plan_userland(BuildOptions(suite=word))
    with pytest.raises(UsageError):
        plan_userland(BuildOptions(include=(word,)))


def test_variants_have_files_of_their_own() -> None:
    plain, more = (plan_userland(BuildOptions(include=i)) for i in ((), ("gcc",)))
    assert plain.path != more.path
    assert plan_userland(BuildOptions(include=("gcc", "gcc"))).path == more.path


def test_all_copies_of_ssi_share_the_image_of_its_own_recipe(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = plan_userland(BuildOptions())
    copy = tmp_path / "elsewhere/debian"
    shutil.copytree(recipe_module.DEFAULT, copy, symlinks=True)
    own = plan_userland(BuildOptions(recipe=copy))
    assert own.path != here.path, "a recipe that a person wrote has an image of its own"
    for module in (recipe_module, userland):
        monkeypatch.setattr(module, "DEFAULT", copy)
    there = plan_userland(BuildOptions())
    assert (there.path, there.all_inputs()) == (here.path, here.all_inputs())


def outcome_of(*texts: str) -> Reports:
    outcome = Reports(lambda _: None)
    for text in texts:
        outcome.take(text)
    return outcome


def test_only_the_installers_own_word_is_success() -> None:
    assert outcome_of("ssi-install: format", "ssi-install: installed").done
    assert not outcome_of("installed", "ssi-install: format").done
    assert outcome_of("ssi-install: failed: making it").trouble == "failed: making it"


def test_installer_reads_tars_only() -> None:
    here = Path(__file__)
    boot = describe_boot(Installation(here, here, here, here, here))
    assert [disk.is_read_only for disk in boot.disks] == [False, True, True]


def test_a_disk_that_is_in_use_gets_no_new_file_system() -> None:
    here = Path(__file__)
    boot = describe_boot(Installation(here, here, here, here))
    assert [disk.is_read_only for disk in boot.disks] == [False, True]
    assert not boot.extra


def test_manifest() -> None:
    assert "corosync" in Manifest.from_toml(MANIFEST.read_text()).patched
    with pytest.raises(UsageError, match="unknown key other"):
        Manifest.from_toml("other = 1\n" + MANIFEST.read_text())


def test_libraries_of_a_program_here() -> None:
    assert "libc.so.6" in {path.name for path in list_libraries([Path("/bin/tar")])}
    assert list_libraries([MANIFEST]) == []


def test_kernel_versions() -> None:
    assert check_kernel_version("7.2.13-ssi") == "7.2.13-ssi"
    for text in ("", "x", "7", "7.2\n", "7.2;rm", "-h"):
        with pytest.raises(UsageError):
            check_kernel_version(text)


@pytest.mark.parametrize(
    ("script", "trouble"),
    [
        ("echo no memory; exit 1", "exited without a message"),
        ("echo no memory; sleep 600 & exit 3", "exited without a message"),
    ],
)
def test_an_installer_that_dies(tmp_path: Path, script: str, trouble: str) -> None:
    kernel, disk, log = tmp_path / "kernel", tmp_path / "disk", tmp_path / "log"
    kernel.write_text(f"#!/bin/sh\n{script}\n")
    kernel.chmod(0o755)
    disk.touch()
    with pytest.raises(BuildError, match=trouble) as caught:
        install(Installation(kernel, disk, disk, disk, disk), log, lambda _: None)
    assert "no memory" in str(caught.value), "the end of the console's output"
    assert str(log) in (caught.value.hint or "")


def test_an_installer_that_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    kernel, disk = tmp_path / "kernel", tmp_path / "disk"
    kernel.write_text("#!/bin/sh\nsleep 600 & sleep 600\n")
    kernel.chmod(0o755)
    disk.touch()
    monkeypatch.setattr(installer, "DEADLINE_S", 0.2)
    with pytest.raises(BuildError, match="not ready within"):
        install(Installation(kernel, disk, disk, disk, disk), tmp_path / "log", lambda _: None)
