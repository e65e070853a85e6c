# mypy: disable-error-code="import-untyped"
"""Sends, schedules and cancels events in the current `transaction.atomic`."""

from datetime import datetime, time
from typing import Any

from django.core.serializers.json import DjangoJSONEncoder
from django.db import connections, transaction

from .. import _outbox
from .._adapters.base import NoTransaction
from .._encoding import as_json, to_json
from .._sending import scheduled_context, selector, send
from .._trace_context import trace_context
from . import _defaults
from ._testing import create_tables_for_tests


def emit(
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    *,
    using: str | None = None,
) -> None:
    """Publishes an event to the topic outbox.event.<aggregate> if `atomic` commits.

    Outside a transaction, it raises TransactionManagementError.
    """
    event = [*selector(aggregate, key, event_type), to_json(payload, _as_json)]
    _send(_outbox.emit(_defaults.schema(), event, trace_context()), using)


def schedule(
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    when: _outbox.When,
    *,
    using: str | None = None,
    new_trace: bool = False,
) -> None:
    """Like `emit`, but publishes the event later.

    `when` is a datetime with a time zone, a timedelta, or a delay such as "15 minutes".
    With `new_trace`, the event starts a trace of its own, and keeps only the baggage.
    """
    event = [*selector(aggregate, key, event_type), to_json(payload, _as_json)]
    context = scheduled_context(new_trace)
    _send(_outbox.schedule(_defaults.schema(), event, when, context), using)


def cancel(
    aggregate: str, key: object, event_type: str, *, using: str | None = None
) -> bool:
    """Deletes a key's scheduled events of this type.

    It returns False if there are none, as after they were sent.
    """
    events = selector(aggregate, key, event_type)
    return bool(_send(_outbox.cancel(_defaults.schema(), events), using))


def _send(query: _outbox.Query, using: str | None) -> Any:
    alias = _defaults.alias(using)
    create_tables_for_tests(alias)
    try:
        with connections[alias].cursor() as cursor:
            return send(cursor, query)
    except NoTransaction:
        raise transaction.TransactionManagementError(
            f"emit, schedule and cancel need a transaction, but the database {alias!r} "
            "has none, so they would commit separately from your data. Call them "
            "inside `transaction.atomic`, together with your changes"
        ) from None


def _as_json(value: object) -> object:
    """Converts values as a JsonResponse does, but keeps the microseconds of a time."""
    if isinstance(value, datetime | time):
        return value.isoformat().replace("+00:00", "Z")
    try:
        return DjangoJSONEncoder().default(value)
    except TypeError:
        return as_json(value)
