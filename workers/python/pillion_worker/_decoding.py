"""Converts a payload to the type that its handler has declared.

A Pydantic model validates itself. The rest of this module serves dataclasses, and reads
what `_encoding` writes. An error names the field, but never quotes its value.
"""

import dataclasses
import enum
import functools
import json
import re
import typing
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Literal, Self
from uuid import UUID

type Path = tuple[str | int, ...]

_FROM_TEXT: dict[type, Callable[[str], object]] = {
    UUID: UUID,
    Decimal: Decimal,
    date: date.fromisoformat,
    datetime: datetime.fromisoformat,
    time: time.fromisoformat,
}


class InvalidPayload(ValueError):
    """The payload does not fit the type that its handler has declared."""

    def __init__(self, path: Path, problem: str) -> None:
        place = f"the field {'.'.join(map(str, path))} of " if path else ""
        super().__init__(f"{place}the payload is invalid: {problem}")
        self.path = path


class _Number(float):
    """A fraction that keeps its text, so that a decimal gets all of its digits."""

    text: str

    def __new__(cls, text: str) -> Self:
        number = super().__new__(cls, text)
        number.text = text
        return number


def decode(payload: str | None, declared: Any) -> Any:
    if _is_model(declared):
        return _model(payload or "null", declared, ())
    try:
        value = json.loads(payload or "null", parse_float=_Number)
    except ValueError:
        raise InvalidPayload((), "it is not JSON") from None
    return _convert(value, declared, ())


def _convert(value: Any, declared: Any, path: Path) -> Any:
    origin = typing.get_origin(declared) or declared
    arguments = typing.get_args(declared)
    if declared is Any or declared is object:
        return value
    if isinstance(declared, typing.TypeAliasType):
        return _convert(value, declared.__value__, path)
    if isinstance(declared, typing.NewType):
        return _convert(value, declared.__supertype__, path)
    if origin is typing.Annotated:
        return _convert(value, arguments[0], path)
    if origin is typing.Union:
        return _one_of(value, arguments, path)
    if origin is Literal:
        if value in arguments:
            return value
        raise InvalidPayload(path, f"expected one of {arguments}")
    if _is_model(declared):
        return _model(json.dumps(value), declared, path)
    if dataclasses.is_dataclass(origin) or typing.is_typeddict(origin):
        return _record(value, origin, path)
    if origin in (list, set, frozenset, tuple, Sequence):
        return _collection(value, origin, arguments, path)
    if origin in (dict, Mapping):
        return _mapping(value, arguments or (str, Any), path)
    return _scalar(value, declared, path)


def _is_model(declared: Any) -> bool:
    return hasattr(declared, "model_validate_json")


def _model(text: str, model: Any, path: Path) -> Any:
    try:
        return model.model_validate_json(text)
    except ValueError as error:
        first = typing.cast(Any, error).errors()[0]
    raise InvalidPayload((*path, *first["loc"]), first["msg"])


def _one_of(value: Any, alternatives: tuple[Any, ...], path: Path) -> Any:
    if type(value) in alternatives:
        return value
    errors = []
    for alternative in alternatives:
        try:
            return _convert(value, alternative, path)
        except InvalidPayload as error:
            errors.append(error)
    raise max(errors, key=lambda error: len(error.path))


@functools.cache
def _fields(record: Any) -> dict[str, tuple[Any, bool]]:
    """Returns the type of each field, and whether the field is required."""
    types = typing.get_type_hints(record)
    if typing.is_typeddict(record):
        return {name: (types[name], name in record.__required_keys__) for name in types}
    missing = dataclasses.MISSING
    return {
        it.name: (types[it.name], it.default is it.default_factory is missing)
        for it in dataclasses.fields(record)
        if it.init
    }


def _record(value: Any, record: Any, path: Path) -> Any:
    """Unknown fields are ignored, so that a sender can add one."""
    if not isinstance(value, dict):
        raise InvalidPayload(path, "expected an object")
    values = {}
    for name, (declared, is_required) in _fields(record).items():
        if name in value:
            values[name] = _convert(value[name], declared, (*path, name))
        elif is_required:
            raise InvalidPayload((*path, name), "it is missing")
    return record(**values)


def _collection(value: Any, origin: Any, arguments: tuple[Any, ...], path: Path) -> Any:
    if not isinstance(value, list):
        raise InvalidPayload(path, "expected an array")
    if origin is not tuple or not arguments or arguments[-1] is ...:
        arguments = (arguments[:1] or (Any,)) * len(value)
    if len(arguments) != len(value):
        raise InvalidPayload(path, f"expected {len(arguments)} elements")
    items = [
        _convert(item, arguments[index], (*path, index))
        for index, item in enumerate(value)
    ]
    return items if origin is Sequence else origin(items)


def _mapping(value: Any, arguments: tuple[Any, ...], path: Path) -> dict[Any, Any]:
    if not isinstance(value, dict):
        raise InvalidPayload(path, "expected an object")
    key_type, item_type = arguments
    return {
        _convert(key, key_type, path): _convert(item, item_type, (*path, key))
        for key, item in value.items()
    }


def _scalar(value: Any, declared: Any, path: Path) -> Any:
    is_enum = isinstance(declared, enum.EnumType)
    if not is_enum and declared not in (str, int, float, bool, type(None), *_FROM_TEXT):
        raise TypeError(f"a payload cannot have the type {declared!r}")
    is_number = type(value) in (int, _Number)
    with suppress(ValueError, ArithmeticError):
        if is_enum:
            return declared(value)
        if type(value) is declared:
            return value
        if is_number and declared in (float, Decimal):
            return declared(getattr(value, "text", value))
        if isinstance(value, str) and declared in _FROM_TEXT:
            return _FROM_TEXT[declared](value)
        # Node.js sends a bigint as a string, and so is each key of a JSON object.
        if isinstance(value, str) and declared is int and re.fullmatch(r"-?\d+", value):
            return int(value)
    raise InvalidPayload(path, f"expected a value of the type {declared.__name__}")
