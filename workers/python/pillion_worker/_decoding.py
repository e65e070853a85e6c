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
# A float holds any number of 15 digits.
_LONG_NUMBER = re.compile(r"[\d.]{17}")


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
    if _is_model(declared) and not _LONG_NUMBER.search(payload or ""):
        return _validated(declared.model_validate_json, payload or "null", ())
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
        return _literal(value, arguments, path)
    if _is_model(declared):
        return _model(value, declared, path)
    if _is_record(origin):
        return _record(value, origin, arguments, path)
    if origin in (list, set, frozenset, tuple, Sequence):
        return _collection(value, origin, arguments, path)
    if origin in (dict, Mapping):
        return _mapping(value, arguments or (str, Any), path)
    return _scalar(value, declared, path)


def _is_model(declared: Any) -> bool:
    return hasattr(declared, "model_validate_json")


def _model(value: Any, model: Any, path: Path) -> Any:
    """Pydantic reads each fraction of JSON as a float, even for a decimal field."""
    exact = _with_decimals(value)
    if exact == value:
        return _validated(model.model_validate_json, json.dumps(value), path)
    validate = functools.partial(model.model_validate, strict=False)
    return _validated(validate, exact, path)


def _with_decimals(value: Any) -> Any:
    """Replaces the fractions that a float would round."""
    if isinstance(value, dict):
        return {key: _with_decimals(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_decimals(item) for item in value]
    if isinstance(value, _Number) and Decimal(value.text) != Decimal(repr(value)):
        return Decimal(value.text)
    return value


def _validated(validate: Callable[[Any], Any], value: Any, path: Path) -> Any:
    try:
        return validate(value)
    except ValueError as error:
        first = typing.cast(Any, error).errors()[0]
    raise InvalidPayload((*path, *first["loc"]), first["msg"])


def _literal(value: Any, choices: tuple[Any, ...], path: Path) -> Any:
    for choice in choices:
        if value == (choice.value if isinstance(choice, enum.Enum) else choice):
            return choice
    raise InvalidPayload(path, f"expected one of {choices}")


def _one_of(value: Any, alternatives: tuple[Any, ...], path: Path) -> Any:
    """Prefers the alternative that ignores the fewest fields."""
    if type(value) in alternatives:
        return value
    errors = []
    for alternative in sorted(alternatives, key=lambda it: -_known_fields(value, it)):
        try:
            return _convert(value, alternative, path)
        except InvalidPayload as error:
            errors.append(error)
    raise max(errors, key=lambda error: len(error.path))


def _known_fields(value: Any, declared: Any) -> int:
    origin = typing.get_origin(declared) or declared
    if not isinstance(value, dict):
        return 0
    if _is_model(declared):
        fields = declared.model_fields.items()
        return len(value.keys() & {field.alias or name for name, field in fields})
    return len(value.keys() & _fields(origin).keys()) if _is_record(origin) else 0


def _is_record(declared: Any) -> bool:
    return dataclasses.is_dataclass(declared) or typing.is_typeddict(declared)


def _substituted(declared: Any, bound: dict[Any, Any]) -> Any:
    """Fills in the type parameters of a generic dataclass."""
    if isinstance(declared, typing.TypeVar):
        return bound.get(declared, Any)
    if typing.get_origin(declared) and declared.__parameters__:
        return declared[tuple(bound.get(it, Any) for it in declared.__parameters__)]
    return declared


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


def _record(value: Any, record: Any, arguments: tuple[Any, ...], path: Path) -> Any:
    """Unknown fields are ignored, so that a sender can add one."""
    if not isinstance(value, dict):
        raise InvalidPayload(path, "expected an object")
    bound = dict(zip(getattr(record, "__parameters__", ()), arguments, strict=False))
    values = {}
    for name, (declared, is_required) in _fields(record).items():
        if name in value:
            field_type = _substituted(declared, bound)
            values[name] = _convert(value[name], field_type, (*path, name))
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
            return declared(
                _scalar(value, int, path) if issubclass(declared, int) else value
            )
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
