# SPDX-License-Identifier: GPL-2.0-or-later
"""Each message's type is one that the wire can carry, which mypy does not know."""

from __future__ import annotations

import collections
import dataclasses
import enum
import importlib
import pkgutil
import types
from typing import Annotated, Literal, Union, get_args, get_origin, get_type_hints

import pytest

import ssi.node
from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.node.cluster.ics.ics import Request

for module in pkgutil.walk_packages(ssi.node.__path__, "ssi.node."):
    importlib.import_module(module.name)

PLAIN = {int: 1, bool: True, float: 1.5, str: "a", bytes: "YQ==", object: 1, type(None): None}


def list_subclasses(base):
    found = {one for kind in base.__subclasses__() for one in (kind, *list_subclasses(kind))}
    return sorted((one for one in found if one.__module__.startswith("ssi.")), key=repr)


def list_examples(hint):
    """Return each type within `hint` that has no parts, with a value as JSON has it."""
    origin, parts = get_origin(hint), get_args(hint)
    if origin is Annotated:
        size = parts[1][0]
        texts = {str: "a" * max(0, size), bytes: wire.put_bytes(bytes(max(0, size)))}
        return [(hint, size if parts[0] is int else texts.get(parts[0]))]
    if origin is Literal:
        return [(hint, parts[0])]
    if hint == wire.Message:
        return [(hint, {})]
    if origin in {types.UnionType, Union}:
        assert parts[1:] == (type(None),), "the wire knows no other union"
    if origin:
        return [one for part in parts if part is not Ellipsis for one in list_examples(part)]
    if dataclasses.is_dataclass(hint):
        hints = get_type_hints(hint, include_extras=True)
        own = callable(getattr(hint, "load", None))
        fields = () if own else dataclasses.fields(hint)
        return [one for field in fields for one in list_examples(hints[field.name])]
    return [(hint, next(iter(hint)).value if isinstance(hint, enum.EnumMeta) else PLAIN[hint])]


@pytest.mark.parametrize("kind", list_subclasses(wire.Record), ids=lambda kind: kind.__name__)
def test_the_wire_reads_each_field_and_the_answer(kind):
    is_request = issubclass(kind, Request) and kind is not Request
    for hint in (kind, *([kind.find_answer_type()] if is_request else [])):
        for part, value in list_examples(hint):
            if value is not None:
                assert wire.get({"field": value}, "field", part) is not None
                if part is not object:
                    with pytest.raises(ProtocolError):
                        wire.get({"field": [[]]}, "field", part)


def test_no_two_requests_have_one_name():
    names = collections.Counter(kind.KIND for kind in list_subclasses(Request) if kind.KIND)
    assert len(names) > 50
    assert [name for name, count in names.items() if count > 1] == []
