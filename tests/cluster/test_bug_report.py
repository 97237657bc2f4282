# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi bug-report` for a real cluster, whose user has left secrets in several places."""

from __future__ import annotations

import tarfile

from support.clusters import started
from support.terminal import FIRST_PASSWORD, PASSWORD, Terminal

SECRET = "hunter2"


def test_the_archive_has_versions_checks_and_logs_but_no_secrets(ssi):
    with started(ssi, 1) as cluster:
        number = str(cluster.number)
        console = Terminal(ssi.person, "ssi", "console", "-c", number, "1")
        console.log_in(FIRST_PASSWORD, change_to=PASSWORD)
        console.run(f"echo {SECRET}")
        console.leave()
        cluster.run(1, "sh", "-c", f"echo root:{SECRET} | chpasswd; logger {SECRET}")
        key = (cluster.directory / "key").read_bytes()
        path = ssi.person.home / ssi("bug-report", "-c", number).strip()

    assert path.stat().st_mode & 0o777 == 0o600
    with tarfile.open(path) as archive:
        files = {one.name.partition("/")[2]: archive.extractfile(one).read() for one in archive}
    assert files["versions.txt"].decode().startswith(ssi("--version"))
    assert b"Needed to run clusters" in files["doctor.txt"]
    assert b"phase ready" in files[f"{number}/node1.log"]
    assert b"login:" in files[f"{number}/node1.console"]
    assert {f"{number}/cluster.json", f"{number}/supervisor.log"} <= files.keys()
    secrets = SECRET.encode(), PASSWORD.encode(), key, key.hex().encode()
    assert not [name for name, data in files.items() for secret in secrets if secret in data]

    before = path.read_bytes()
    refused = ssi.try_("bug-report", path.name)
    assert (refused.status, path.read_bytes()) == (1, before)
    assert "File exists" in refused.err
    path.unlink()
