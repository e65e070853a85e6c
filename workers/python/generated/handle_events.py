"""Pillion's worker for Django, version 4.

`pillion generate worker django` writes this file and the folder `_events`, so do not
edit them. `manage.py handle_events` calls the handlers in the setting EVENT_HANDLERS.
"""

from ._events.django import (
    Batch,
    Command,
    Discard,
    Event,
    RetryAfter,
    Worker,
    cancel,
    captured_events,
    emit,
    schedule,
)

__all__ = [
    "Batch",
    "Command",
    "Discard",
    "Event",
    "RetryAfter",
    "Worker",
    "cancel",
    "captured_events",
    "emit",
    "schedule",
]
