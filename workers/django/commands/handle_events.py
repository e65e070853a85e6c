"""Pillion's worker for Django, version 3. `pillion generate worker django` writes this file, so do not edit it.

It belongs in APP/management/commands, beside `_events.py`. `manage.py handle_events` calls the handlers in the setting
EVENT_HANDLERS, such as {"OrderPlaced": "shop.handlers.charge"}. For traces, start it with `opentelemetry-instrument`.
"""

import asyncio
import inspect
import json
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import KW_ONLY, dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from asgiref.sync import async_to_sync
from django.conf import settings
from django.core import mail
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.core.serializers.json import DjangoJSONEncoder
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.utils.module_loading import import_string

from . import _events
from ._events import Batch, Discard, Event, RetryAfter

__all__ = ["Batch", "Discard", "Event", "RetryAfter", "Worker", "cancel", "captured_events", "emit", "schedule"]

type Handler = Callable[[Event], object]


def emit(aggregate: str, key: object, event_type: str, payload: object, *, using: str | None = None) -> None:
    """Publishes an event to the topic outbox.event.<aggregate> if the current `transaction.atomic` commits.

    Outside a transaction, it raises TransactionManagementError.
    """
    with _sending_cursor(using) as cursor:
        _events.emit(cursor, aggregate, key, event_type, _encoded(payload), schema=_schema_name())


def schedule(
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    when: datetime | timedelta | str,
    *,
    using: str | None = None,
    new_trace: bool = False,
) -> None:
    """Like `emit`, but publishes the event at a time, or after a delay such as "15 minutes".

    With `new_trace`, the event starts a trace of its own, instead of continuing the current one.
    """
    with _sending_cursor(using) as cursor:
        _events.schedule(
            cursor, aggregate, key, event_type, _encoded(payload), when, schema=_schema_name(), new_trace=new_trace
        )


def cancel(aggregate: str, key: object, event_type: str, *, using: str | None = None) -> bool:
    """Deletes a key's scheduled events of this type. Returns False if there are none, as after they were sent."""
    with _sending_cursor(using) as cursor:
        return bool(_events.cancel(cursor, aggregate, key, event_type, schema=_schema_name()))


@contextmanager
def captured_events(using: str | None = None) -> Iterator[list[Event]]:
    """For tests. When the block ends, the list has the events that it has sent, followed by those that it has scheduled.

    Each has an `aggregate`, a `key`, a `type`, a `payload` and a `deliver_at`. Pillion need not be running.
    """
    _create_tables_for_tests(using)
    schema = _events._schema(None, _schema_name())
    sql = f"""SELECT coalesce(json_agg(e ORDER BY deliver_at NULLS FIRST, seq), '[]')::text AS events FROM (
        SELECT id, seq, aggregatetype AS aggregate, aggregateid AS key, type, payload, NULL AS deliver_at
        FROM {schema}.outbox UNION ALL
        SELECT id, seq, aggregatetype, aggregateid, type, payload, deliver_at FROM {schema}.scheduled_events) e"""

    def read() -> dict[str, Event]:
        return {event["id"]: event for event in json.loads((query(sql, using=using) or {})["events"])}

    earlier = read()
    events: list[Event] = []
    yield events
    for event_id, event in read().items():
        if event_id not in earlier:
            deliver_at = (query("SELECT %s::timestamptz AS time", event["deliver_at"], using=using) or {})["time"]
            events.append({name: event[name] for name in ("aggregate", "key", "type", "payload")})
            events[-1]["deliver_at"] = deliver_at


class Command(BaseCommand):
    help = "Handles received events until SIGINT or SIGTERM."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--database", default=DEFAULT_DB_ALIAS, help="the alias of the service's database")
        parser.add_argument("--concurrency", type=int, default=1, help="the number of keys that are handled at once")
        parser.add_argument("--time-limit", type=float, default=60, help="the seconds that an attempt may take")
        parser.add_argument("--stop-timeout", type=float, default=8, help="the seconds that a stop waits for handlers")

    def handle(self, *args: Any, **options: Any) -> None:
        limits = {name: options[name] for name in ("concurrency", "time_limit", "stop_timeout")}
        try:
            Worker(using=options["database"], **limits)._serve()
        except ValueError as error:
            raise CommandError(error) from error


@dataclass(eq=False, repr=False)
class Worker(_events.Worker):
    """Handles events in background threads between `start` and `stop`, or in a `with` block. It ignores signals.

    `handlers` has a function for each event type, or for the topic of events without a type. Events of other types
    are set aside until a worker has a handler for them. The database's models share the event's transaction.

    The settings EVENT_HANDLERS, EVENTS_SCHEMA and EVENTS_GIVEN_UP are the defaults of the options with those names.
    """

    handlers: Mapping[str, Handler | Batch | str] | None = None  # type: ignore[assignment]
    _: KW_ONLY
    using: str = DEFAULT_DB_ALIAS  # The database, as its alias in the setting DATABASES.

    def __post_init__(self) -> None:
        given = getattr(settings, "EVENT_HANDLERS", {}) if self.handlers is None else self.handlers
        if not given:
            raise ValueError('there are no handlers. Set EVENT_HANDLERS, as in {"OrderPlaced": "shop.handlers.charge"}')
        if self.using not in settings.DATABASES:
            raise ValueError(f"the setting DATABASES has no alias {self.using!r}")
        self.handlers = {name: _synchronous(handler) for name, handler in given.items()}
        self.schema = self.schema or getattr(settings, "EVENTS_SCHEMA", None)
        self.given_up = self.given_up or getattr(settings, "EVENTS_GIVEN_UP", ())
        super().__post_init__()

    def _choose_library(self) -> tuple[bool, Callable[[], _events._Connection]]:
        return False, partial(_DjangoConnection, self.using)


class _DjangoConnection(_events._Connection):
    """Django gives each thread its own connections, so a handler's models use this one."""

    def __init__(self, using: str) -> None:
        self._django: Any = connections[using]
        self._thread = threading.get_ident()
        self._attempt: _events._Attempt | None = None

    async def open(self, session_sql: str) -> dict[str, str]:
        # The connections bypass Django's pool, which hanging handlers would exhaust.
        for connection in connections.all():
            connection.close()
            options = {name: value for name, value in connection.settings_dict["OPTIONS"].items() if name != "pool"}
            connection.settings_dict = {**connection.settings_dict, "OPTIONS": options}
        self._django.ensure_connection()
        self.attach(self._django.connection)
        with transaction.atomic(self._django.alias):
            (session,) = await self.run(session_sql)
        self._django.execute_wrappers.insert(0, self._execute)
        return session

    async def handle(self, attempt: _events._Attempt) -> None:
        # Without autocommit, `atomic` leaves the commit to its caller, and each inner block is a savepoint.
        self._attempt, self._django.autocommit, self._django.run_on_commit = attempt, False, []
        self._django.commit = self._django.rollback = attempt.refuse_end
        block = transaction.atomic(self._django.alias, savepoint=False)
        setattr(block, "_from_testcase", True)  # noqa: B010 (As in Django's tests, an inner block may be durable.)
        self._set_driver_autocommit(False)
        try:
            with block:
                await attempt.call()
                if self._django.needs_rollback:
                    raise RuntimeError("the handler ignored an SQL error, or has marked its transaction for a rollback")
        finally:
            self._attempt, self._django.autocommit, self._django.needs_rollback = None, True, False
            del self._django.commit, self._django.rollback
            self._set_driver_autocommit(True)
            # Django does the same after each request, so that a broken connection is opened again.
            for connection in connections.all(initialized_only=True):
                if connection is not self._django:
                    connection.close_if_unusable_or_obsolete()

    async def commit(self, session: dict[str, str], take: list[str]) -> list[Event] | None:
        if not self._django.run_on_commit:
            return await super().commit(session, take)
        # The functions of `on_commit` must not run in the next event's transaction.
        await super().commit(session, [])
        try:
            self._django.run_and_clear_commit_hooks()
        except Exception:  # noqa: BLE001 (It is logged.)
            _events.log.exception("a function of on_commit has failed, after its event was handled")
        # This resets the session settings that those functions have made.
        with suppress(Exception):
            await self.run("BEGIN", session["rollback_sql"])
        return None

    async def close(self) -> None:
        if self._execute in self._django.execute_wrappers:
            self._django.execute_wrappers.remove(self._execute)
        await super().close()
        connections.close_all()

    def _set_driver_autocommit(self, is_on: bool) -> None:
        """With the driver's autocommit, `iterator` declares a cursor WITH HOLD, which `select_for_update` cannot use.

        Neither driver lets that mode be changed in a transaction. psycopg2 therefore fetches all rows at once.
        """
        if isinstance(self.driver, _events._Psycopg):
            self.driver.raw._autocommit = is_on
        else:
            self._django.settings_dict["DISABLE_SERVER_SIDE_CURSORS"] = True

    def _execute(self, execute: Callable[..., object], sql: Any, *arguments: Any) -> object:
        if threading.get_ident() != self._thread:
            raise RuntimeError("the statement was refused, because it does not come from its handler's thread")
        if self._attempt and isinstance(sql, str):
            sql = self._attempt.translate(sql)
        return execute(sql, *arguments)


def _synchronous(handler: Any) -> Any:
    """The ORM calls of an async handler run in the worker's thread, and so share its transaction."""
    if isinstance(handler, str):
        return _synchronous(import_string(handler))
    if isinstance(handler, Batch):
        return replace(handler, handler=_synchronous(handler.handler))
    if not inspect.iscoroutinefunction(handler):
        return handler

    async def run_cancellably(argument: object) -> None:
        attempt, task = _events._attempt.get(), asyncio.current_task()

        def cancel_task() -> None:
            # The loop is closed once the handler has returned.
            with suppress(RuntimeError):
                if task:
                    task.get_loop().call_soon_threadsafe(task.cancel)

        if attempt:
            attempt.cancel = cancel_task
        await handler(argument)

    # One wrapper must not serve several threads at once.
    return lambda argument: async_to_sync(run_cancellably)(argument)


def query(sql: str, *parameters: Any, using: str | None = None) -> dict[str, Any] | None:
    """Runs a statement, and returns its first row."""
    with connections[_alias(using)].cursor() as cursor:
        cursor.execute(sql, parameters)
        row = cursor.fetchone() if cursor.description else None
        return dict(zip((column[0] for column in cursor.description), row, strict=True)) if row else None


@contextmanager
def _sending_cursor(using: str | None) -> Iterator[Any]:
    _create_tables_for_tests(using)
    alias = _alias(using)
    try:
        with connections[alias].cursor() as cursor:
            yield cursor
    except _events._NoTransaction:
        raise transaction.TransactionManagementError(
            f"emit, schedule and cancel need a transaction, but the database {alias!r} has none, so they would commit "
            "separately from your data. Call them inside `transaction.atomic`, together with your changes"
        ) from None


def _alias(using: str | None) -> str:
    attempt = _events._attempt.get()
    return using or getattr(attempt and attempt.worker, "using", DEFAULT_DB_ALIAS)


def _schema_name() -> str:
    """Returns the running worker's schema, or else the default one."""
    attempt = _events._attempt.get()
    return (attempt and attempt.worker.schema) or getattr(settings, "EVENTS_SCHEMA", _events.SCHEMA)


def _encoded(payload: object) -> _events._Json:
    """Django's own encoder comes first, so that an event has the values of a JsonResponse."""

    def as_json(value: object) -> object:
        try:
            return DjangoJSONEncoder().default(value)
        except TypeError:
            return _events._as_json(value)

    return _events._Json(json.dumps(payload, default=as_json, allow_nan=False))


def _create_tables_for_tests(using: str | None) -> None:
    """Gives a test runner's database the tables and functions for sending, which `pillion setup` creates elsewhere."""
    database = connections[_alias(using)].settings_dict
    is_for_tests = database["NAME"] == database["TEST"].get("NAME") or str(database["NAME"]).startswith("test_")
    # Django's test environment sets `mail.outbox`.
    if not is_for_tests or not hasattr(mail, "outbox"):
        return
    schema = _events._schema(None, _schema_name())
    if query("SELECT 1 WHERE to_regnamespace(%s) IS NULL", schema, using=using):
        sql = f"""DO $test$ BEGIN
            CREATE SCHEMA {schema};
            CREATE TABLE {schema}.outbox (aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
                type varchar(255) NOT NULL, payload jsonb, tracingspancontext text,
                id uuid DEFAULT gen_random_uuid(), seq bigserial);
            CREATE TABLE {schema}.scheduled_events (deliver_at timestamptz NOT NULL, LIKE {schema}.outbox INCLUDING ALL);
            CREATE FUNCTION {schema}.emit(text, text, text, jsonb, text DEFAULT NULL) RETURNS uuid LANGUAGE sql
                AS 'INSERT INTO {schema}.outbox VALUES ($1, $2, $3, $4, $5) RETURNING id';
            CREATE FUNCTION {schema}.schedule(text, text, text, jsonb, timestamptz, text DEFAULT NULL) RETURNS uuid
                LANGUAGE sql AS 'INSERT INTO {schema}.scheduled_events VALUES ($5, $1, $2, $3, $4, $6) RETURNING id';
            CREATE FUNCTION {schema}.cancel(text, text, text) RETURNS boolean LANGUAGE sql AS '
                WITH deleted AS (DELETE FROM {schema}.scheduled_events
                    WHERE (aggregatetype, aggregateid, type) = ($1, $2, $3) RETURNING 1)
                SELECT count(*) > 0 FROM deleted';
        END $test$"""
        query(sql, using=using)
