"""Sends, schedules and cancels events in the caller's transaction."""

from collections.abc import Callable, Coroutine
from typing import Any, Protocol, overload

from . import _outbox
from ._adapters import sender_for
from ._adapters.base import NoTransaction, Sender
from ._attempt import current_attempt
from ._coroutines import run_blocking
from ._encoding import to_json, to_text
from ._outbox import Query, Values, When
from ._plain import schema_of_connection
from ._sql import default_schema
from ._trace_context import baggage_only, trace_context, untraced


class _AsyncDatabase(Protocol):
    @property
    def execute(self) -> Callable[..., Coroutine[Any, Any, Any]]: ...


@overload
def emit(  # type: ignore[overload-overlap]
    db: _AsyncDatabase,
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    *,
    schema: str | None = None,
) -> Coroutine[Any, Any, None]: ...
@overload
def emit(
    db: object,
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    *,
    schema: str | None = None,
) -> None: ...
def emit(
    db: Any,
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    *,
    schema: str | None = None,
) -> Any:
    """Publishes an event to the topic outbox.event.<aggregate> if `db` commits.

    `db` is a session or connection of SQLAlchemy, or a connection or cursor of psycopg,
    psycopg2 or asyncpg. If it is async, await the result. A pool, or a connection that
    is outside a transaction, is refused with a RuntimeError.
    """
    event = [*selector(aggregate, key, event_type), to_json(payload)]
    return send(db, _outbox.emit(_schema(db, schema), event, trace_context()))


@overload
def schedule(  # type: ignore[overload-overlap]
    db: _AsyncDatabase,
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    when: When,
    *,
    schema: str | None = None,
    new_trace: bool = False,
) -> Coroutine[Any, Any, None]: ...
@overload
def schedule(
    db: object,
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    when: When,
    *,
    schema: str | None = None,
    new_trace: bool = False,
) -> None: ...
def schedule(
    db: Any,
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    when: When,
    *,
    schema: str | None = None,
    new_trace: bool = False,
) -> Any:
    """Like `emit`, but publishes the event later.

    `when` is a datetime with a time zone, a timedelta, or a delay such as "15 minutes".
    With `new_trace`, the event starts a trace of its own, and keeps only the baggage.
    """
    event = [*selector(aggregate, key, event_type), to_json(payload)]
    context = scheduled_context(new_trace)
    return send(db, _outbox.schedule(_schema(db, schema), event, when, context))


@overload
def cancel(  # type: ignore[overload-overlap]
    db: _AsyncDatabase,
    aggregate: str,
    key: object,
    event_type: str,
    *,
    schema: str | None = None,
) -> Coroutine[Any, Any, bool]: ...
@overload
def cancel(
    db: object,
    aggregate: str,
    key: object,
    event_type: str,
    *,
    schema: str | None = None,
) -> bool: ...
def cancel(
    db: Any,
    aggregate: str,
    key: object,
    event_type: str,
    *,
    schema: str | None = None,
) -> Any:
    """Deletes a key's scheduled events of this type.

    It returns False if there are none, as after they were sent.
    """
    events = selector(aggregate, key, event_type)
    return send(db, _outbox.cancel(_schema(db, schema), events))


def selector(aggregate: str, key: object, event_type: str) -> Values:
    return [to_text(aggregate), to_text(key), to_text(event_type)]


def scheduled_context(new_trace: bool) -> str | None:
    context = trace_context()
    if not new_trace:
        return context
    # Without OpenTelemetry, only the handler's event has the baggage.
    attempt = current_attempt.get()
    return baggage_only(context or (attempt.trace_context if attempt else None))


def send(db: object, query: Query) -> Any:
    """Runs the query in the caller's transaction. The result is async if `db` is."""
    sender = sender_for(db)
    if not sender.is_async:
        return run_blocking(_run(sender, query))
    sending = sender.start(_run(sender, query))
    if attempt := current_attempt.get():
        attempt.expect_await(sending)
    return sending


async def _run(sender: Sender, query: Query) -> bool | None:
    connection = await sender.connection()
    attempt = current_attempt.get()
    if attempt is None or connection is not attempt.lent:
        if attempt and attempt.is_handling:
            with untraced():
                await sender.run(Query(attempt.sending_check_sql, []))
        if not sender.reports_transaction(connection):
            await _require_transaction(sender)
    await sender.flush()
    return await sender.run(query)


async def _require_transaction(sender: Sender) -> None:
    """Asks the server. A transaction's id outlasts its statement only inside one."""
    await sender.run(Query("SELECT pg_current_xact_id()", []))
    has_id = "SELECT 1 WHERE pg_current_xact_id_if_assigned() IS NOT NULL"
    if not await sender.run(Query(has_id, [], is_question=True)):
        raise NoTransaction


def _schema(db: object, given: str | None) -> str:
    """Returns the given schema, or else the connection's, the handler's or the default."""
    attempt = current_attempt.get()
    fallback = attempt.options.schema if attempt else default_schema()
    return given or schema_of_connection(db) or fallback
