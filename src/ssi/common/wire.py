# SPDX-License-Identifier: GPL-2.0-or-later
"""Messages as lines of JSON, read field by field into declared types.

One message is one line, so a reader that starts in the middle (a restarted ssid) resynchronises at
the next newline. Bytes travel as base64. Messages come from other processes: each getter checks the
type and raises ProtocolError, and callers use only the checked fields of a message.

A data class is written as an object of its fields, and read by the fields' types, unless the class
has its own `dump` and `load`.
"""

from __future__ import annotations

import base64
import binascii
import dataclasses
import enum
import functools
import json
import math
import types
from collections.abc import Collection, Mapping
from typing import Annotated, Any, TypeVar, Union, get_args, get_origin, get_type_hints

from ssi.common.errors import WIRE_ERRORS, ProtocolError, SsiError

MAX_LINE = 128 * 1024
"""Bytes in a message at most, newline included. The largest: a CHUNK as base64, or an argv."""

CHUNK = 16 * 1024
"""Bytes of a stream in one message."""

WINDOW = 16 * CHUNK
"""Bytes of one stream that may be under way before the receiver gave credit for more."""

Message = dict[str, Any]

T = TypeVar("T")

Natural = Annotated[int, range(2**63 + 1)]
"""The type of a field that is a number from 0 on."""

Word = Annotated[int, range(2**32)]
"""The type of a field that is an unsigned 32-bit number."""


def encode(message: object) -> bytes:
    """Return a message, or a data class, as one line."""
    text = json.dumps(message, separators=(",", ":"), default=_dump)
    return text.encode() + b"\n"


def _dump(value: Any) -> object:  # noqa: ANN401
    """Convert bytes, a data class or a set to a JSON type."""
    if isinstance(value, bytes):
        return put_bytes(value)
    if isinstance(value, frozenset):
        return list(value)
    if hasattr(value, "dump"):
        return value.dump()
    return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}


def decode(line: bytes) -> Message:
    """Return the message in `line`, or raise ProtocolError."""
    try:
        message = json.loads(line)
    except (ValueError, RecursionError) as error:
        raise ProtocolError(f"not JSON: {line[:60]!r}") from error
    if not isinstance(message, dict):
        raise ProtocolError(f"not an object: {line[:60]!r}")
    return message


def _field(message: Mapping[str, object], key: str, kind: type) -> Any:  # noqa: ANN401
    value = message.get(key)
    # bool is an int to isinstance, and nothing here means a number by true.
    if not isinstance(value, kind) or (isinstance(value, bool) and kind is not bool):
        raise ProtocolError(f"field {key!r} is {value!r:.60}")
    return value


def get_text(message: Mapping[str, object], key: str) -> str:
    """Return the text in field `key`."""
    value: str = _field(message, key, str)
    return value


def get_word(message: Mapping[str, object], key: str, words: Collection[str]) -> str:
    """Return the text in field `key`, one of `words`."""
    text = get_text(message, key)
    if text not in words:
        raise ProtocolError(f"field {key!r} is {text!r:.60}, none of {', '.join(words)}")
    return text


def get_int(message: Mapping[str, object], key: str, low: int, high: int) -> int:
    """Return the whole number in field `key`, from `low` to `high`."""
    value: int = _field(message, key, int)
    if not low <= value <= high:
        raise ProtocolError(f"field {key!r} is {value}, not from {low} to {high}")
    return value


def get_number(message: Mapping[str, object], key: str) -> float:
    """Return the number in field `key`, whole or not."""
    value = message.get(key)
    if isinstance(value, bool) or not isinstance(value, int | float) or not math.isfinite(value):
        raise ProtocolError(f"field {key!r} is {value!r:.60}")
    return float(value)


def get_flag(message: Mapping[str, object], key: str) -> bool:
    """Return the truth value in field `key`."""
    value: bool = _field(message, key, bool)
    return value


def get_texts(message: Mapping[str, object], key: str) -> list[str]:
    """Return the list of texts in field `key`."""
    values: list[object] = _field(message, key, list)
    if not all(isinstance(value, str) for value in values):
        raise ProtocolError(f"field {key!r} is not a list of texts")
    return [str(value) for value in values]


def get_ints(message: Mapping[str, object], key: str, low: int, high: int) -> list[int]:
    """Return the list of whole numbers in field `key`, each from `low` to `high`."""
    values: list[object] = _field(message, key, list)
    return [get_int({key: value}, key, low, high) for value in values]


def get_object(message: Mapping[str, object], key: str) -> Message:
    """Return the object in field `key`."""
    value: Message = _field(message, key, dict)
    return value


def get_objects(message: Mapping[str, object], key: str) -> list[Message]:
    """Return the list of objects in field `key`."""
    values: list[object] = _field(message, key, list)
    return [get_object({key: value}, key) for value in values]


_list_fields = functools.cache(functools.partial(get_type_hints, include_extras=True))


def load(kind: type[T], message: Mapping[str, object]) -> T:
    """Return `message` as an instance of the data class `kind`."""
    hints = _list_fields(kind).items()  # type: ignore[arg-type]
    try:
        return kind(**{key: get(message, key, hint) for key, hint in hints if key in message})
    except TypeError as error:
        raise ProtocolError(f"a field is missing: {error}") from error


def get(message: Mapping[str, object], key: str, hint: Any) -> Any:  # noqa: ANN401
    """Return the value of field `key`: a data class, say, or a list of data classes.

    The type of a number gives the allowed range: Annotated[int, range(1, 128)].
    """
    origin, parts = get_origin(hint), get_args(hint)
    if origin is Annotated:
        return get_int(message, key, parts[1].start, parts[1].stop - 1)
    if origin in {types.UnionType, Union}:
        # An object or None; None may be written as an empty object.
        return get(message, key, parts[0]) if message.get(key) else None
    if origin:
        return _get_several(message, key, origin, parts)
    if dataclasses.is_dataclass(hint):
        read = getattr(hint, "load", functools.partial(load, hint))  # type: ignore[arg-type]
        return read(get_object(message, key))
    if isinstance(hint, enum.EnumMeta):
        return hint(get_word(message, key, list(hint)))
    return _GETTERS[hint](message, key) if hint in _GETTERS else _field(message, key, hint)


def _get_several(message: Mapping[str, object], key: str, kind: Any, hints: Any) -> Any:  # noqa: ANN401
    """Return a mapping or a list, a tuple or a frozenset."""
    if kind is Mapping:
        values = get_object(message, key)
        return {_load_key(name, hints[0]): get(values, name, hints[1]) for name in values}
    found = [get({key: value}, key, hints[0]) for value in _field(message, key, list)]
    if kind is tuple and Ellipsis not in hints and len(found) != len(hints):
        raise ProtocolError(f"field {key!r} has {len(found)} values, not {len(hints)}")
    return kind(found) if kind in {tuple, frozenset} else found


def _load_key(text: str, hint: Any) -> Any:  # noqa: ANN401
    """Convert a mapping's key back to its type: JSON keys are always strings."""
    is_number = get_origin(hint) is Annotated and text.isdecimal()
    return get({text: int(text) if is_number else text}, text, hint)


def get_bytes(message: Mapping[str, object], key: str) -> bytes:
    """Return the bytes in field `key`."""
    try:
        return base64.b64decode(get_text(message, key), validate=True)
    except (binascii.Error, ValueError) as error:
        raise ProtocolError(f"field {key!r} is not base64") from error


_GETTERS = {float: get_number, bytes: get_bytes}
"""The getters for types that JSON does not represent directly."""


def put_bytes(data: bytes) -> str:
    """Return `data` as get_bytes reads it."""
    return base64.b64encode(data).decode()


def error_message(error: SsiError) -> Message:
    """Return `error` as a message."""
    return {"error": error.code, "message": str(error), "hint": error.hint}


def raise_error(message: Mapping[str, object]) -> None:
    """Raise the error in `message`, if any."""
    if "error" not in message:
        return
    kind = WIRE_ERRORS.get(get_text(message, "error"), SsiError)
    hint = message.get("hint")
    raise kind(get_text(message, "message"), hint=hint if isinstance(hint, str) else None)
