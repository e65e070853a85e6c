"""Quotes the values and names in the worker's own statements."""

import os
import re


def default_schema() -> str:
    return os.environ.get("EVENTS_SCHEMA") or "pillion"


def quoted_schema(schema: str) -> str:
    if not re.fullmatch(r"[\w-]+", schema):
        raise ValueError("the name of a schema can have only letters, digits, _ and -")
    return f'"{schema}"'


def call(schema: str, function: str, *arguments: object) -> str:
    """Returns the call of one of the subscription's SQL functions."""
    values = ", ".join(map(literal, arguments))
    return f"{quoted_schema(schema)}.received_events_{function}({values})"


def literal(value: object) -> str:
    """Quotes a value, so that a statement needs no driver's placeholders."""
    if value is None:
        return "NULL"
    if isinstance(value, list):
        return f"ARRAY[{', '.join(map(literal, value))}]" if value else "'{}'"
    if isinstance(value, int | float):
        return repr(min(value, 1 << 63))
    # PostgreSQL rejects NUL and half of a surrogate pair.
    text = str(value).replace("\0", "").encode(errors="replace").decode()
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
