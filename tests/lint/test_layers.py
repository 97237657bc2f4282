# SPDX-License-Identifier: GPL-2.0-or-later
"""Imports go one way, and some things are not done anywhere."""

from __future__ import annotations

import ast
import graphlib
import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from ssi.host.paths import TOP

SOURCE = TOP / "src" / "ssi"

MAY_IMPORT = {
    "common": {"common"},
    "host": {"host", "monitor", "common"},
    # These two run on the host and in a node's userland.
    "monitor": {"monitor", "common"},
    "top": {"top", "monitor", "api", "common"},
    "web": {"web", "monitor", "host", "common"},
    # A node's code is packed into the ramdisk without any of the host's code.
    "node": {"node", "common"},
    "longjob": {"longjob", "common"},
    "manual": {"manual", "longjob", "node"},
    "provision": {"provision", "node", "host", "common"},
    "testing": {"testing", "host", "common"},
    "cli": {
        "cli",
        "provision",
        "api",
        "manual",
        "top",
        "web",
        "monitor",
        "host",
        "common",
    },
    # A node's users import the API, which asks the daemon and is no part of the daemon.
    "api": {"common"},
}

NODE_LAYERS = (
    "base",
    "cluster",
    "fencing",
    "userland",
    "ioproxy",
    "process",
    "objects",
    "migration",
    "services",
    "daemon",
    "main",
)
"""The layers of ssi.node, from the bottom: each imports only from itself and those before it."""

CLUSTER_PARTS = {
    "disks": {"disks"},
    "client": {"client", "disks"},
    "supervisor": {"supervisor", "disks"},
    "guard": {"supervisor", "disks"},
}
"""What each part of ssi.host.cluster may import. Its other modules are shared, and import none."""

DRIVERS = {"uml", "qemu"}
"""The packages of ssi.host that only ssi.host.drivers may import."""

FORBIDDEN_MODULES = {"pickle", "marshal", "shelve"}
FORBIDDEN_CALLS = {"eval", "exec", "os.system", "os.popen"}


def list_modules() -> list[Path]:
    return sorted([*SOURCE.glob("*/**/*.py"), SOURCE / "api.py"])


def layer_of(path: Path) -> str:
    return path.relative_to(SOURCE).parts[0].removesuffix(".py")


def name_of(path: Path) -> str:
    return ".".join(path.relative_to(SOURCE.parent).with_suffix("").parts)


def imported(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, "imports are absolute"
            base = node.module or ""
            yield base
            yield from (f"{base}.{alias.name}" for alias in node.names)


def strays(tree: ast.AST, layer: str) -> list[str]:
    """Return the imports of `tree` that a module of `layer` may not have."""
    parts = [name.split(".") for name in imported(tree)]
    ours = [part for part in parts if part[0] == "ssi" and len(part) > 1]
    return [".".join(part) for part in ours if part[1] not in MAY_IMPORT[layer]]


def rises(tree: ast.AST, layer: str) -> list[str]:
    """Return the imports of a node's `layer` from higher layers, and from the fencing daemon."""
    # The fencing daemon is a program of its own.
    above = {*NODE_LAYERS[NODE_LAYERS.index(layer) + 1 :], "fencing"} - {layer}
    parts = [name.split(".") for name in imported(tree)]
    return [
        ".".join(part) for part in parts if part[:2] == ["ssi", "node"] and above & {*part[2:3]}
    ]


def crossings(tree: ast.AST, module: str) -> set[str]:
    """Return the parts of ssi.host.cluster that `module` imports and may not."""
    prefix = "ssi.host.cluster."
    if module.startswith(prefix):
        allowed = CLUSTER_PARTS.get(module.split(".")[3], set())
    else:
        allowed = CLUSTER_PARTS["client"]
    used = {name.split(".")[3] for name in imported(tree) if name.startswith(prefix)}
    return (used & CLUSTER_PARTS.keys()) - allowed


def foreign_drivers(tree: ast.AST, module: str) -> set[str]:
    """Return the drivers whose details `module` imports and may not."""
    if module == "ssi.host.drivers":
        return set()
    used = {name.split(".")[2] for name in imported(tree) if name.startswith("ssi.host.")}
    return {driver for driver in used & DRIVERS if not module.startswith(f"ssi.host.{driver}.")}


def list_ancestors(name: str) -> list[str]:
    return list(itertools.accumulate(name.split("."), "{}.{}".format))


def find_circle(imports: dict[str, list[str]]) -> list[str]:
    """Return packages and modules of one directory that import each other, if there are any."""
    packages = {module.rpartition(".")[0] for module in imports}
    graph = graphlib.TopologicalSorter()
    for module, names in imports.items():
        for name in names:
            pairs = zip(list_ancestors(module), list_ancestors(name), strict=False)
            source, target = next((pair for pair in pairs if pair[0] != pair[1]), ("", ""))
            if {source, target} & packages:
                graph.add(source, target)
    try:
        graph.prepare()
    except graphlib.CycleError as error:
        return error.args[1]
    return []


def misdeeds(tree: ast.AST) -> list[str]:
    """Return the forbidden constructs in `tree`."""
    found = [name for name in imported(tree) if name.split(".")[0] in FORBIDDEN_MODULES]
    for node in ast.walk(tree):
        if isinstance(node, ast.Call):
            if ast.unparse(node.func) in FORBIDDEN_CALLS:
                found.append(ast.unparse(node))
            found += [ast.unparse(node) for word in node.keywords if word.arg == "shell"]
    return found


@pytest.mark.parametrize("path", list_modules(), ids=lambda path: str(path.relative_to(SOURCE)))
def test_module_keeps_the_rules(path: Path) -> None:
    tree = ast.parse(path.read_text())
    layer = layer_of(path)
    assert layer in MAY_IMPORT, f"{layer} is a new layer: say what it may import"
    assert not strays(tree, layer), f"{layer} may not import these"
    if layer == "node" and path != SOURCE / "node/__init__.py":
        assert not rises(tree, path.relative_to(SOURCE).parts[1].removesuffix(".py"))
    assert not crossings(tree, name_of(path))
    assert not foreign_drivers(tree, name_of(path))
    assert not misdeeds(tree)
    assert ast.get_docstring(tree), "a module says in one line what it is for"


def test_every_layer_is_there() -> None:
    assert {layer_of(path) for path in list_modules()} == set(MAY_IMPORT)


@pytest.mark.parametrize(
    ("layer", "text"),
    [
        ("common", "import ssi.host.paths"),
        ("node", "from ssi.host import paths"),
        ("node", "from ssi import cli"),
        ("host", "from ssi.cli.main import main"),
        ("api", "from ssi.node.userland.local import Request"),
    ],
)
def test_strays_are_seen(layer: str, text: str) -> None:
    assert strays(ast.parse(text), layer)


def test_an_import_from_a_higher_layer_is_seen() -> None:
    assert rises(ast.parse("from ssi.node.objects.fifo.ends import Ends"), "process")
    assert rises(ast.parse("from ssi.node.fencing import lease"), "daemon")
    assert not rises(ast.parse("from ssi.node.process.table.bodies import Body"), "objects")


@pytest.mark.parametrize(
    ("module", "part"),
    [
        ("ssi.host.cluster.spec", "disks"),
        ("ssi.host.cluster.disks.persistent", "client"),
        ("ssi.host.cluster.client.launch", "supervisor"),
        ("ssi.host.cluster.supervisor.control", "client"),
        ("ssi.cli.ls", "supervisor"),
    ],
)
def test_a_crossing_between_the_parts_of_a_cluster_is_seen(module: str, part: str) -> None:
    assert crossings(ast.parse(f"from ssi.host.cluster import {part}"), module) == {part}


@pytest.mark.parametrize("module", ["ssi.cli.gdb", "ssi.host.nodes.node", "ssi.host.qemu.driver"])
def test_an_import_of_a_drivers_details_is_seen(module: str) -> None:
    assert foreign_drivers(ast.parse("from ssi.host.uml.cpus import Cpus"), module) == {"uml"}


def test_no_package_is_part_of_a_circle() -> None:
    imports = {name_of(path): [*imported(ast.parse(path.read_text()))] for path in list_modules()}
    assert not find_circle(imports)


def test_a_circle_of_packages_is_seen() -> None:
    imports = {"ssi.a.one": ["ssi.b.one"], "ssi.b.two": ["ssi.c"], "ssi.c": ["ssi.a.two"]}
    assert set(find_circle(imports)) == {"ssi.a", "ssi.b", "ssi.c"}


def test_the_directories_of_unit_tests_mirror_the_tree() -> None:
    unit = TOP / "tests/unit"
    directories = {path.parent.relative_to(unit) for path in unit.glob("**/test_*.py")}
    roots = SOURCE, TOP, TOP / "tests"
    assert not {one for one in directories if not any((root / one).is_dir() for root in roots)}


@pytest.mark.parametrize(
    "text",
    [
        "import pickle",
        "from pickle import load",
        "eval('1')",
        "os.system('ls')",
        "subprocess.run('ls', shell=True)",
    ],
)
def test_misdeeds_are_seen(text: str) -> None:
    assert misdeeds(ast.parse(text))


def test_clean_code_is_left_alone() -> None:
    tree = ast.parse("import json\nfrom ssi.common import wire\nsubprocess.run(['ls'])\n")
    assert not strays(tree, "node")
    assert not misdeeds(tree)


DECISIONS = [
    *SOURCE.glob("node/process/lifecycle/*.py"),
    SOURCE / "node/migration/move/protocol.py",
    *SOURCE.glob("host/cluster/supervisor/decisions/*.py"),
    *(
        SOURCE / f"node/services/engine/{name}.py"
        for name in ("lifecycle", "plan", "rules", "demand")
    ),
    *SOURCE.glob("node/services/*/demand.py"),
]


@pytest.mark.parametrize("path", sorted(DECISIONS), ids=lambda path: path.name)
def test_decisions_do_no_io(path: Path) -> None:
    names = {name.split(".")[0] for name in imported(ast.parse(path.read_text()))}
    assert not names & {"os", "asyncio", "time", "pathlib", "socket", "random", "secrets"}
