# SPDX-License-Identifier: GPL-2.0-or-later
"""Print the public interface, one item a line, for `make reference` and tests/interface.txt.

The keys of `--json` come from docs/reference/json.md, which a test compares with the source.
"""

from __future__ import annotations

import argparse
import ast
import dataclasses
import enum
import inspect
import re
import types
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from ssi import api, testing
from ssi.cli.main import make_parser
from ssi.host import config, projectkeys
from ssi.host.build import compiled
from ssi.host.paths import NATIVE, TOP
from ssi.longjob import command as longjob
from ssi.manual.page import read_texts
from ssi.node.cluster.members import Votes
from ssi.node.cluster.state.mirror import Mirror
from ssi.node.cluster.state.state import State
from ssi.node.daemon.commands import every  # noqa: F401 - declares the commands
from ssi.node.daemon.commands.command import PARSERS
from ssi.node.services.eventstream.metrics import render_metrics
from ssi.testing import plugin

# -- commands ------------------------------------------------------------------------------------


def list_options(name: str, parser: argparse.ArgumentParser) -> Iterator[str]:
    """Yield a command with its options, their choices, and its subcommands."""
    yield name
    for action in parser._actions:  # noqa: SLF001 - argparse has no other way to its options
        if isinstance(action, argparse._SubParsersAction):  # noqa: SLF001 - the same
            for verb, subparser in action.choices.items():
                yield from list_options(f"{name} {verb}", subparser)
        elif action.dest != "help" and action.help != argparse.SUPPRESS:
            for option in action.option_strings or [""]:
                words = "" if action.nargs == 0 or not option else " VALUE"
                yield f"{name} {option}{words}".strip()
                yield from (
                    f"{name} {option} {one}".replace("  ", " ") for one in action.choices or ()
                )


def list_commands() -> Iterator[str]:
    yield from list_options("host: ssi", make_parser())
    pages = read_texts("node.toml")
    for name, make in {**PARSERS, "longjob": longjob.make_parser}.items():
        if f"{name}.1" in pages:  # only ssi's own scripts call the others
            yield from list_options(f"node: {name}", make())
    installed = map(Path, (*compiled.LINKS, *(product.name for product in compiled.PRODUCTS)))
    yield from (f"node: /{path}" for path in installed if path.parent.name in {"bin", "sbin"})


def list_json_keys() -> Iterator[str]:
    section = ""
    for line in (TOP / "docs/reference/json.md").read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            section = line.removeprefix("## ").lower()
        elif row := re.fullmatch(r"\| (.+?) \| (.+?) \|", line):
            output = row[1].replace("`", "")
            yield from (
                f"json {section}: {output}: {key}" for key in re.findall(r"`(\w+)`", row[2])
            )


def list_metrics() -> Iterator[str]:
    text = render_metrics(State(mirror=Mirror(whole=("boot",))), Votes(1, 1, 1), [])
    return (f"metric: {found}" for found in re.findall(r"^# TYPE (.*)", text, re.MULTILINE))


def list_settings() -> Iterator[str]:
    yield from (f"ssi.toml: {key}" for key in projectkeys.KEYS)
    yield from (f"ssi.toml: roles.NAME.{key}" for key in projectkeys.ROLE_KEYS)
    yield from (f"ssiuml.conf: {key}" for key in (*config.KNOWN, *config.OBSOLETE))


# -- libraries -----------------------------------------------------------------------------------


def list_declarations() -> Iterator[str]:
    """Yield libssi's declarations whole, since any change of a type or an enum breaks binaries."""
    header = (NATIVE / "libssi/ssi.h").read_text(encoding="utf-8")
    code = re.sub(r'/\*.*?\*/|^#[^\n]*|extern "C" \{', "", header, flags=re.DOTALL | re.MULTILINE)
    for declaration in re.findall(r"\w[^;{}]*(?:\{[^}]*\})?[^;{}]*;", code):
        yield f"libssi: {' '.join(declaration.split())}"


def list_parameters(name: str, function: Callable[..., object]) -> Iterator[str]:
    """Yield the ways to call a function, and the parameters that a caller must give."""
    parameters = [
        one for one in inspect.signature(function).parameters.values() if one.name != "self"
    ]
    for position, one in enumerate(parameters, 1):
        if one.kind is one.POSITIONAL_OR_KEYWORD:
            yield f"{name}: argument {position} is {one.name}"
        elif one.kind is one.KEYWORD_ONLY:
            yield f"{name}: keyword {one.name}"
        else:
            yield f"{name}: {one.kind.description} arguments"
    variadic = inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD
    required = (
        one.name for one in parameters if one.default is one.empty and one.kind not in variadic
    )
    yield f"{name}: requires {', '.join(required) or 'nothing'}"


def list_attributes(kind: type) -> set[str]:
    """Return a class's own members, its fields, and what its methods assign to `self`."""
    own = [base for base in kind.__mro__ if base.__module__.startswith("ssi.")]
    names = {name for base in own for name in (*vars(base), *inspect.get_annotations(base))}
    sources = (inspect.getsource(base) for base in own if not issubclass(base, Exception))
    for node in (node for source in sources for node in ast.walk(ast.parse(source))):
        match node:
            case ast.Attribute(ast.Name("self"), name, ast.Store()):
                names.add(name)
    return {name for name in names if not name.startswith("_")}


def list_class(name: str, kind: type) -> Iterator[str]:
    if issubclass(kind, Exception):
        bases = (base.__name__ for base in kind.__mro__[1:] if issubclass(base, Exception))
        yield from (f"{name}: is caught as {base}" for base in bases if base != "Exception")
    elif not issubclass(kind, enum.Enum) and not dataclasses.is_dataclass(kind):
        yield from list_parameters(f"{name}()", kind)
    for attribute in list_attributes(kind):
        yield f"{name}.{attribute}"
        if inspect.isroutine(member := getattr(kind, attribute, None)):
            yield from list_parameters(f"{name}.{attribute}()", member)


def list_library(library: types.ModuleType) -> Iterator[str]:
    for exported in library.__all__:
        name, value = f"{library.__name__}.{exported}", getattr(library, exported)
        yield name
        if inspect.isclass(value):
            yield from list_class(name, value)
        elif callable(value):
            yield from list_parameters(f"{name}()", value)


def list_plugin() -> Iterator[str]:
    options: list[str] = []
    group = types.SimpleNamespace(addoption=lambda option, **_: options.append(option))
    parser: Any = types.SimpleNamespace(getgroup=lambda _: group)
    plugin.pytest_addoption(parser)
    yield from (f"pytest: option {option}" for option in options)
    source = inspect.getsource(plugin)
    yield from (
        f"pytest: fixture {name}" for name in re.findall(r"@pytest.fixture.*\ndef (\w+)", source)
    )
    yield from (f"pytest: mark {name}" for name in re.findall(r'"markers", "(\w+)', source))


def main() -> None:
    items = {
        *list_commands(),
        *list_json_keys(),
        *list_metrics(),
        *list_settings(),
        *list_declarations(),
        *list_library(api),
        *list_library(testing),
        *list_plugin(),
    }
    print("\n".join(sorted(items)))


if __name__ == "__main__":
    main()
