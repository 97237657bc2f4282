# SPDX-License-Identifier: GPL-2.0-or-later
"""blocked.py CALL: prints its PID, and later the result of one call that has to wait.

The other end is a thread's, which begins at SIGUSR1.
"""

import os
import signal
import socket
import sys
import threading

DATA = os.urandom(600_000)
call = sys.argv[1]
near, far = socket.socketpair()
source, sink = os.pipe() if call.startswith("write") else (far.fileno(), near.fileno())
got = bytearray()


def serve():
    signal.sigwait([signal.SIGUSR1])
    if call.startswith("recv"):
        far.sendall(DATA[1000:])
    while not call.startswith("recv") and len(got) < len(DATA):
        got.extend(os.read(source, len(DATA)))


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
far.send(DATA[:1000])
thread = threading.Thread(target=serve, daemon=True)
thread.start()
print(os.getpid(), flush=True)
count = {
    "write": lambda: os.write(sink, DATA),
    "writev": lambda: os.writev(sink, [DATA[:10], DATA[10:]]),
    "send": lambda: near.send(DATA),
    "sendmsg": lambda: near.sendmsg([DATA[:10], DATA[10:]]),
    "recv": lambda: got.extend(near.recv(len(DATA), socket.MSG_WAITALL)) or len(got),
    "recvmsg": lambda: got.extend(near.recvmsg(len(DATA), 0, socket.MSG_WAITALL)[0]) or len(got),
}[call]()
if count == len(DATA):
    thread.join()
print(count, got == DATA, flush=True)
