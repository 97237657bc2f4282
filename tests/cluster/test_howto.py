# SPDX-License-Identifier: GPL-2.0-or-later
"""The tutorial and the guides, typed as printed: at a person's shell, and at the consoles."""

from __future__ import annotations

import contextlib
import itertools
import re
import shutil
import subprocess
import urllib.request
from collections.abc import Callable, Iterable, Iterator

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import Cluster, Images, Ssi, make_home
from support.howto import GUIDES, HOST, PAGES, SOFTWARE, TUTORIAL, Numbers, Step, read_steps
from support.marks import slowly
from support.packages import install_packages
from support.person import Person
from support.prepared import share_prepared
from support.terminal import ASKS, DETACH, FIRST_PASSWORD, PASSWORD, ROWS, TAKEN, Terminal

COLUMNS = 400
"""No line of the page is broken by the window."""
CODES = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]|\x1b\][^\x07]*\x07")

ELSEWHERE = {
    "make setup": "`make test` begins with it",
    "sudo make install": "tests/install does it, in a directory of its own",
    "ssi build kernel --source ~/linux-7.3.8.tar.xz": "compiles another kernel for minutes",
    "ssi build root --include vim,strace": "makes another root for minutes",
    "ssi build root --suite forky": "so does this",
    "ssi build all --force": "builds all images again for minutes",
    "apt-get install cron nginx postgresql": "test_services.py and examples/database.py do that",
}
"""Commands that are not typed here, and why."""

LOOKS = (
    "busybox wget",
    "cat",
    "cluster",
    "migrate --check",
    "spawndaemon -L",
    "ssi exec",
    "ssi ls",
    "systemctl show",
    "where_pid",
)
"""Commands that change nothing: a reader types them again until they say what the page says."""
LOOK_S = 30

NOTICE = re.compile(r"\[\d+\][-+]? .*|node\d+ is up|Hello World")
"""What a shell says of its jobs at some time, progress, and what others say on its console."""

SETTING_UP = "What you need"
"""The section that is read in the checkout; the rest is typed at home."""

PANIC = "ssi exec 2 -- sh -c 'echo c >/proc/sysrq-trigger'"
STATUSES = {
    "bin/ssi doctor": ("0", "1"),
    PANIC: ("69",),
    "migrate 3 65790": ("1",),
    "migrate --check 65790": ("1",),
}
"""The commands whose status is not just 0: the machine may lack something, the node is dead, and
one process cannot move."""

WAITS = {
    "gate.py wait": "/dev/shm/sem.gate",
    "receive.py /root/files": "/root/files",
    "receive.py /root/pipes": "/root/pipes",
    "nc -lU": "/root/letters",
    ">/fifo": "/fifo",
}
"""In commands that wait for what is typed elsewhere, and what is there once they do."""


class Reader:
    """A person who has the page open, a shell on the host, and one at each node's console."""

    def __init__(self, ssi: Ssi) -> None:
        self.ssi = ssi
        self.cluster = Cluster(ssi, 10001, 3)
        self.numbers = Numbers()
        self.screens: dict[int, Terminal] = {}
        self.left_open: set[int] = set()
        """Nodes at whose console a shell waits without a person."""
        self.has_new_root = False
        """Whether root has the first password."""
        self._waiting: dict[int, tuple[Step, int]] = {}
        """What was typed at a screen and has not ended yet, and how much was shown before."""

    def screen(self, node: int) -> Terminal:
        """Return the screen with a shell of `node`; sit down at its console if need be."""
        if node in self.screens and self.screens[node].is_open():
            return self.screens[node]
        if node == HOST:
            words = ["env", "PS1=host$ ", "HISTFILE=", "bash", "--norc", "--noprofile", "-i"]
            self.screens[HOST] = Terminal(self.ssi.person, *words)
            self.screens[HOST].expect(ASKS)
            self._widen(self.screens[HOST])
            self._line(self.screens[HOST], f"cd {self.ssi.person.top}")
            return self.screens[HOST]
        words = ["ssi", "console", "-c", str(self.cluster.number), str(node)]
        self.screens[node] = terminal = Terminal(self.ssi.person, *words)
        terminal.expect("to detach")
        if node in self.left_open:
            # The console shows its past first, with all its prompts.
            self.left_open.remove(node)
            terminal.type("echo he''re\r")
            terminal.expect("here\r\n")
            terminal.expect(ASKS)
        elif self.has_new_root:
            terminal.log_in(FIRST_PASSWORD, change_to=PASSWORD)
            self.has_new_root = False
        else:
            terminal.log_in()
        self._widen(terminal)
        return terminal

    def _widen(self, screen: Terminal) -> None:
        """Widen a window, and wait for its shell: a late SIGWINCH would redraw a command."""
        screen.resize(ROWS, COLUMNS)
        wait_until(lambda: f"{ROWS} {COLUMNS}" in self._line(screen, "stty size"), "the new size")

    def _line(self, screen: Terminal, line: str) -> str:
        """Type a line; return the output up to the shell's next prompt."""
        begin = len(screen.shown)
        screen.type(f"{line}\r")
        screen.expect(TAKEN)
        screen.expect(ASKS)
        return read_output(screen.shown[begin:])

    def type(self, step: Step) -> None:
        """Type the command of `step`, and compare its output."""
        screen = self.screen(step.node)
        self.finish(step.node)
        if step.command == PANIC:
            self.leave_node(2)  # its last words could fill a window that nobody reads
        self._waiting[step.node] = step, len(screen.shown)
        command = self.numbers.put(step.command)
        # Several lines are pasted, so that the shell takes them as one.
        screen.type(f"\x1b[200~{command}\x1b[201~\r" if "\n" in command else f"{command}\r")
        screen.expect(TAKEN)
        if play := PLAYS.get(step.command):
            play(self, screen)
        elif made := next((WAITS[words] for words in WAITS if words in step.command), None):
            wait_until(lambda: self.has(made), f"{step.command!r} has made {made}")
        else:
            self.finish(step.node)

    def has(self, path: str) -> bool:
        """Return whether `path` exists on the cluster's root."""
        return self.cluster.try_run(1, "test", "-e", path).status == 0

    def finish(self, node: int) -> None:
        """Wait for the end of the last command typed on `node`."""
        if node not in self._waiting:
            return
        step, begin = self._waiting.pop(node)
        screen = self.screens[node]
        screen.expect(ASKS, timeout_s=180)
        wrong = self._judge(step, screen, read_output(screen.shown[begin:]))

        def look_again() -> bool:
            nonlocal wrong
            wrong = self._judge(step, screen, self._line(screen, self.numbers.put(step.command)))
            return not wrong

        if wrong and step.printed and step.command.startswith(LOOKS) and step.command != PANIC:
            with contextlib.suppress(TimeoutError):
                wait_until(look_again, wrong, timeout=LOOK_S)
        assert not wrong, f"{step.section}, line {step.line}: {step.command!r} {wrong}"

    def _judge(self, step: Step, screen: Terminal, printed: str) -> str:
        """Return what is wrong with the output or the status of the screen's last command."""
        [status] = re.findall(r"status=(\d+)", self._line(screen, "echo status=$?"))
        if not self._is_as_printed(step, printed):
            return f"printed {printed!r}, not {step.printed}"
        if step.command not in PLAYS and status not in STATUSES.get(step.command, ("0",)):
            return f"ended with status {status}: {printed!r}"
        return ""

    def finish_all(self) -> None:
        """Wait for the end of all commands."""
        for node in list(self._waiting):
            self.finish(node)

    def leave_node(self, node: int) -> None:
        """Close the console of a node that ends, and forget its command."""
        self._waiting.pop(node, None)
        if screen := self.screens.pop(node, None):
            screen.close()

    def _is_as_printed(self, step: Step, printed: str) -> bool:
        lines = [line for line in printed.split("\n") if line.strip()]
        wanted = step.printed
        if not any(map(NOTICE.fullmatch, wanted)):
            lines = [line for line in lines if not NOTICE.fullmatch(line)]
        return not wanted or self.numbers.match_all(wanted, lines, alone=step.command not in PLAYS)

    def close(self) -> None:
        """Close all windows."""
        for screen in self.screens.values():
            screen.close()

    def leave_nodes(self) -> None:
        """Close the consoles: their shells have ended with their nodes."""
        for node in {*self.screens, *self._waiting} - {HOST}:
            self.leave_node(node)
        self.left_open.clear()


def read_output(shown: str) -> str:
    """Extract a command's output from the text shown since the command was typed."""
    _, _, rest = shown.partition("\x1b[?2004l\r")
    return CODES.sub("", rest.rpartition("\x1b[?2004h")[0]).replace("\r", "")


def sit_down(reader: Reader, screen: Terminal) -> None:
    """Log in for the first time, and leave the console."""
    screen.log_in(FIRST_PASSWORD, change_to=PASSWORD)
    reader.left_open.add(1)
    screen.type(DETACH)


def write_on_node_2(_reader: Reader, screen: Terminal) -> None:
    """Write a line in vi, and leave it open."""
    screen.expect(r"newfile")
    screen.type("iwritten on node 2\x1b:w\r")
    screen.expect("written\r|1L, |1 line")


def lose_node_2(reader: Reader, _screen: Terminal) -> None:
    """Have the node die under a command, as the text says."""
    wait_until(lambda: "sleep 1000" in reader.ssi("ps", "10001"), "it runs")
    reader.cluster.crash(2)
    reader.finish(1)


def move_the_demo(_reader: Reader, screen: Terminal) -> None:
    """See two records, and have the next ones processed on node 2."""
    screen.expect("node 1: Alfa\r\nnode 1: Bravo\r\n")
    screen.type("2")
    screen.expect("node 2: ")


def end_the_demo(reader: Reader, screen: Terminal) -> None:
    """See the demo go on, and end the demo by its key."""
    screen.expect(r"node 1: \w+\r\n")
    screen.type("q")
    reader.finish(1)


def watch_logs(reader: Reader, screen: Terminal) -> None:
    """See a line, and press Ctrl-C."""
    screen.expect("node1")
    screen.type("\x03")
    reader.finish(HOST)


def watch_the_directory(_reader: Reader, screen: Terminal) -> None:
    """Wait until the directory is watched."""
    screen.expect("Watches established")


def hear_of_the_job(reader: Reader, _screen: Terminal) -> None:
    """See the line on node 1, and press Ctrl-C there."""
    reader.finish(2)
    reader.screens[1].expect("/srv/in/ CLOSE_WRITE,CLOSE 1")
    reader.screens[1].type("\x03")
    reader.finish(1)


def watch_syslogs(reader: Reader, screen: Terminal) -> None:
    """See node 2's log line, and press Ctrl-C."""
    screen.expect("hello")
    screen.type("\x03")
    reader.finish(1)


def forget_the_root(reader: Reader, _screen: Terminal) -> None:
    """The next cluster begins with a new root."""
    reader.finish(HOST)
    reader.leave_nodes()
    reader.has_new_root = True


def wait_for_the_boot(reader: Reader, _screen: Terminal) -> None:
    """All nodes come back."""
    wait_until(lambda: not reader.cluster.sees_all(1, 2, 3), "they have left")
    reader.leave_nodes()
    wait_until(lambda: reader.cluster.sees_all(1, 2, 3), "all are up again", timeout=120)


def look_around(_reader: Reader, screen: Terminal) -> None:
    """Type a command in the shell, and leave it."""
    screen.expect("# ")
    screen.type("uname -n\r")
    screen.expect("node2\r\n")
    # Before the next prompt the terminal itself would echo the word.
    screen.expect(ASKS)
    screen.type("exit\r")
    screen.expect(TAKEN)


PLAYS: dict[str, Callable[[Reader, Terminal], None]] = {
    "ssi console 1": sit_down,
    "ssi exec -it 2 bash": look_around,
    "onnode 2 vi /tmp/newfile": write_on_node_2,
    "onnode 2 sleep 1000": lose_node_2,
    "./dbdemo alphabet": move_the_demo,
    "restart /root/dbdemo.saved": end_the_demo,
    "ssi logs -f": watch_logs,
    "mkdir /srv/in; inotifywait -m -e close_write /srv/in": watch_the_directory,
    "echo job >/srv/in/1": hear_of_the_job,
    "tail -F /cluster/node*/var/log/cluster/syslog": watch_syslogs,
    "ssi clean --kept 10001": forget_the_root,
    "reboot": wait_for_the_boot,
}
"""What a reader does while a command runs."""


@contextlib.contextmanager
def reading(person: Person, images: Images, name: str) -> Iterator[Reader]:
    """A reader who has built all images, with a private kernel and ramdisk in ~/my.

    The reader's home is apart from that of the other tests: only the page's cluster runs there.
    """
    home = person.home / name
    ssi = Ssi(Person(home, person.top, person.uid), images)
    make_home(ssi.person)
    for directory in ("my", "project"):
        (home / directory).mkdir()
    shutil.copy(ssi.images.kernel, home / "my/linux")
    shutil.copy(ssi.images.ramdisk, home / "my/initrd.img")
    if ssi.person.uid:
        subprocess.run(["chown", "-R", str(ssi.person.uid), home], check=True)
    reader = Reader(ssi)
    try:
        yield reader
    finally:
        reader.close()
        for cluster in ssi.json("ls"):
            ssi("stop", str(cluster["id"]))
        ssi("clean", "--kept")


@pytest.fixture(scope="module")
def reader(person: Person, images: Images) -> Iterator[Reader]:
    with reading(person, images, "reader") as reader:
        reader.type(Step("", 0, HOST, "cd"))
        yield reader


def type_steps(reader: Reader, steps: Iterable[Step]) -> None:
    for _, section in itertools.groupby(steps, lambda step: step.section):
        for step in section:
            if step.command not in ELSEWHERE:
                reader.type(step)
        reader.finish_all()


@pytest.mark.short
def test_the_tutorial_works_as_printed(person: Person, images: Images) -> None:
    steps = [*read_steps(TUTORIAL)]
    with reading(person, images, "tutorial") as reader:
        type_steps(reader, (step for step in steps if step.section == SETTING_UP))
        reader.type(Step("", 0, HOST, "cd"))
        type_steps(reader, (step for step in steps if step.section != SETTING_UP))


@pytest.mark.slow
def test_software_runs_as_printed(person: Person, images: Images) -> None:
    with reading(person, images, "software") as reader:
        (reader.ssi.person.home / "project/Makefile").write_text("done:\n\ttouch done\n")
        reader.has_new_root = True
        reader.type(Step("", 0, HOST, "cd"))
        *steps, stop = read_steps(SOFTWARE)
        for step in steps:
            if step.command == "apt-get update":
                install_packages(reader.cluster)  # for this machine's proxy settings
            reader.type(step)
        with urllib.request.urlopen("http://127.0.0.1:8080", timeout=30) as page:
            assert b"nginx" in page.read()
        assert reader.has("/root/project/done")
        reader.type(stop)


@pytest.mark.short
@pytest.mark.parametrize("name", [*GUIDES[:-2], *slowly(*GUIDES[-2:])])
def test_a_guide_works_as_printed(reader: Reader, name: str) -> None:
    """The guides share a cluster, but none builds on another."""
    if not reader.cluster.control.exists():
        reader.has_new_root = True
        if name != "images":  # that page starts its own
            reader.ssi("start", "-r", str(share_prepared(reader.ssi.images.root.parent)))
    type_steps(reader, read_steps(TOP / f"docs/guide/{name}.md"))


@pytest.mark.short
def test_the_special_cases_are_on_the_pages() -> None:
    steps = [step for page in PAGES for step in read_steps(page)]
    assert {step.command for step in steps} >= {*ELSEWHERE, *PLAYS, *STATUSES}
    assert SETTING_UP in {step.section for step in steps}
