"""Converts an event's key and payload to text."""

import dataclasses
import enum
import json
import math
from collections.abc import Callable, Collection
from datetime import date, time
from decimal import Decimal
from typing import Any
from uuid import UUID


def to_text(value: object) -> str | None:
    """A member of an enum counts as its value."""
    if isinstance(value, enum.Enum):
        value = value.value
    return None if value is None else str(value)


def as_json(value: Any) -> object:
    """Converts a value for which JSON has no type.

    A decimal becomes a string, because a receiver would parse a number as a float.
    """
    match value:
        case Decimal() | UUID():
            return str(value)
        case date() | time():
            return value.isoformat()
        case enum.Enum():
            return value.value
        case set() | frozenset():
            return list(value)
        case _ if hasattr(value, "model_dump"):
            dumped = value.model_dump(mode="json", by_alias=True)
            _refuse_lost_numbers(value.model_dump(by_alias=True), dumped)
            return dumped
        case _ if dataclasses.is_dataclass(value):
            fields = dataclasses.fields(value)
            return {field.name: getattr(value, field.name) for field in fields}
    name = type(value).__name__
    raise TypeError(f"a payload cannot contain a value of the type {name}")


def to_json(payload: object, convert: Callable[[Any], object] = as_json) -> str:
    return json.dumps(payload, default=convert, allow_nan=False)


def _refuse_lost_numbers(original: object, dumped: object) -> None:
    """Pydantic dumps NaN and infinity as None unless the field is a float."""
    if dumped is None and isinstance(original, float) and not math.isfinite(original):
        raise ValueError(
            "a payload cannot contain NaN or infinity, because JSON has neither. "
            "Send None or a string"
        )
    if isinstance(original, dict) and isinstance(dumped, dict):
        original, dumped = list(original.values()), list(dumped.values())
    if isinstance(original, Collection) and isinstance(dumped, list):
        for pair in zip(original, dumped, strict=False):
            _refuse_lost_numbers(*pair)
