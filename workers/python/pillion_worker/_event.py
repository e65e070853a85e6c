"""A received event."""

import json
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, TypedDict, cast

type Row = dict[str, Any]


class Header(TypedDict):
    key: str
    value: str | None


class Event[Data = Any](TypedDict):
    """A received event, as in `event["key"]`.

    If a handler's parameter has the type `Event[Order]`, then `event["data"]` is an
    `Order`. That can be a Pydantic model or a dataclass.

    Each event of an outbox has an id, a type and a key. Only a Kafka producer's record
    can lack them, and then has None.
    """

    id: str
    type: str
    topic: str
    key: str
    data: Data
    """The parsed payload. It is None if the payload is not JSON."""
    payload: str | None
    """The payload as text."""
    sent_at: datetime
    attempts: int
    """The number of earlier failures."""
    error: str | None
    """The reason of the last failure."""
    is_redelivery: bool
    """Whether an operator has had the event delivered again."""
    headers: list[Header]
    encoding: str
    """`base64` if the record's key and payload are binary, and otherwise `utf8`."""
    tracingspancontext: str | None
    seq: int
    partition: int
    record_offset: int


def to_event(row: Row) -> Event:
    """Converts a row of the SQL function `_start`. The payload is not yet parsed."""
    event = row | {
        "data": None,
        "headers": json.loads(row["headers"] or "[]"),
        "sent_at": datetime.fromtimestamp(row["sent_at"], UTC),
    }
    del event["attempt"]
    return cast(Event, event)


def parse_untyped(event: Event) -> Any:
    # A Kafka producer can send any text, which the handler still gets as `payload`.
    with suppress(ValueError, RecursionError):
        if event["encoding"] == "utf8":
            return json.loads(event["payload"] or "null")
    return None
