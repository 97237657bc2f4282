# SPDX-License-Identifier: GPL-2.0-or-later
"""travels.py CASE [NODE...]: prints what a process sees that moves to the next node at each step.

Without nodes, the process stays: that output is the right one.
"""

import contextlib
import ctypes
import fcntl
import itertools
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile

NODES = itertools.cycle(sys.argv[2:])
CHANGES = os.WSTOPPED | os.WCONTINUED


def move():
    if node := next(NODES, None):
        subprocess.run(["migrate", node, str(os.getpid())], check=True)


def collect(child, flags=0):
    found = os.waitid(os.P_PID, child.pid, CHANGES | flags)
    print(found and found.si_status)


def collected_stops():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        for number in [signal.SIGSTOP, signal.SIGCONT] * 3:
            child.send_signal(number)
            collect(child)
            move()
            collect(child, os.WNOHANG)


def pending_stops():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        for number in [signal.SIGSTOP, signal.SIGCONT] * 3:
            child.send_signal(number)
            collect(child, os.WNOWAIT)
            move()
            collect(child)


def quick_stops():
    child = subprocess.Popen(["sh", "-c", "while kill -STOP $$; do :; done"])
    for count in range(30):
        print(os.waitpid(child.pid, os.WUNTRACED)[1])
        if count % 10 == 0:
            move()
        child.send_signal(signal.SIGCONT)
    child.kill()


def count_expiries(arm, is_armed):
    """Have timers expire at all moments of moves; print whether one was lost or came twice."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
    script = 'for node; do migrate "$node" $PPID || exit; sleep 0.2; done'
    with subprocess.Popen(["sh", "-c", script, "sh", *sys.argv[2:] * 4]) as mover:
        while mover.poll() is None:
            arm(random.uniform(0.001, 0.6))
            if not signal.sigtimedwait([signal.SIGALRM], 20) or is_armed():
                print("twice" if is_armed() else "lost")
    print(mover.returncode)


def alarms():
    count_expiries(lambda time: signal.setitimer(0, time), lambda: signal.getitimer(0)[0])


def profiling_timer():
    """CRIU and the ghost use CPU time in the process, so the timer can expire in both copies."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPROF])
    script = 'for node; do read -r _; migrate "$node" $PPID || exit; echo; done'
    nodes = sys.argv[2:] * 8
    with subprocess.Popen(["sh", "-c", script, "sh", *nodes], 0, stdin=-1, stdout=-1) as mover:
        for _ in nodes:
            signal.setitimer(signal.ITIMER_PROF, random.uniform(0.001, 0.04))
            mover.stdin.write(b"\n")
            mover.stdout.readline()
            if signal.sigtimedwait([signal.SIGPROF], 0.2):
                if signal.getitimer(signal.ITIMER_PROF)[0]:
                    print("twice")
                continue
            while signal.getitimer(signal.ITIMER_PROF)[0]:
                pass
            if not signal.sigtimedwait([signal.SIGPROF], 1):
                print("lost")
    print(mover.returncode)


def posix_timers():
    libc, timer, times = ctypes.CDLL(None), ctypes.c_void_p(), (ctypes.c_long * 4)()
    libc.timer_create(1, None, ctypes.byref(timer))
    count_expiries(
        lambda time: libc.timer_settime(timer, 0, type(times)(0, 0, 0, int(time * 1e9)), None),
        lambda: libc.timer_gettime(timer, times) or any(times),
    )


def is_locked(name):
    return subprocess.run(["flock", "-n", name, "true"], check=False).returncode


def shared_flock():
    """The child has the same open file, and releases each lock."""
    words = "sh", "-c", "while read line; do flock -u 2; echo; done"
    with (
        tempfile.NamedTemporaryFile() as file,
        subprocess.Popen(words, bufsize=0, stdin=-1, stdout=-1, stderr=file) as child,
    ):
        for _ in range(4):
            move()
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            print(is_locked(file.name))
            child.stdin.write(b"\n")
            child.stdout.readline()
            print(is_locked(file.name))
            fcntl.flock(file, fcntl.LOCK_UN)


def left_writer():
    """The writer stays on the first node, which its parent visits twice with the same pipe."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as reader:
        move()
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=reader.stdin) as writer:
            for _ in range(3):
                move()
            writer.stdin.write(b"the end follows\n")


def fill(sender, piece):
    """Return how many bytes the socket has taken until its buffers were full."""
    sent = 0
    sender.settimeout(1)
    with contextlib.suppress(TimeoutError):
        while True:
            sent += sender.send(piece)
    sender.settimeout(None)
    return sent


def full_connection():
    with socket.create_server(("127.0.0.1", 0)) as server:
        near = socket.create_connection(server.getsockname())
        with server.accept()[0] as far:
            child = subprocess.Popen(["cat"], stdin=far, stdout=far)
    for size in 1 << 20, 1000, 1 << 16:
        sent = fill(near, bytes(size))
        move()
        print(near.recv(sent, socket.MSG_WAITALL) == bytes(sent))
    child.kill()


SENDS = """\
import select, socket, time
input()
sender = socket.socket(fileno=2)
try:
    while sender.send(b"x"):
        time.sleep(0.1)
except OSError as error:
    print(error)
print("unread:", len(select.select([sender], [], [], 2)[0]))
"""


def closed_pair():
    near, far = socket.socketpair(type=socket.SOCK_DGRAM)
    with far:
        child = subprocess.Popen([sys.executable, "-c", SENDS], stdin=-1, stderr=far)
    with near:
        move()
        fill(near, bytes(10000))
    child.communicate(b"\n")


def spliced_pipes():
    data = ctypes.create_string_buffer(b"from memory")
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(data), 11)
    with subprocess.Popen(["cat"], stdin=-1, stdout=-1) as child:
        move()
        to, back = child.stdin.fileno(), child.stdout.fileno()
        with tempfile.TemporaryFile(buffering=0) as file:
            print(ctypes.CDLL(None).vmsplice(to, vector, 1, 0))
            print(file.write(os.read(back, 100)))
            print(os.splice(file.fileno(), to, 1 << 20, offset_src=5), file.tell())
            print(ctypes.CDLL(None).vmsplice(back, vector, 1, 0), data.value)


globals()[sys.argv[1]]()
