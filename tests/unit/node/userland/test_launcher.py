# SPDX-License-Identifier: GPL-2.0-or-later
"""The launcher: starting programs, keeping state, and surviving wrong input."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import fcntl
import os
import resource
import select
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from ssi.host.build import compiled, native
from ssi.node.base.caller import read_caller, read_memory
from ssi.node.process.calls.listener import CONTINUE, CallVerdict, HeldCall, Listener
from ssi.node.userland.launcher import LISTENER, MAX_PACKET, Launcher, Program
from support.clusters import is_root
from support.rights import skip_unless_permitted

ENVIRONMENT = {"PATH": "/usr/bin:/bin", "WORD": "two words"}
TIMEOUT_S = 20.0
END = b"\x04\0\0\0".ljust(68, b"\0")


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The launcher, compiled."""
    output = tmp_path_factory.mktemp("launcher") / "launcher"
    native.compile_program(compiled.LAUNCHER.sources, output, native.WARNINGS)
    return output


def can_connect(path: Path) -> bool:
    """Return whether a server listens on the socket; that the file exists is not enough."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        return connection.connect_ex(os.fspath(path)) == 0


@pytest.fixture
def path(program: Path, tmp_path: Path) -> Iterator[Path]:
    """The socket of a running launcher."""
    if not shutil.which("unshare"):
        pytest.skip("no unshare: apt-get install util-linux")
    path = tmp_path / "socket"
    # For a normal user, the launcher runs as root in a user namespace.
    own = [] if is_root() else ["--user", "--map-root-user", "--map-auto"]
    skip_unless_permitted("unshare", *own, "--mount")
    words = ["unshare", *own, "--mount", "--kill-child", "--", os.fspath(program)]
    process = subprocess.Popen([*words, "1", "/proc/self/ns/mnt", os.fspath(path)])
    deadline = time.monotonic() + TIMEOUT_S
    while not can_connect(path):
        assert process.poll() is None, "it has ended"
        assert time.monotonic() < deadline
        time.sleep(0.01)
    yield path
    process.kill()
    process.wait()


@contextlib.asynccontextmanager
async def connected(path: Path) -> AsyncIterator[Launcher]:
    """A daemon's side."""
    launcher = Launcher(1, path)
    running = asyncio.create_task(launcher.run())
    await launcher.wait_connected()
    try:
        yield launcher
    finally:
        running.cancel()
        launcher.close()


def play(path: Path, scene: Callable[[Launcher], Awaitable[None]]) -> None:
    """Run `scene` with a daemon's side."""

    async def run() -> None:
        async with asyncio.timeout(TIMEOUT_S), connected(path) as launcher:
            await scene(launcher)

    asyncio.run(run())


async def run_shell(launcher: Launcher, script: str, **wishes: object) -> tuple[str, int]:
    """Run a script; return its output and its wait status."""
    read_end, write_end = os.pipe()
    key = f"shell-{time.monotonic_ns()}"
    program = Program(["sh", "-c", script], ENVIRONMENT, **wishes)  # type: ignore[arg-type]
    try:
        await launcher.start(key, program, [read_end, write_end, write_end])
    finally:
        os.close(write_end)
    status = await launcher.wait(key)
    launcher.forget(key)
    said = os.read(read_end, 65536)  # all that a small script has left in the pipe
    os.close(read_end)
    return said.decode(), status


def test_what_is_started_is_as_it_was_wished(path: Path, tmp_path: Path) -> None:
    async def scene(launcher: Launcher) -> None:
        script = (
            'echo "$WORD"; umask; pwd; nice; ls /proc/self/fd | wc -l; ps -o sid= -p $$; echo $$'
        )
        said, status = await run_shell(
            launcher, script, umask=0o027, cwd=os.fspath(tmp_path), nice=3
        )
        *words, session, pid = said.split("\n")[:-1]
        # The fourth descriptor is the directory that ls reads.
        assert words == ["two words", "0027", os.fspath(tmp_path), "3", "4"]
        assert session.strip() == pid
        assert status == 0
        assert await run_shell(launcher, "exit 7") == ("", 7 << 8)
        assert (await run_shell(launcher, "kill -9 $$"))[1] == signal.SIGKILL

    play(path, scene)


def test_signals_are_as_fresh_processes_have_them(path: Path) -> None:
    async def scene(launcher: Launcher) -> None:
        said, _ = await run_shell(launcher, "exec cat /proc/self/status")
        lines = [line.split() for line in said.splitlines()]
        signals = {line[0]: line[1] for line in lines if line[0].startswith("Sig")}
        assert {signals[key] for key in ("SigBlk:", "SigIgn:", "SigCgt:")} == {"0" * 16}

    play(path, scene)


def test_what_cannot_be_started_says_why(path: Path) -> None:
    async def scene(launcher: Launcher) -> None:
        for program, number, what in (
            (Program(["/nonexistent"], {}), errno.ENOENT, "/nonexistent"),
            (Program(["/etc/passwd"], {}), errno.EACCES, "/etc/passwd"),
            (Program(["/bin/true"], {}, cwd="/nonexistent"), errno.ENOENT, "/nonexistent"),
        ):
            with pytest.raises(OSError, match=what) as caught:
                await launcher.start("bad", program, [0, 1, 2])
            assert caught.value.errno == number
            assert launcher.keys == set()

    play(path, scene)


def test_the_next_daemon_hears_of_everything(path: Path) -> None:
    async def first(launcher: Launcher) -> None:
        await launcher.start("ends", Program(["false"], ENVIRONMENT), [0, 1, 2])
        await launcher.wait("ends")
        await launcher.start("runs", Program(["sleep", "1000"], ENVIRONMENT), [0, 1, 2])

    async def second(launcher: Launcher) -> None:
        assert launcher.keys == {"ends", "runs"}
        assert await launcher.wait("ends") == 1 << 8
        pid = launcher.pid_of("runs")
        assert pid
        # The program is not started a second time.
        assert await launcher.start("runs", Program(["false"], ENVIRONMENT), [0, 1, 2]) == pid
        os.kill(pid, signal.SIGTERM)
        assert await launcher.wait("runs") == signal.SIGTERM
        launcher.forget("runs")
        launcher.forget("ends")

    async def third(launcher: Launcher) -> None:
        assert launcher.keys == set()

    for scene in (first, second, third):
        play(path, scene)


def test_nonsense_ends_the_connection_and_nothing_else(path: Path) -> None:
    for nonsense in (b"", b"x", b"\0" * 68, b"\xff" * 4096, b"\x01\0\0\0" + b"k" * 64):
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as daemon:
            daemon.connect(os.fspath(path))
            daemon.send(nonsense)

    async def scene(launcher: Launcher) -> None:
        assert await run_shell(launcher, "echo fine") == ("fine\n", 0)

    play(path, scene)


def test_the_filter_tells_local_from_foreign(path: Path) -> None:
    """There is no listener here: a held call would wait for ever, a local call returns."""
    last = (2 << 15) - 1

    async def scene(launcher: Launcher) -> None:
        script = f"kill -0 $$ && echo own; kill -0 {last} 2>/dev/null || echo none; kill -0 1"
        assert (await run_shell(launcher, script))[0].split()[:2] == ["own", "none"]

    play(path, scene)


class Taker:
    """Takes calls from the kernel, as the I/O proxy does."""

    def __init__(self) -> None:
        self.on_syscall: Callable[[bytes], None] = lambda _: None

    def give_listener(self, fd: int) -> None:
        def take() -> None:
            room = bytearray(80)
            fcntl.ioctl(fd, 0xC0502100, room)
            self.on_syscall(bytes(room))

        asyncio.get_running_loop().add_reader(fd, take)

    def end_syscall(self, number: int) -> None:
        assert number


def test_a_reused_thread_number_lends_nobodys_rights(path: Path) -> None:
    """The caller is killed while its call is judged, and another process gets its number."""
    seen: list[str] = []

    async def scene(launcher: Launcher) -> None:
        async def judge(call: HeldCall) -> CallVerdict:
            seen.append(str(read_caller(call.thread).pid == call.thread))
            os.kill(call.thread, signal.SIGKILL)
            await launcher.wait("caller")
            other = Program(["sleep", "1000"], ENVIRONMENT, pid=call.thread)
            assert await launcher.start("other", other, [0, 1, 2]) == call.thread
            for read in (read_caller, lambda thread: read_memory(thread, 0, 1)):
                try:
                    read(call.thread)
                except ProcessLookupError:
                    seen.append("gone")
            judged.set()
            return CONTINUE

        judged = asyncio.Event()
        listener = Listener(judge, Taker())  # type: ignore[arg-type]
        listening = asyncio.create_task(listener.run(launcher))
        words = ["sh", "-c", f"kill -0 {(2 << 15) + 5}"]
        await launcher.start("caller", Program(words, ENVIRONMENT), [0, 1, 2])
        await judged.wait()
        listening.cancel()
        listener.close()

    play(path, scene)
    assert seen == ["True", "gone", "gone"]


def test_what_it_keeps_is_handed_to_the_next_daemon(path: Path) -> None:
    async def keep(launcher: Launcher) -> None:
        os.close(launcher.kept.pop(LISTENER))
        for word in (b"old", b"new"):
            read_end, write_end = os.pipe()
            os.write(write_end, word)
            launcher.keep("pipe", read_end)
            os.close(read_end)
            os.close(write_end)

    async def find(launcher: Launcher) -> None:
        assert set(launcher.kept) == {LISTENER, "pipe"}
        assert os.read(launcher.kept["pipe"], 10) == b"new"
        assert not os.get_inheritable(launcher.kept["pipe"])

    play(path, keep)
    play(path, find)


def test_it_starts_programs_although_it_keeps_more_descriptors_than_its_limit(path: Path) -> None:
    async def scene(launcher: Launcher) -> None:
        os.close(launcher.kept.pop(LISTENER))
        for number in range(1100):
            launcher.keep(f"many.{number}", null.fileno())
        check = Program(["sh", "-c", "[ $(ulimit -n) = 1024 ]"], ENVIRONMENT)
        await launcher.start("one.1", check, [null.fileno()] * 3)
        assert await launcher.wait("one.1") == 0

    with Path(os.devnull).open("rb") as null:
        play(path, scene)


@pytest.mark.parametrize(("name", "keys"), [("true", {"one.1"}), ("/missing", set())])
def test_a_cancelled_start_is_known_until_its_answer(path: Path, name: str, keys: set[str]) -> None:
    async def scene(launcher: Launcher) -> None:
        starting = asyncio.create_task(launcher.start("one.1", Program([name], ENVIRONMENT), []))
        await asyncio.sleep(0)
        starting.cancel()
        assert launcher.is_starting("one.")
        assert not launcher.is_starting("two.")
        await launcher.wait_answered("one.")
        assert launcher.keys == keys

    play(path, scene)


def test_the_next_daemon_hears_of_a_start_before_its_exec(path: Path, tmp_path: Path) -> None:
    leased = Path(shutil.copy("/bin/true", tmp_path))

    async def first(launcher: Launcher) -> None:
        starting = asyncio.create_task(launcher.start("one.1", Program([str(leased)], {}), []))
        await asyncio.sleep(0)
        starting.cancel()

    async def second(launcher: Launcher) -> None:
        assert (launcher.is_starting("one."), launcher.keys) == (True, set())
        file.close()
        await launcher.wait_answered("one.")
        assert launcher.keys == {"one.1"}

    with leased.open("rb") as file:
        # An exec waits for the end of a lease. The default signal would end the holder.
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        play(path, first)
        play(path, second)


def test_stopping_and_going_on_is_told_and_remembered(path: Path) -> None:
    ends = os.pipe()

    async def stop(launcher: Launcher) -> None:
        said: asyncio.Queue[int] = asyncio.Queue()
        launcher.on_change = lambda _key, status: said.put_nowait(status)
        program = Program(["sh", "-c", "read x; exit 3"], ENVIRONMENT)
        os.kill(await launcher.start("it", program, [ends[0]]), signal.SIGSTOP)
        assert os.WSTOPSIG(await said.get()) == signal.SIGSTOP

    async def go_on(launcher: Launcher) -> None:
        said: asyncio.Queue[int] = asyncio.Queue()
        launcher.on_change = lambda _key, status: said.put_nowait(status)
        launcher.close()
        await launcher.wait_connected()
        assert os.WSTOPSIG(await said.get()) == signal.SIGSTOP
        os.kill(launcher.pid_of("it") or 0, signal.SIGCONT)
        assert os.WIFCONTINUED(await said.get())
        os.write(ends[1], b"\n")
        assert os.waitstatus_to_exitcode(await said.get()) == 3

    play(path, stop)
    play(path, go_on)
    for end in ends:
        os.close(end)


def test_a_stand_in_is_a_parent_in_a_session(path: Path, tmp_path: Path) -> None:
    async def scene(launcher: Launcher) -> None:
        place = tmp_path / "stand-in"
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(os.fspath(place))
            listener.listen()
            pid = await launcher.start("stand-in", Program([], {}), [listener.fileno()])
        parent_proxy = Launcher(1, place)
        await parent_proxy.connect()
        assert parent_proxy.pid == pid
        assert not parent_proxy.kept
        said, _ = await run_shell(
            parent_proxy, "echo $PPID; ps -o sid=,pgid= -p $$; echo $$", session=False, group=0
        )
        parent, session, group, own = said.split()
        assert (parent, session, group) == (str(pid), str(pid), own)
        said, _ = await run_shell(parent_proxy, "ps -o pgid= -p $$", session=False, group=pid)
        assert said.split() == [str(pid)]
        parent_proxy.end()
        assert await launcher.wait("stand-in") == 0

    play(path, scene)


def test_the_last_word_of_a_daemon_is_heard_though_it_has_not_listened(
    path: Path, tmp_path: Path
) -> None:
    async def scene(launcher: Launcher) -> None:
        place = tmp_path / "stand-in"
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(os.fspath(place))
            listener.listen()
            pid = await launcher.start("stand-in", Program([], {}), [listener.fileno()])
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as daemon:
            daemon.connect(os.fspath(place))
            select.select([daemon], [], [])  # the launcher has sent a packet, which stays unread
            os.kill(pid, signal.SIGSTOP)
            daemon.send(END)
        os.kill(pid, signal.SIGCONT)
        assert await launcher.wait("stand-in") == 0

    play(path, scene)


def test_the_new_process_is_as_its_wishes_say(path: Path) -> None:
    async def scene(launcher: Launcher) -> None:
        limits = [resource.getrlimit(number) for number in range(16)]
        limits[resource.RLIMIT_NOFILE] = (50, 60)
        said, _ = await run_shell(
            launcher,
            "ulimit -n; exec cat /proc/self/status",
            limits=limits,
            ignored=1 << 1,
            blocked=1 << 9,
            no_new_privileges=True,
        )
        first, *lines = said.splitlines()
        fields = {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}
        assert first == "50"
        assert int(fields["SigIgn"], 16) == 1 << 1
        assert int(fields["SigBlk"], 16) == 1 << 9
        assert fields["NoNewPrivs"] == "1"

    play(path, scene)


@pytest.mark.parametrize("length", [1, 2 * MAX_PACKET])
def test_descriptors_have_their_numbers_and_no_others_are_open(path: Path, length: int) -> None:
    async def scene(launcher: Launcher) -> None:
        read_end, write_end = os.pipe()
        environment = {**ENVIRONMENT, "LONG": "x" * length}
        program = Program(["sh", "-c", "ls /proc/self/fd >&7"], environment)
        await launcher.start("numbers", program, [write_end, write_end], [7, 12])
        os.close(write_end)
        assert os.waitstatus_to_exitcode(await launcher.wait("numbers")) == 0
        said = os.read(read_end, 1000).split()
        os.close(read_end)
        # ls has the pipe as its output, and reads the directory.
        assert said == [b"0", b"1", b"12", b"7"]

    play(path, scene)


@pytest.mark.skipif(not is_root(), reason="only root may choose capabilities")
@pytest.mark.parametrize(
    "options",
    [
        "--reuid=1000",
        "--bounding-set=-all",
        "--bounding-set=-net_raw --inh-caps=+kill",
        "--reuid=1000 --bounding-set=-all",
        "--reuid=1000 --inh-caps=+net_bind_service --ambient-caps=+net_bind_service",
        "--euid=1000",
        "--no-new-privs --bounding-set=-sys_admin",
    ],
)
def test_a_program_has_the_capabilities_that_an_exec_gives(path: Path, options: str) -> None:
    words = ["grep", "-E", "^(Uid|Cap|NoNew)", "/proc/self/status"]
    expected = subprocess.check_output(["setpriv", *options.split(), *words])
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["setpriv", *options.split(), "cat"], bufsize=0, **pipes) as model:
        model.stdin.write(b"x")
        assert model.stdout.read(1) == b"x"
        caller = read_caller(model.pid)

    async def scene(launcher: Launcher) -> None:
        program = Program(words, ENVIRONMENT).with_credentials(caller)
        with path.with_name("output").open("w+b") as output:
            await launcher.start("grep", program, [output.fileno()] * 3)
            assert await launcher.wait("grep") == 0
        assert path.with_name("output").read_bytes() == expected

    play(path, scene)


@pytest.mark.skipif(not is_root(), reason="only root may choose a PID")
def test_the_pid_of_a_process_that_has_ended_is_free_soon(path: Path) -> None:
    with subprocess.Popen(["true"]) as ended:
        os.waitid(os.P_PID, ended.pid, os.WEXITED | os.WNOWAIT)

        async def scene(launcher: Launcher) -> None:
            asyncio.get_running_loop().call_later(0.2, ended.wait)
            program = Program(["true"], ENVIRONMENT, pid=ended.pid)
            assert await launcher.start("next", program, []) == ended.pid
            assert await launcher.wait("next") == 0

        play(path, scene)


@pytest.mark.skipif(not is_root(), reason="only root may choose a PID")
def test_the_number_of_a_session_whose_leader_has_ended_is_not_waited_for(path: Path) -> None:
    words = ["sh", "-c", "sleep 1000 >/dev/null & echo $!"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, start_new_session=True) as leader:
        member = int(leader.communicate()[0])

    async def scene(launcher: Launcher) -> None:
        with pytest.raises(FileExistsError):
            await launcher.start("next", Program(["true"], ENVIRONMENT, pid=leader.pid), [])

    try:
        play(path, scene)
    finally:
        os.kill(member, signal.SIGKILL)
