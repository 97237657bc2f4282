# SPDX-License-Identifier: GPL-2.0-or-later
# The commands with which `ssi gdb` starts gdb. SSI_CONTROL is a connection to the supervisor,
# which pauses the cluster whenever gdb has stopped the kernel.
set print inferior-events off
set print thread-events off
set pagination off
set confirm off

python
import os

control = int(os.environ["SSI_CONTROL"])
os.set_inheritable(control, False)

def set_paused(word):
    try:
        os.write(control, b'{"do": "pause", "paused": %s}\n' % word)
        os.read(control, 4096)
    except OSError:
        pass  # the cluster has ended

gdb.events.stop.connect(lambda _: set_paused(b"true"))
gdb.events.cont.connect(lambda _: set_paused(b"false"))
gdb.events.exited.connect(lambda _: set_paused(b"false"))

set_paused(b"true")
end
