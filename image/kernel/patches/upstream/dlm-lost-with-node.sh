#!/bin/sh -e
# SPDX-License-Identifier: GPL-2.0-or-later
# Lock requests survive the removal of a dead node's address, and the address of its next boot.
# Run as root on a test cluster:
#     dlm-lost-with-node.sh OTHER_NODE DIRECTORY_OF_GFS2
# Power the other node off at the prompt, then press Enter. A faulty kernel hangs or panics.
cd "$2"
python3 -Suc '
import fcntl, os, pathlib, signal, socket, struct, sys, threading, time

node, daemon = sys.argv[1], min(map(int, sys.argv[2].split()))
comm = pathlib.Path("/sys/kernel/config/dlm/cluster/comms", node)
address = socket.inet_aton((comm / "addr_list").read_text().split()[1])
files = [os.open(str(name), os.O_CREAT) for name in range(1, 401)]
threading.stack_size(1 << 16)

def request(files):
    for fd in files:
        threading.Thread(target=fcntl.flock, args=(fd, fcntl.LOCK_SH)).start()

os.kill(daemon, signal.SIGSTOP)
print("power off node", node)
input()
request(files[:50])
removal = threading.Thread(target=comm.rmdir)
removal.start()
request(files[50:360])
removal.join()
request(files[360:380])
time.sleep(1)
comm.mkdir()
(comm / "nodeid").write_text(node)
(comm / "addr").write_bytes(struct.pack("HH124s", socket.AF_INET, 0, address))
request(files[380:])
time.sleep(1)
os.kill(daemon, signal.SIGCONT)
' "$1" "$(pidof dlm_controld)"
dmesg | grep 'BUG: ' || echo ok
