# SPDX-License-Identifier: GPL-2.0-or-later
"""The build of the patched programs, with tiny source packages from a signed local mirror."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from ssi.common.errors import BuildError
from ssi.host.build import artifacts, mirrors, patched, plan
from ssi.host.build.options import BuildOptions
from ssi.host.build.plan import ensure, explain_stale
from support.company import make_archive, make_source_package
from support.reports import Notes

LINES = "upstream", "a", "b", "c", "d", "ours"
MAIN = "".join(f'puts("{line}");\n' for line in LINES)
FILES = {
    "main.c": f"#include <stdio.h>\nint main(void) {{\n{MAIN}return 0;\n}}\n",
    "Makefile": "program: main.o other.o\n\tgcc -o $@ $^\n",
    "other.c": "int other;\n",
}


def render_patch(old, new):
    """Return a patch that makes the program print `new` instead of `old`."""
    lines = FILES["main.c"].splitlines()
    at = lines.index(f'puts("{old}");')
    hunk = f' {lines[at - 1]}\n-{lines[at]}\n+puts("{new}");\n {lines[at + 1]}\n'
    return f"--- a/main.c\n+++ b/main.c\n@@ -{at},3 +{at},3 @@\n{hunk}"


class World:
    """Debian's mirror and our directory of programs."""

    def __init__(self, top):
        self.mirror, self.programs, self.notes = top / "debian", top / "programs", Notes()
        sources = [self._make_source(name, "1.0-1", "upstream", "Debian") for name in patched.NAMES]
        make_archive(self.mirror, {"library": {}}, sources)
        for name in patched.NAMES:
            (directory := self.programs / name / "patches").mkdir(parents=True)
            (directory / "series").write_text("ours.patch\n")
            (directory / "ours.patch").write_text(render_patch("ours", "patched"))
            directory.with_name("build").write_text(f"make && cp program {name}\n")
            directory.with_name("program.toml").write_text(
                f'version = "1.0"\nexecutable = "{name}"\npackages = []\n'
            )
        (self.programs / "environment.sh").touch()

    def _make_source(self, name, version, old, new):
        patches = {"debian.patch": render_patch(old, new)}
        return make_source_package(self.mirror / "pool", name, version, FILES, patches)

    def publish(self, version, old, new):
        """Put a version of dlm into the security suite."""
        source = self._make_source("dlm", version, old, new)
        make_archive(self.mirror, {}, [source], "trixie-security")

    def build(self, **options):
        self.notes = Notes()
        artifacts.build("all", BuildOptions(**options), self.notes)

    def list_built(self):
        """Return the names of the artifacts of the last build."""
        lines = (line for line in self.notes.lines if line.startswith("building "))
        return {line.removeprefix("building ").split(":")[0].split(" (")[0] for line in lines}

    def run(self):
        """Return the first and the last line of the output of dlm."""
        program = ensure(patched.patched_artifact("dlm"), self.notes)
        first, *_, last = subprocess.check_output([program], text=True).split()
        return first, last


@pytest.fixture
def world(tmp_path, monkeypatch):
    world = World(tmp_path)
    source = f"deb [signed-by={world.mirror}/key.asc] file:{world.mirror}"
    lines = f"{source} trixie main\n{source} trixie-security main\n"
    monkeypatch.setattr(mirrors, "read_sources", lambda: [*mirrors.parse_list(lines)])
    monkeypatch.setattr(patched, "PROGRAMS", world.programs)
    monkeypatch.setattr(patched, "C_LIBRARY", ("library",))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for name in "SSI_MIRROR", "SSI_IMAGES", "SSI_ARCHIVE":
        monkeypatch.setenv(name, "")
    return world


@pytest.fixture
def without_images(monkeypatch):
    """Replace the artifacts that take minutes by files that depend only on their inputs."""
    build = plan._build

    def build_programs(artifact, report):
        if artifact.file.startswith("programs/"):
            return build(artifact, report)
        (path := plan.make_work_dir("") / "image").write_text(repr(artifact.all_inputs()))
        return path

    monkeypatch.setattr(plan, "_build", build_programs)
    monkeypatch.setattr(artifacts, "download_packages", lambda *_: None)
    monkeypatch.setattr(artifacts, "require_build", lambda _: None)


@pytest.mark.usefixtures("without_images")
def test_a_security_update_comes_with_the_userlands_packages(world):
    world.build()
    assert world.run() == ("Debian", "patched")
    world.build(force=True)
    assert not {"patched dlm", "ramdisk"} & world.list_built()

    world.publish("1.0-1+deb13u1", "upstream", "fixed")
    world.build()
    assert not world.list_built()
    world.build(force=True)
    assert {"patched dlm", "ramdisk", "software"} <= world.list_built()
    assert world.run() == ("fixed", "patched")
    assert "dlm 1.0-1+deb13u1" in patched.list_versions(patched.sources_artifact().path)

    shutil.rmtree(world.mirror / "dists")
    shutil.rmtree(world.mirror / "pool")
    world.build(force=True)
    assert "using the cached packages" in world.notes
    assert world.run() == ("fixed", "patched")


@pytest.mark.parametrize(
    ("version", "changed", "words"),
    [
        ("1.0-2", "ours", r"ours\.patch does not apply to dlm 1\.0-2"),
        ("1.1-1", "upstream", r"Debian has dlm 1\.1-1, but SSI's patches are for 1\.0"),
    ],
)
def test_sources_that_do_not_fit_are_an_error_each_time(world, version, changed, words):
    world.run()
    world.publish(version, changed, "new")
    plan.expire(patched.sources_artifact())
    for _ in range(2):
        with pytest.raises(BuildError, match=words) as caught:
            world.run()
        assert "programs.md" in caught.value.hint
    assert "changed" in explain_stale(patched.patched_artifact("dlm"))


def test_a_changed_patch_recompiles_only_its_files(world, monkeypatch):
    monkeypatch.setenv("CFLAGS", "--the-users-own-flag")
    world.run()
    (world.programs / "dlm/patches/ours.patch").write_text(render_patch("ours", "again"))
    assert world.run() == ("Debian", "again")
    log = (patched.patched_artifact("dlm").work / "build.log").read_text()
    assert "main.c" in log
    assert "other.c" not in log


def test_a_patch_includes_our_header_and_a_failure_shows_the_compilers_message(world):
    patch = "--- a/other.c\n+++ b/other.c\n@@ -1 +1,2 @@\n+#include <linux/ours.h>\n int other;\n"
    (world.programs / "dlm/patches/ours.patch").write_text(patch)
    with pytest.raises(BuildError, match=r"(?s)the build of dlm failed.*ours\.h: No such file"):
        world.run()
    with (world.programs / "dlm/program.toml").open("a") as file:
        file.write('headers."linux/ours.h" = "native/libssi/ssi.h"\n')
    assert world.run() == ("Debian", "ours")
    assert "native/libssi/ssi.h" in patched.patched_artifact("dlm").inputs
