# SPDX-License-Identifier: GPL-2.0-or-later
"""Any incoming message is read into declared types or refused."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Literal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.common import errors, wire
from ssi.common.errors import ProtocolError, SsiError

scalars = st.none() | st.booleans() | st.integers() | st.floats() | st.text()
values = st.recursive(
    scalars,
    lambda deeper: st.lists(deeper, max_size=4) | st.dictionaries(st.text(), deeper, max_size=4),
    max_leaves=20,
)

GETTERS: dict[str, tuple[Callable[[Mapping[str, object], str], object], type]] = {
    "text": (wire.get_text, str),
    "int": (lambda message, key: wire.get_int(message, key, 0, 9), int),
    "flag": (wire.get_flag, bool),
    "object": (wire.get_object, dict),
    "bytes": (wire.get_bytes, bytes),
}
getters = pytest.mark.parametrize("name", GETTERS)


@given(st.binary(max_size=200))
def test_any_bytes_are_a_message_or_refused(line: bytes) -> None:
    with contextlib.suppress(ProtocolError):
        assert isinstance(wire.decode(line), dict)


@given(values)
def test_any_json_is_a_message_or_refused(value: object) -> None:
    line = json.dumps(value).encode()
    if isinstance(value, dict):
        assert json.dumps(wire.decode(line)) == json.dumps(value)
    else:
        with pytest.raises(ProtocolError):
            wire.decode(line)


@pytest.mark.parametrize(
    "line",
    [b"", b"[]", b"{", b"1", b"null", b"\xff", b"[" * 100_000, b'{"a":' * 50_000, b"9" * 5000],
)
def test_refuses(line: bytes) -> None:
    with pytest.raises(ProtocolError):
        wire.decode(line)


@dataclasses.dataclass(frozen=True)
class Inner:
    name: str
    size: wire.Natural = 7


@dataclasses.dataclass(frozen=True)
class Outer:
    inner: Inner
    several: Sequence[Inner]
    other: Inner | None
    numbers: Sequence[wire.Natural]


def test_a_data_class_comes_as_it_was() -> None:
    sent = Outer(Inner("a", 1), [Inner("b"), Inner("c")], None, [1, 2])
    message = wire.decode(wire.encode(sent))
    assert wire.load(Outer, message) == sent
    assert wire.load(Outer, {**message, "other": {}}) == sent
    assert wire.load(Inner, {"name": "a", "more": 1}) == Inner("a")


@pytest.mark.parametrize("fields", [{}, {"name": 1}, {"name": "a", "size": -1}, {"name": None}])
def test_what_is_no_such_data_class_is_refused(fields: dict[str, object]) -> None:
    with pytest.raises(ProtocolError):
        wire.load(Inner, fields)
    with pytest.raises(ProtocolError):
        wire.get({"all": [fields]}, "all", list[Inner])


@given(st.dictionaries(st.text(), values, max_size=4))
def test_a_message_is_one_line(message: dict[str, object]) -> None:
    line = wire.encode(message)
    assert line.index(b"\n") == len(line) - 1


@getters
@given(value=values)
def test_getter_returns_its_type_or_refuses(name: str, value: object) -> None:
    get, kind = GETTERS[name]
    with contextlib.suppress(ProtocolError):
        assert type(get({"field": value}, "field")) is kind


@getters
def test_getter_says_briefly_what_it_refuses(name: str) -> None:
    with pytest.raises(ProtocolError, match="field") as caught:
        GETTERS[name][0]({"field": None}, "field")
    assert len(str(caught.value)) < 200


@getters
def test_getter_refuses_a_message_without_the_field(name: str) -> None:
    with pytest.raises(ProtocolError, match="field"):
        GETTERS[name][0]({}, "field")


@pytest.mark.parametrize("value", [True, False, 10, -1, 1.0, "1", None, 10**400])
def test_get_int_refuses(value: object) -> None:
    with pytest.raises(ProtocolError):
        wire.get_int({"field": value}, "field", 0, 9)


@given(st.binary())
def test_bytes_survive(data: bytes) -> None:
    assert wire.get_bytes({"data": wire.put_bytes(data)}, "data") == data


@pytest.mark.parametrize("text", ["a", "ä===", "YQ", "YQ==\n", "Y Q==", "YQ==YQ=="])
def test_get_bytes_refuses(text: str) -> None:
    with pytest.raises(ProtocolError):
        wire.get_bytes({"data": text}, "data")


@pytest.mark.parametrize("kind", [one for one in vars(errors).values() if isinstance(one, type)])
@pytest.mark.parametrize("hint", [None, "do this"])
def test_errors_survive(kind: type[SsiError], hint: str | None) -> None:
    message = wire.decode(wire.encode(wire.error_message(kind("it broke", hint=hint))))
    with pytest.raises(kind, match="it broke") as caught:
        wire.raise_error(message)
    assert type(caught.value) is kind
    assert caught.value.hint == hint


def test_an_unknown_error_is_an_error() -> None:
    with pytest.raises(SsiError, match="what"):
        wire.raise_error({"error": "new-kind", "message": "what", "hint": 5})


@given(st.dictionaries(st.sampled_from(["error", "message", "hint", "other"]), values))
def test_any_message_is_no_error_or_raises_one_of_ours(message: dict[str, object]) -> None:
    try:
        wire.raise_error(message)
    except SsiError:
        assert "error" in message


def test_a_full_chunk_fits_into_a_line() -> None:
    data = wire.put_bytes(b"\xff" * wire.CHUNK)
    assert len(wire.encode({"is": "out", "id": 2**31, "data": data})) < wire.MAX_LINE


class Color(enum.IntEnum):
    RED = 1


class Sample(wire.Record, kind="sample"):
    count: int | None
    name: Annotated[str, range(1, 4)] = "a"
    pair: tuple[int, bytes] = (0, b"")
    side: Literal["in", "out"] = "in"
    colors: Mapping[int, Color] | None = None


@pytest.mark.parametrize(
    "sample", [Sample(0), Sample(None, "abc", (1, b"x"), "out", {7: Color.RED})]
)
def test_a_record_survives(sample: Sample) -> None:
    assert wire.load(Sample, wire.decode(wire.encode(sample))) == sample


@pytest.mark.parametrize(
    "wrong",
    [
        {"count": "1"},
        {"count": False},
        {"name": ""},
        {"name": "abcd"},
        {"pair": [1]},
        {"pair": ["eA==", 1]},
        {"side": "up"},
        {"colors": {"7": 2}},
        {"colors": {"x": 1}},
    ],
)
def test_a_record_refuses_a_wrong_field(wrong: dict[str, object]) -> None:
    with pytest.raises(ProtocolError, match="field"):
        wire.load(Sample, {"count": 1, **wrong})


def test_a_record_refuses_a_message_without_a_field() -> None:
    with pytest.raises(ProtocolError, match="count"):
        wire.load(Sample, {})
