# SPDX-License-Identifier: GPL-2.0-or-later
"""A long job resumes on the files of its checkpoint, or not at all.

The expected results are those of the same script on a node that does not crash.
"""

from __future__ import annotations

import shlex

import pytest

from ssi.testing import wait_until
from support.clusters import started
from support.jobs import AWAIT, Desk
from support.longjobs import LongJob
from support.packages import install_packages

AHEAD = "touch ready; until [ -e ahead ]; do sleep 0.3; done"
DONE = "touch done; until [ -e go ]; do sleep 0.3; done"

# Each change has another result if it is repeated. No file but `open` is open at the checkpoint.
CHANGES = f"""
set -e; mkdir w; cd w; shm=$(mktemp -p /dev/shm); echo shm >$shm
for name in removed renamed replaced truncated overwritten appended open linked; do
    seq 1000 >$name
done
seq 500000 >large; mkdir tree moved; echo leaf >tree/leaf; echo inner >moved/inner; ln -s large link
exec 3<open; cd ..; {AHEAD}; cd w
cat removed link tree/leaf $shm | cksum; rm -r removed link tree $shm; mkdir new
mv renamed new; mv moved new; echo more >>new/moved/inner
sed -i s/1/11/ replaced; wc -c <truncated; : >truncated; echo line >>appended
for name in overwritten large; do
    cksum $name
    printf change | dd of=$name bs=1 seek=$(($(wc -c <$name) / 2)) conv=notrunc status=none
done
rm open; stat -c %a linked; chmod 600 linked; ln linked second; echo line >>second
cd ..; {DONE}; cd w; cksum <&3; find . -type f | sort | xargs cksum
"""
# As a compiler does, each step writes a temporary file, and reads it later.
MAKEFILE = f"""
all: 1.out 2.out 3.out 4.out; @{DONE}; cat $^
%.out: ; @t=$$(mktemp) && seq $* >$$t && {{ {AHEAD}; }} && sort -r $$t >$@ && rm $$t
"""
MAKE = f"echo {shlex.quote(MAKEFILE)} >Makefile; make -j2"

SQLITE = """
import os, sqlite3, time
db = sqlite3.connect("db")
db.executescript("pragma journal_mode = wal; create table t(n primary key, data)")
count = 0
while not os.path.exists("go"):
    count += 1
    with db:
        db.execute("insert into t values (?, zeroblob(40000))", [count])
    if count % 5 == 0:
        db.execute("pragma wal_checkpoint(restart)")
    time.sleep(0.1)
print(db.execute("select count(*) = ? from t", [count]).fetchall())
print(db.execute("pragma integrity_check").fetchall())
print(os.system("python3 -c 'import sqlite3; sqlite3.connect(\\"db\\", 0).execute("
                "\\"pragma journal_mode = delete\\")' 2>&1 | tail -1"))
"""
POOL = """
import multiprocessing, os, sys, time
def square(number):
    time.sleep(0.1)
    return number * number
if __name__ == "__main__":
    with multiprocessing.get_context(sys.argv[1]).Pool(2) as pool:
        while not os.path.exists("go"):
            assert pool.map(square, range(4), 1) == [0, 1, 4, 9]
        print(sum(pool.map(square, range(10), 1)))
"""
JAVA = """
class Job {
    static Object garbage;
    public static void main(String[] words) throws Exception {
        while (!new java.io.File("go").exists()) {
            garbage = new byte[1 << 20];
            Thread.sleep(100);
        }
        System.out.println("finished");
    }
}
"""


def write(name, text):
    return f"printf %s {shlex.quote(text)} >{name}"


@pytest.fixture(scope="module")
def own(ssi):
    with started(ssi, 2, "-m", "500") as cluster:
        cluster.run(1, "useradd", "-u", "4242", "worker")
        yield cluster


@pytest.fixture
def cluster(own):
    own.reset(1, 2)
    return own


def run_undisturbed(cluster, script, before="true"):
    return Desk(cluster, 1).run(1, f"{before}; touch ahead go; sh -c {shlex.quote(script)} 2>&1")


def run_ahead(job):
    """Let a job change its files after a checkpoint, and put the changes on the disk."""
    job.save_now()
    job.run(1, "touch ahead")
    job.wait_for_file("done")
    job.run(2, "sync")


def finish_resumed(job):
    output = job.finish()
    assert (log := job.read_log()).count("beginning") == 1, log
    return output


def test_files_that_the_job_has_changed_since_its_checkpoint_are_restored(cluster):
    install_packages(cluster, "make")
    jobs = {script: LongJob(cluster, script, every="1h") for script in (CHANGES, MAKE)}
    for job in jobs.values():
        run_ahead(job)
    cluster.crash(2)
    for script, job in jobs.items():
        assert finish_resumed(job) == run_undisturbed(cluster, script)
        assert "changes" not in job.run(1, "ls job")


def test_a_job_without_a_checkpoint_begins_again_on_its_first_files(cluster):
    script = f"set -e; mv input taken; echo line >>taken; {DONE}; cat taken"
    job = LongJob(cluster, script, before="echo old >input", every="1h")
    job.wait_for_file("done")
    job.run(2, "sync")
    cluster.crash(2)
    assert job.finish() == "old\nline\n"


def test_the_changes_of_other_processes_are_never_undone(cluster):
    script = f"{AHEAD}; echo job {{}} common; {DONE}"
    appends, overwrites, elsewhere = jobs = [
        LongJob(cluster, one, before="echo old >common", every="1h")
        for one in (
            script.format(">>"),
            script.format("1<>"),
            f"{AHEAD}; [ -e go ] || onnode 1 rm common; {DONE}",
        )
    ]
    for job in jobs:
        run_ahead(job)
    for job in appends, overwrites:
        job.run(1, "echo other >>common; sync")
        wait_until(lambda job=job: "foreign" in job.run(1, "ls -R job"), "the keeper knows")
    elsewhere.wait_logged("(with onnode, for example)")
    cluster.crash(2)
    for job in jobs:
        job.finish()
    assert appends.run(1, "cat common") == "old\njob\nother\njob\n"
    assert "common may contain some lines twice" in appends.read_log()
    assert overwrites.run(1, "cat common") == "job\nother\n"
    assert "both the job and another process have changed" in overwrites.read_log()
    for job in overwrites, elsewhere:
        assert "from the beginning, without restoring the job's files" in job.read_log()


# Its page is dirty before the job's write, and it never closes the file.
MAPS = """
import mmap, os, time
memory = mmap.mmap(os.open("common", os.O_RDWR), 0)
memory[4:5] = b"m"
open("mapped", "w").close()
while not os.path.exists("done"):
    time.sleep(0.1)
memory[4:9] = b"other"
memory.flush()
open("written", "w").close()
while not os.path.exists("go"):
    time.sleep(0.3)
"""


def test_a_write_through_a_mapping_or_another_link_is_never_undone(cluster):
    script = f"{AHEAD}; [ -e go ] || echo job 1<>common; {DONE}"
    before = "echo old ..... >common"
    near, far = (LongJob(cluster, script, before=before, every="1h") for _ in range(2))
    linked = LongJob(cluster, script, before=f"{before}; mkdir d; ln common d", every="1h")
    jobs = near, far, linked
    for job in jobs:
        job.save_now()
    for node, job in (2, near), (1, far):
        job.detach(node, f"python3 -c {shlex.quote(MAPS)}")
        job.wait_for_file("mapped")
    for job in jobs:
        job.run(1, "touch ahead")
    linked.wait_for_file("done")
    linked.run(1, "printf other | dd of=d/common bs=1 seek=4 conv=notrunc; touch written")
    for job in jobs:
        job.wait_for_file("written")
    cluster.run(2, "sync")
    cluster.crash(2)
    for job in jobs:
        job.finish()
        assert job.run(1, "cat common") == "job\nother\n"


def test_a_checkpoint_follows_another_process_s_change_and_another_node_s_death(cluster):
    job = LongJob(cluster, f"touch ready; echo job >common; {DONE}", every="1h")
    job.wait_for_file("done")
    job.run(1, "echo other >common")
    job.wait_for_file("job/checkpoint")
    before = job.run(2, "stat -c %y job/checkpoint")
    cluster.run(2, "sync")
    cluster.crash(1)
    wait_until(lambda: job.try_run(2, "stat -c %y job/checkpoint").out not in {"", before}, "saved")
    # The events that the node has lost might have voided the former checkpoint.
    wait_until(lambda: "previous" not in job.run(2, "ls job"), "the former checkpoint is gone")
    job.run(2, "touch go; longjob --wait job")


def test_a_job_changes_nothing_after_its_keeper_was_killed(cluster):
    script = f"trap 'rm needed; exit 1' TERM; echo kept >needed; {AWAIT}; cat needed"
    job = LongJob(cluster, script, every="1h")
    job.save_now()
    wait_until(lambda: job.try_run(2, "pgrep -x sleep").status == 0, "the job runs")
    job.run(2, f"pkill -KILL -f 'longjob[.]runner {job.directory}/'")
    job.run(2, "longjob --stop job; longjob --resume job")
    assert finish_resumed(job) == "kept\n"


def test_a_removed_file_that_is_still_open_hinders_no_checkpoint(cluster):
    script = f"seq 3 >file; exec <file; {AHEAD}; rm file; {DONE}; cat"
    job = LongJob(cluster, script, every="1h")
    run_ahead(job)
    job.save_now()
    assert finish_resumed(job) == "1\n2\n3\n"


def crash_after_checkpoints(cluster, programs):
    jobs = {one: LongJob(cluster, one[0], before=one[1], every="8s") for one in programs}
    for job in [*jobs.values()] * 2:
        job.wait_saved()
    cluster.run(2, "sync")
    cluster.crash(2)
    for job in jobs.values():
        job.wait_logged("resuming")
        job.wait_saved()
    for program, job in jobs.items():
        assert finish_resumed(job) == run_undisturbed(cluster, *program)


def test_pools_and_sqlite_survive_a_crash(cluster):
    pools = [(f"python3 pool.py {how}", write("pool.py", POOL)) for how in ("fork", "spawn")]
    crash_after_checkpoints(cluster, [*pools, ("python3 rows.py", write("rows.py", SQLITE))])


@pytest.mark.slow
def test_java_survives_a_crash(cluster):
    install_packages(cluster, "default-jdk-headless")
    crash_after_checkpoints(cluster, [("java Job", f"{write('Job.java', JAVA)}; javac Job.java")])


def test_files_in_dev_shm_survive_a_restart_of_the_cluster(cluster):
    closed = "d=$(mktemp -dp /dev/shm); echo closed >$d/file"
    script = f"{closed}; python3 pool.py spawn; cat $d/file; rm -r $d"
    job = LongJob(cluster, script, before=write("pool.py", POOL), every="1h")
    wait_until(lambda: job.try_run(2, "pgrep -f spawn_mai[n]").status == 0, "the pool runs")
    cluster.ssi("stop", str(cluster.number))
    cluster.ssi("start", "--again", "-c", str(cluster.number))
    assert finish_resumed(job) == "285\nclosed\n"
