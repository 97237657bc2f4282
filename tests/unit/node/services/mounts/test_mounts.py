# SPDX-License-Identifier: GPL-2.0-or-later
"""fstab, the command lines, and the decisions about mounts."""

from __future__ import annotations

import pytest

from ssi.common.errors import UsageError
from ssi.node.cluster.state.mounts import (
    MAX_MOUNTS,
    AddDisk,
    AssignDisks,
    FailoverDisk,
    Mount,
    PutMount,
    RemoveMount,
    TriedDisk,
)
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Coming
from ssi.node.services.mounts import kernel
from ssi.node.services.mounts.fstab import (
    EVERY_NODE,
    FstabLine,
    add_options,
    choose_nodes,
    is_nfs,
    parse_fstab,
)
from ssi.node.services.mounts.words import MOUNT, UMOUNT, parse_words
from support.operations import apply_all


def parse_line(text):
    (line,), () = parse_fstab(text)
    return line


def test_fstab_has_escapes_comments_and_openssis_options():
    text = "# a\n\nUUID=1 / ext3 chard,node=1:2 1 1\n"
    text += 'LABEL="x"\t/a\\040b/ ext4 chard,node=4:1-2,ro 0 2 # b'
    line = FstabLine(Mount("LABEL=x", "/a b", "ext4", "ro"), (4, 1, 2), checks=True)
    assert parse_fstab(text) == ([line], [])


@pytest.mark.parametrize(
    "text",
    [
        "a /b",
        "a b tmpfs",
        "a /b tmpfs node=0",
        "a /b tmpfs node=",
        "a /b tmpfs node=1,2",
        "a /b tmpfs ro, noexec",
        "a /b\\000 tmpfs",
        f"a /{'b' * 600} tmpfs",
    ],
)
def test_a_bad_line_is_named_and_the_others_count(text):
    (line,), (error,) = parse_fstab(f"a /c tmpfs\n{text}")
    assert line.mount.target == "/c"
    assert error.startswith("/etc/fstab, line 2: ")


@pytest.mark.parametrize(
    ("text", "nodes"),
    [
        ("tmpfs /a tmpfs", EVERY_NODE),
        ("tmpfs /a tmpfs node=3:1", (3, 1)),
        ("/run/a /a none bind", EVERY_NODE),
        ("//server/a /a cifs", EVERY_NODE),
        ("UUID=1 /a ext4 node=3:1", (3, 1)),
        ("/dev/sdb none swap node=*", EVERY_NODE),
        ("LABEL=own /a ext4 node=*", EVERY_NODE),
    ],
)
def test_the_nodes_of_a_line(text, nodes):
    assert choose_nodes(parse_line(text)) == nodes


@pytest.mark.parametrize(
    "text",
    [
        "/dev/sdb /a ext4",
        "LABEL=a /a auto",
        "/srv/image /a ext4 node=*",
        "UUID=1 /a xfs node=*",
        "/dev/sdb none swap sw",
        "/dev/sdb /a gfs2 lockproto=lock_nolock",
    ],
)
def test_no_disk_is_mounted_by_several_nodes(text):
    with pytest.raises(UsageError, match="node=N"):
        choose_nodes(parse_line(text))


def test_nfs_is_known_by_type_or_source():
    assert is_nfs(Mount("server:/a", "/a"))
    assert is_nfs(Mount("[::1]:/a", "/a", "nfs4"))
    assert not is_nfs(Mount("me@server:/a", "/a", "fuse.sshfs"))


def test_the_last_of_two_options_counts():
    assert add_options(Mount("a", "/b", "none", "bind,ro,rw"), "remount,ro").options == "bind,rw,ro"


def test_command_lines():
    words = parse_words(["/b", "-rB", "-o", "nodev", "--source=/a", "-tnone"], MOUNT)
    assert (words.operands, words.options) == (["/a", "/b"], "ro,bind,nodev")
    assert words.flags["types"] == "none"
    assert parse_words(["-L", "x", "/b"], MOUNT).operands == ["LABEL=x", "/b"]
    assert set(parse_words(["-lf", "/b"], UMOUNT).flags) == {"lazy", "force"}
    assert parse_words(["--make-private", "/b"], MOUNT).only_propagates
    for argv in ["-l"], ["-t", "nfs"], ["--help"], ["-f", "a", "/b"]:
        assert parse_words(argv, MOUNT).changes_nothing


@pytest.mark.parametrize(
    ("flags", "kinds"),
    [("-a", ["nfs", "ext4"]), ("-atnfs,xfs", ["nfs"]), ("-atnoxfs,nfs", ["ext4"])],
)
def test_the_types_of_mount_all(flags, kinds):
    assert list(filter(parse_words([flags], MOUNT).selects, ["nfs", "ext4", "swap"])) == kinds


MOUNTINFO = """\
1 9 98:0 / / rw shared:1 - gfs2 /dev/ubda rw
2 1 98:0 /cluster/node1/run /run rw shared:2 - gfs2 /dev/ubda rw
3 1 98:0 /a /b\\040c rw shared:1 - gfs2 /dev/ubda rw
4 1 98:0 /a /d rw shared:1 - gfs2 /dev/ubda rw
5 4 0:30 / /d rw - tmpfs none rw
"""


def test_a_path_is_shared_unless_a_mount_of_one_node_has_it():
    mounts = kernel.parse_mountinfo(MOUNTINFO)
    paths = "/", "/running", "/b c/x", "/run", "/run/x", "/d/x"
    assert [one for one in paths if kernel.is_shared(one, mounts, ["/b c", "/d"])] == list(
        paths[:3]
    )


def test_a_disk_passes_on_only_when_its_holder_is_dead():
    def change(state, *operations):
        return apply_all(*operations, state=state)

    def list_due(state):
        return [node for node in (1, 2, 3) if state.mounts.is_due(state.view, node)]

    disk = FailoverDisk(Mount("/dev/sdb", "/data"), (3, 2))
    state = apply_all(Coming(1, "a", 1.0), Coming(2, "a", 1.0), AddDisk(disk))
    assert list_due(state) == [2]
    elsewhere = FailoverDisk(Mount("/dev/sdb", "/other"), (3, 1))
    state = change(state, Coming(3, "a", 1.0), AddDisk(disk), AddDisk(elsewhere), AssignDisks())
    (held,) = state.mounts.disks
    assert (held.holder, held.mount.target) == (2, "/data")
    state = change(state, TriedDisk(held))
    assert list_due(state) == []
    state = change(state, Coming(2, "b", 2.0))
    assert list_due(state) == [3]
    assert list_due(change(state, AssignDisks(), TriedDisk(held))) == [3]
    assert list_due(change(state, RemoveMount("/data"))) == []


def test_the_first_mount_on_a_target_stays_and_the_table_is_bounded():
    first, changed = Mount("/a", "/b", "none", "bind"), Mount("/a", "/b", "none", "bind,ro")
    state = State().apply(PutMount(first)).apply(PutMount(Mount("/c", "/b")))
    assert state.mounts.table == (first,)
    assert state.apply(PutMount(changed)).mounts.table == (changed,)
    state = state.apply(RemoveMount("/b", ("--lazy",)))
    assert (state.mounts.table, state.mounts.unmounted) == ((), {"/b": ("--lazy",)})
    assert not state.apply(PutMount(first)).mounts.unmounted
    for number in range(2 * MAX_MOUNTS):
        state = state.apply(PutMount(Mount("a", f"/{number}"))).apply(RemoveMount(f"/x{number}"))
    assert len(state.mounts.table) == len(state.mounts.unmounted) == MAX_MOUNTS


@pytest.mark.parametrize(
    ("flag", "options"),
    [
        ("--make-rslave", "bind,rslave"),
        ("--read-write", "bind,rw"),
        ("--mkdir=700", "bind,X-mount.mkdir=700"),
        ("-i", "bind"),
    ],
)
def test_a_flag_reaches_all_nodes(flag, options):
    words = parse_words(["--bind", flag, "/a", "/b"], MOUNT)
    words.check_passable()
    assert (words.options, words.only_propagates) == (options, False)


@pytest.mark.parametrize("flag", ["--novel", "-i", "--target-prefix=/c", "--options-mode=ignore"])
def test_any_other_flag_is_refused(flag):
    with pytest.raises(UsageError):
        parse_words([flag, "server:/a", "/b"], MOUNT).check_passable()
