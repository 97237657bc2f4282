# SPDX-License-Identifier: GPL-2.0-or-later
"""Exports and connects disks with the kernel's NVMe over TCP. A call may block for seconds."""

from __future__ import annotations

import errno
import hashlib
import re
from pathlib import Path

from ssi.common.addresses import node_address
from ssi.common.wire import Value
from ssi.node.base.surviving import surviving

PREFIX = "nqn.2002-11.ssi:"
TARGET = Path("/sys/kernel/config/nvmet")
CONTROLLERS = Path("/sys/class/nvme")
CONTROLLERS_EACH = 500
"""The paths to one device need different controller IDs, which have 16 bits."""


class Export(Value):
    """A disk that a node serves. Exports with the same name are paths to the same device."""

    name: str
    node: int
    port: int


def _make_uuid(text: str) -> str:
    digits = hashlib.sha256(text.encode()).hexdigest()
    return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:32]))


def _configure(directory: Path, **values: object) -> None:
    directory.mkdir(exist_ok=True)
    for name, value in values.items():
        (directory / name).write_text(str(value))


def serve(export: Export, device: Path) -> None:
    """Serve `device`, unless this node does so already; raises OSError."""
    system = TARGET / "subsystems" / (PREFIX + export.name)
    port = TARGET / "ports" / str(export.port)
    link = port / "subsystems" / system.name
    if link.exists():
        return
    uuid, first = _make_uuid(export.name), export.node * CONTROLLERS_EACH
    last = first + CONTROLLERS_EACH - 1
    _configure(system, attr_allow_any_host=1, attr_cntlid_min=first, attr_cntlid_max=last)
    _configure(system / "namespaces/1", enable=0)
    _configure(system / "namespaces/1", device_path=device, device_uuid=uuid, enable=1)
    if not any(port.glob("subsystems/*")):
        _configure(
            port,
            addr_trtype="tcp",
            addr_adrfam="ipv4",
            addr_traddr=node_address(export.node),
            addr_trsvcid=export.port,
        )
    link.symlink_to(system)


def list_served() -> set[str]:
    """Return the names of this node's exports, including incomplete ones."""
    return {path.name.removeprefix(PREFIX) for path in TARGET.glob(f"subsystems/{PREFIX}*")}


def withdraw(export: Export) -> None:
    """Stop serving; return when the disk has no request left. Clients wait for another path."""
    system = TARGET / "subsystems" / (PREFIX + export.name)
    (TARGET / f"ports/{export.port}/subsystems" / system.name).unlink(missing_ok=True)
    _configure(system / "namespaces/1", enable=0)
    (system / "namespaces/1").rmdir()
    system.rmdir()


def _read(path: Path) -> str:
    return path.read_text().strip()


def list_connected() -> dict[Export, Path]:
    """Return the controller of each export that this node uses."""
    found = {}
    for controller in CONTROLLERS.glob("*"):
        # The controller is being deleted.
        with surviving("read an NVMe controller", errno.ENOENT, errno.ENODEV):
            if (name := _read(controller / "subsysnqn")).startswith(PREFIX):
                address = dict(pair.split("=") for pair in _read(controller / "address").split(","))
                node = int(address["traddr"].rpartition(".")[2])
                found[Export(name.removeprefix(PREFIX), node, int(address["trsvcid"]))] = controller
    return found


def connect(export: Export, boot: str, alive_s: int) -> Path:
    """Return the device of `export`; raises OSError while the device is not there yet.

    No request fails by a timeout: requests wait for another path, or for `disconnect`.
    """
    if export not in list_connected():
        options = (
            f"transport=tcp,traddr={node_address(export.node)},trsvcid={export.port},"
            f"nqn={PREFIX}{export.name},hostnqn={PREFIX}{boot},hostid={boot},nr_io_queues=1,"
            f"queue_size=16,keep_alive_tmo={alive_s},reconnect_delay=1,ctrl_loss_tmo=-1"
        )
        with Path("/dev/nvme-fabrics").open("wb", buffering=0) as fabrics:
            fabrics.write(options.encode())
    controller = list_connected().get(export)
    for path in controller.glob("nvme*c*n*") if controller else ():
        numbers = re.sub(r"^nvme|c\d+", "", path.name)
        # The block device appears in /dev before it can be opened, and the generic device after.
        # A trial open could wait for a path that has just been lost.
        if Path(f"/dev/ng{numbers}").exists():
            return Path(f"/dev/nvme{numbers}")
    raise FileNotFoundError(f"node{export.node} does not export a disk yet")


def is_live(controller: Path) -> bool:
    """Return whether the kernel considers a path to be live."""
    return _read(controller / "state") == "live"


def disconnect(controller: Path, *, dead: bool = True) -> None:
    """Delete a path; raises OSError while the kernel considers a `dead` node's path live."""
    if dead and is_live(controller):  # the deletion would wait for a minute
        raise BlockingIOError(f"{controller.name} is still connected")
    (controller / "delete_controller").write_text("1")
