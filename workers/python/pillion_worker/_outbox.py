"""The statements that send, schedule and cancel events.

Pillion's own schemas have SQL functions for that. Any other schema has only the tables.
"""

import re
from dataclasses import dataclass
from datetime import datetime, timedelta

from ._sql import quoted_schema

type When = datetime | timedelta | str
type Values = list[str | None]

# The casts let each driver pass every parameter as text.
_TEXT = "CAST(%s AS text)"
_EVENT = f"{_TEXT}, {_TEXT}, {_TEXT}, CAST({_TEXT} AS jsonb)"
_DUE = f"coalesce(CAST({_TEXT} AS timestamptz), now() + CAST({_TEXT} AS interval))"
_COLUMNS = "id, aggregatetype, aggregateid, type, payload"
_CONTEXT = (
    f"coalesce({_TEXT}, nullif(current_setting('pillion.taken_context', true), ''))"
)


@dataclass(frozen=True, slots=True)
class Query:
    sql: str
    """Each of its parameters is `%s`."""
    parameters: Values
    is_question: bool = False
    """Whether the caller needs to know if it has returned a row."""


def emit(schema: str, event: Values, context: str | None) -> Query:
    """`event` has the aggregate, the key, the type and the payload."""
    name = quoted_schema(schema)
    if _has_functions(schema):
        sql = f"SELECT {name}.emit({_EVENT}, {_TEXT})"
    else:
        sql = (
            f"INSERT INTO {name}.outbox ({_COLUMNS}, tracingspancontext) "
            f"VALUES (gen_random_uuid(), {_EVENT}, {_CONTEXT})"
        )
    return Query(sql, [*event, context])


def schedule(schema: str, event: Values, when: When, context: str | None) -> Query:
    name = quoted_schema(schema)
    if _has_functions(schema):
        sql = f"SELECT {name}.schedule({_EVENT}, {_DUE}, {_TEXT})"
    else:
        sql = (
            f"INSERT INTO {name}.scheduled_events "
            f"({_COLUMNS}, deliver_at, tracingspancontext) "
            f"VALUES (gen_random_uuid(), {_EVENT}, {_DUE}, {_CONTEXT})"
        )
    return Query(sql, [*event, *_time_and_delay(when), context])


def cancel(schema: str, selector: Values) -> Query:
    """`selector` has the aggregate, the key and the type."""
    name = quoted_schema(schema)
    if _has_functions(schema):
        sql = f"SELECT 1 WHERE {name}.cancel({_TEXT}, {_TEXT}, {_TEXT})"
    else:
        sql = (
            f"DELETE FROM {name}.scheduled_events WHERE aggregatetype = {_TEXT} "
            f"AND aggregateid = {_TEXT} AND type = {_TEXT} RETURNING 1"
        )
    return Query(sql, selector, is_question=True)


def _has_functions(schema: str) -> bool:
    return re.fullmatch("pillion(_[a-z0-9_]*)?", schema) is not None


def _time_and_delay(when: When) -> Values:
    match when:
        case str():
            return [None, when]
        case timedelta():
            return [None, f"{when.total_seconds():f} seconds"]
        case datetime() if when.utcoffset() is not None:
            return [when.isoformat(), None]
        case datetime():
            raise ValueError(
                "the time has no time zone, so it could be UTC or local time. Pass an "
                "aware datetime, such as datetime.now(UTC) + delay, or a timedelta"
            )
    raise TypeError('expected a datetime, a timedelta, or a delay such as "15 minutes"')
