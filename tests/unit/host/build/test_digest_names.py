# SPDX-License-Identifier: GPL-2.0-or-later
"""The names under which a build records its inputs."""

from ssi.host.build.digest import digest_files


def test_a_detour_in_a_path_does_not_make_an_artifact_stale(tmp_path):
    (tmp_path / "examples").mkdir()
    (tmp_path / "file").write_text("source")
    direct = digest_files([tmp_path / "file"], tmp_path)
    assert digest_files([tmp_path / "examples/../file"], tmp_path) == direct
