# SPDX-License-Identifier: GPL-2.0-or-later
"""A normal user's long job on node 2, which a test watches from node 1."""

from __future__ import annotations

import json
import shlex

from ssi.testing import wait_until
from support.jobs import Desk

# Each line has the secret of its start, and a part that no repetition has again.
COUNT = """
secret=$(od -An -N4 -tx4 /dev/urandom) n=0
until [ -e go ]; do
    n=$((n + 1)); echo $n $secret $(date +%N); echo $n >>own; sleep 0.5
done | cat
exit 7
"""


class LongJob(Desk):
    def __init__(self, cluster, script, options="", before="true", *, every="2s", feed=""):
        """`feed` stands before the command, as a pipe or a redirection."""
        super().__init__(cluster, 2)
        command = f"longjob --every {every} {options} job sh -c {shlex.quote(script)}"
        if feed:  # a pipeline lasts as long as its writer
            self.detach(2, f"{before}; {feed} {command}")
            self.wait_for_file("job/log")
        else:
            self.run(2, f"{before}; {command}")

    def look(self):
        return json.loads(self.run(1, "longjob --status --json job"))

    def read_log(self):
        return self.try_run(1, "cat job/log").out

    def wait_saved(self):
        def read():
            return self.try_run(1, "stat -c %y job/checkpoint").out

        before = read()
        wait_until(lambda: read() not in {"", before}, "a new checkpoint is there")

    def wait_logged(self, text):
        wait_until(lambda: text in self.read_log(), f"the log says {text}")

    def wait_for_file(self, name):
        wait_until(lambda: self.try_run(1, f"test -e {name}").status == 0, f"{name} exists")

    def save_now(self):
        """Take a checkpoint when the job is ready, and let the job go on on node 2."""
        self.wait_for_file("ready")
        self.run(2, "longjob --stop job && longjob --resume job")

    def finish(self):
        """Return the output of a job that ends with status 0."""
        result = self.try_run(1, "touch go; longjob --wait job")
        output = self.run(1, "cat job/output")
        assert result.status == 0, output + self.read_log()
        return output


class CountingJob(LongJob):
    def finish_counting(self):
        assert self.try_run(1, "touch go; longjob --wait job").status == 7
        lines = self.run(1, "cat job/output").splitlines()
        numbers, secrets, _ = zip(*map(str.split, lines), strict=True)
        assert list(map(int, numbers)) == list(range(1, len(lines) + 1))
        assert len(set(secrets)) == 1
        assert self.run(1, "cat own").split() == list(numbers)
        return lines
