"""Pillion's worker for Python, version 3. `pillion generate worker` writes this file, so do not edit it.

It sends and handles events with psycopg 3 or SQLAlchemy, and Django's command builds on it. For traces, start the
service with `opentelemetry-instrument`.

The logic is written once, as coroutines. With a synchronous driver they never suspend, and `_run_blocking` runs them.
"""

import asyncio
import contextvars
import copy
import dataclasses
import enum
import faulthandler
import functools
import importlib
import inspect
import json
import logging
import math
import os
import queue
import re
import selectors
import signal
import socket
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import KW_ONLY, dataclass
from datetime import UTC, date, datetime, timedelta
from datetime import time as time_of_day
from decimal import Decimal
from typing import Any, NoReturn, Protocol, Self, overload
from uuid import UUID
from weakref import WeakKeyDictionary

# A service that uses SQLAlchemy or Django may have another driver.
with suppress(ImportError):
    import psycopg

try:
    from opentelemetry import context, metrics, propagate, trace

    HAS_OPENTELEMETRY = True
except ImportError:
    HAS_OPENTELEMETRY = False

VERSION = 3
SCHEMA = os.environ.get("EVENTS_SCHEMA") or "pillion"  # The schema of the service's outbox and received events.
HEARTBEAT_SECONDS = 5
STATEMENT_SECONDS = 30  # The limit for the worker's own statements, after which a connection counts as dead.
ABANDONED_MAX = 10  # The number of hanging handlers at which a worker ends.
DURATION_BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10, 30, 60]
_IN_TRANSACTION = 2  # This is libpq's status PQTRANS_INTRANS.
_NO_TRANSACTION = (
    "emit, schedule and cancel need a transaction, but got a pool or a connection without one, so they would commit "
    "separately from your data. Begin a transaction, as in `with db.transaction():`, and pass its connection or "
    "session. SQLAlchemy begins none at the isolation level AUTOCOMMIT"
)

type Event = dict[str, Any]
type Database = psycopg.Connection[dict[str, Any]]
type AsyncDatabase = psycopg.AsyncConnection[dict[str, Any]]
type Handler = Callable[[Any, Event], object]
type Handlers = Mapping[str, Handler | Batch] | Handler
type _Report = tuple[list[int], int, str, str, float | None]  # The arguments of the SQL function `_report`.

log = logging.getLogger(__name__)
_schemas: WeakKeyDictionary[object, str] = WeakKeyDictionary()
_attempt: contextvars.ContextVar[_Attempt | None] = contextvars.ContextVar("attempt", default=None)
# The inner transactions that the running code has begun, or was started in.
_enclosing: contextvars.ContextVar[tuple[_InnerTransaction, ...]] = contextvars.ContextVar("enclosing", default=())


# Sending


class _AsyncExecutor(Protocol):
    @property
    def execute(self) -> Callable[..., Coroutine[Any, Any, Any]]: ...


def connect(url: str | None = None, schema: str | None = None) -> Database:
    """Connects to `url` or DATABASE_URL. The events that are sent through this connection use `schema`."""
    db: Database = psycopg.connect(**_connection_options(url))
    if schema:
        _schemas[db] = schema
    return db


@contextmanager
def transaction(db: Database, span_name: str) -> Iterator[None]:
    """A transaction for sending events outside a handler. They continue the trace of its span."""
    with ExitStack() as stack:
        if HAS_OPENTELEMETRY:
            stack.enter_context(trace.get_tracer(__name__).start_as_current_span(span_name))
        with db.transaction():
            share_trace_context(db)
            yield
            # This fails after an ignored SQL error, whereas COMMIT would silently roll back.
            with _untraced():
                db.execute("SELECT")


@overload
def emit(  # type: ignore[overload-overlap]
    db: _AsyncExecutor, aggregate: str, key: object, event_type: str, payload: object, *, schema: str | None = None
) -> Coroutine[Any, Any, None]: ...
@overload
def emit(
    db: object, aggregate: str, key: object, event_type: str, payload: object, *, schema: str | None = None
) -> None: ...
def emit(db: Any, aggregate: str, key: object, event_type: str, payload: object, *, schema: str | None = None) -> Any:
    """Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits.

    `db` is a session or connection of SQLAlchemy, or a connection or cursor of psycopg, psycopg2 or asyncpg. If it is
    async, await the result. A pool, or a connection that is outside a transaction, is refused with a RuntimeError.
    """
    # This does not call the SQL function `emit`, which exists only in pillion's own schemas.
    sql = f"""INSERT INTO {_schema(db, schema)}.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
        VALUES (gen_random_uuid(), %s, %s, %s, CAST(CAST(%s AS text) AS jsonb),
                coalesce(%s, nullif(current_setting('pillion.taken_context', true), '')))"""
    return _execute(db, sql, [_text(aggregate), _text(key), _text(event_type), _json(payload), trace_context()])


@overload
def schedule(  # type: ignore[overload-overlap]
    db: _AsyncExecutor,
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    when: datetime | timedelta | str,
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
    when: datetime | timedelta | str,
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
    when: datetime | timedelta | str,
    *,
    schema: str | None = None,
    new_trace: bool = False,
) -> Any:
    """Like `emit`, but publishes the event at a time, or after a delay such as "15 minutes".

    With `new_trace`, the event starts a trace of its own, instead of continuing the current one.
    """
    if isinstance(when, timedelta):
        when = f"{when.total_seconds():f} seconds"
    at, delay = (None, when) if isinstance(when, str) else (when.astimezone().isoformat(), None)
    sql = f"""SELECT {_schema(db, schema)}.schedule(%s, CAST(%s AS text), %s, CAST(CAST(%s AS text) AS jsonb),
        coalesce(CAST(CAST(%s AS text) AS timestamptz), now() + CAST(CAST(%s AS text) AS interval)), %s)"""
    event = [_text(aggregate), _text(key), _text(event_type), _json(payload)]
    return _execute(db, sql, [*event, at, delay, "" if new_trace else trace_context()])


@overload
def cancel(  # type: ignore[overload-overlap]
    db: _AsyncExecutor, aggregate: str, key: object, event_type: str, *, schema: str | None = None
) -> Coroutine[Any, Any, bool]: ...
@overload
def cancel(db: object, aggregate: str, key: object, event_type: str, *, schema: str | None = None) -> bool: ...
def cancel(db: Any, aggregate: str, key: object, event_type: str, *, schema: str | None = None) -> Any:
    """Deletes a key's scheduled events of this type. Returns False if there are none, as after they were sent."""
    sql = f"SELECT 1 WHERE {_schema(db, schema)}.cancel(%s, CAST(%s AS text), %s)"
    return _execute(db, sql, [_text(aggregate), _text(key), _text(event_type)], fetches=True)


def share_trace_context(db: Database) -> None:
    """Makes the current span the parent of the events that this transaction sends or schedules without `emit`."""
    if lines := trace_context():
        with _untraced():
            db.execute("SELECT set_config('pillion.taken_context', %s, true)", [lines])


class _NoTransaction(RuntimeError):
    """Django's functions replace this error with one that names Django's fix."""


def _execute(db: Any, sql: str, parameters: list[str | None], fetches: bool = False) -> Any:
    """Runs a statement in the caller's transaction. With `fetches`, the result is whether it has returned a row."""

    async def execute() -> bool | None:
        if not await _is_in_transaction(db):
            raise _NoTransaction(_NO_TRANSACTION)
        # The service's own rows are written first, so that their locks put concurrent events in order.
        if _is_sqlalchemy(db) and hasattr(db, "flush") and not getattr(db, "_flushing", False):
            await _resolved(db.flush())
        return await _run_statement(db, sql, parameters, fetches)

    # An engine, a sessionmaker and psycopg's pools cannot run a statement.
    if not any(hasattr(db, name) for name in ("execute", "cursor", "fetchrow")):
        raise _NoTransaction(_NO_TRANSACTION)
    is_async = hasattr(db, "__aenter__") or inspect.iscoroutinefunction(getattr(db, "execute", None))
    if not is_async:
        return _run_blocking(execute())
    sending: Any = execute()
    sending.__qualname__ = "emit, schedule or cancel"  # Python's warning about a missing `await` shows this.
    if attempt := _attempt.get():
        attempt.expect_await(sending)
    return sending


async def _is_in_transaction(db: Any) -> bool:
    """Unless the driver reports a transaction, the server decides. An id outlasts its statement only inside one."""
    if await _reports_transaction(db):
        return True
    await _run_statement(db, "SELECT pg_current_xact_id()", [], fetches=False)
    has_id = "SELECT 1 WHERE pg_current_xact_id_if_assigned() IS NOT NULL"
    return bool(await _run_statement(db, has_id, [], fetches=True))


async def _reports_transaction(db: Any) -> bool:
    """Whether the driver is known to be in a transaction, or to begin one with its next statement."""
    if _is_sqlalchemy(db):
        if hasattr(db, "get_bind"):
            # A session may choose its database by the kind of statement.
            clause = importlib.import_module("sqlalchemy").text("")
            db = await _resolved(db.connection(bind_arguments={"clause": clause}))
        db = getattr(db, "sync_connection", db).connection.dbapi_connection
    else:
        db = getattr(db, "connection", db)  # It may be a cursor.
    if getattr(db, "autocommit", None) is False:
        return True
    driver = getattr(db, "driver_connection", db)  # SQLAlchemy wraps an async driver.
    if hasattr(driver, "is_in_transaction"):
        return driver.is_in_transaction() is True
    return getattr(getattr(driver, "info", None), "transaction_status", None) == _IN_TRANSACTION


async def _run_statement(db: Any, sql: str, parameters: list[str | None], fetches: bool) -> bool | None:
    if _is_sqlalchemy(db):
        values = {f"p{index}": value for index, value in enumerate(parameters)}
        statement = importlib.import_module("sqlalchemy").text(sql % tuple(f":{name}" for name in values))
        result = await _resolved(db.execute(statement, values))
    elif hasattr(db, "fetchrow"):
        row = await db.fetchrow(sql % tuple(f"${index + 1}" for index in range(len(parameters))), *parameters)
        return row is not None if fetches else None
    else:
        cursor = db if hasattr(db, "execute") else db.cursor()
        result = await _resolved(cursor.execute(sql, parameters)) or cursor
    return await _resolved(result.fetchone()) is not None if fetches else None


def _is_sqlalchemy(db: object) -> bool:
    """Its raw connections do not count, because they behave like a driver's."""
    return any(base.__module__.startswith("sqlalchemy.") for base in type(db).__mro__) and not hasattr(db, "cursor")


def _text(value: object) -> str | None:
    """A member of an enum counts as its value."""
    if isinstance(value, enum.Enum):
        value = value.value
    return None if value is None else str(value)


class _Json(str):
    """A payload that is already encoded."""


def _json(payload: object) -> str:
    return str(payload) if isinstance(payload, _Json) else json.dumps(payload, default=_as_json, allow_nan=False)


def _as_json(value: Any) -> object:
    """A decimal becomes a string, because a receiver would parse a number as a float."""
    match value:
        case Decimal() | UUID():
            return str(value)
        case date() | time_of_day():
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
            return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    raise TypeError(f"a payload cannot contain a value of the type {type(value).__name__}")


def _refuse_lost_numbers(original: object, dumped: object) -> None:
    """Pydantic dumps NaN and infinity as None unless the field is declared as a float."""
    if dumped is None and isinstance(original, float) and not math.isfinite(original):
        raise ValueError("a payload cannot contain NaN or infinity, because JSON has neither. Send None or a string")
    if isinstance(original, dict) and isinstance(dumped, dict):
        original, dumped = list(original.values()), list(dumped.values())
    if isinstance(original, Collection) and isinstance(dumped, list):
        for pair in zip(original, dumped, strict=False):
            _refuse_lost_numbers(*pair)


def _schema(db: object, schema: str | None = None) -> str:
    """Returns the quoted name of the given schema, or else of the connection's, the handler's or the default one."""
    if not schema and _schemas:
        connection = db.connection if isinstance(db, psycopg.Cursor) else db
        schema = _schemas.get(connection) if isinstance(connection, psycopg.Connection) else None
    attempt = _attempt.get()
    schema = schema or (attempt and attempt.worker.schema) or SCHEMA
    if not re.fullmatch(r"[\w-]+", schema):
        raise ValueError("the name of a schema can have only letters, digits, _ and -")
    return f'"{schema}"'


def _connection_options(url: str | None) -> dict[str, Any]:
    """Accepts SQLAlchemy's URLs too. An error does not quote the URL, as libpq's would, because it has the password."""
    url = re.sub(r"^(postgres\w*)\+\w+:", r"\1:", url or os.environ["DATABASE_URL"])
    url = re.sub(r"(?<=[?&])ssl=(?!true)", "sslmode=", url)
    options: dict[str, Any] | None = None
    with suppress(psycopg.Error):
        options = psycopg.conninfo.conninfo_to_dict(url)
    # An unescaped character moves a part of the password into the host or the port.
    if options is None or "@" in options.get("host", "")[1:] or re.search(r"[^\d,]", options.get("port", "")):
        raise ValueError(
            "the database URL is invalid. Write postgresql://USER:PASSWORD@HOST:PORT/DATABASE with libpq's "
            "parameters, and percent-encode the password's special characters"
        )
    # PgBouncer may not keep prepared statements.
    options |= {"autocommit": True, "row_factory": psycopg.rows.dict_row, "prepare_threshold": None}
    return {"connect_timeout": 10, "keepalives_idle": 15, "tcp_user_timeout": 45_000, **options}


# Handling


class RetryAfter(Exception):
    """A handler raises this to roll back and get its event again after a delay. It does not count as a failure.

    With `whole_type`, no worker takes any event of this type during the delay.
    """

    def __init__(self, seconds: float | timedelta, *, whole_type: bool = False) -> None:
        self.seconds = seconds.total_seconds() if isinstance(seconds, timedelta) else float(seconds)
        self.whole_type = whole_type
        if not math.isfinite(self.seconds):
            raise ValueError("expected a finite number of seconds")
        super().__init__(f"retry after {self.seconds:g} s")


class Discard(Exception):
    """A handler raises this to roll back and discard its event. An operator can see the reason, and redeliver it."""


@dataclass(frozen=True)
class Batch:
    """Lets a handler take a list of up to `size` events of its type in one transaction, with each key's in order."""

    handler: Callable[..., object]
    size: int = 100

    def __post_init__(self) -> None:
        if not 1 <= self.size <= 10_000:
            raise ValueError("the size of a batch must be between 1 and 10000")


def serve(
    service: str,
    handlers: Handlers,
    *,
    url: str | None = None,
    sessions: Callable[..., object] | None = None,
    schema: str | None = None,
    concurrency: int = 1,
    time_limit: float = 60,
    stop_timeout: float = 8,
    given_up: Collection[str] = (),
) -> None:
    """Runs a `Worker` until SIGINT or SIGTERM. Outside the main thread, it runs until the process ends."""
    worker = Worker(
        handlers,
        url=url,
        sessions=sessions,
        schema=schema,
        concurrency=concurrency,
        time_limit=time_limit,
        stop_timeout=stop_timeout,
        given_up=given_up,
    )
    worker._ready.add_done_callback(lambda _: print(f"{service} is waiting for events", flush=True))
    worker._serve()


@dataclass(eq=False, repr=False)
class Worker:
    """Handles events in the background between `start` and `stop`, or in a `with` block. It ignores signals.

    `handlers` has a function for each event type, or for the topic of events without a type. Events of other types
    are set aside until a worker has a handler for them. Pass a single function to get every event.

    In an `async with` block, async handlers run on the caller's event loop.
    """

    handlers: Handlers
    _: KW_ONLY
    url: str | None = None  # The default is DATABASE_URL.
    sessions: Callable[..., object] | None = (
        None  # SQLAlchemy's sessionmaker, instead of `url`. Handlers get a session.
    )
    schema: str | None = None  # The default is EVENTS_SCHEMA, or else `pillion`.
    concurrency: int = 1  # The number of keys or batches that are handled at once. Each needs a connection.
    time_limit: float = 60  # The seconds after which an attempt is rolled back and counts as a failure.
    stop_timeout: float = 8  # The seconds for which a stop waits for running handlers.
    given_up: Collection[str] = ()  # The types whose handlers were removed. Their events are ignored.

    def __post_init__(self) -> None:
        if self.concurrency < 1 or not self.time_limit > 0 or not self.stop_timeout >= 0:
            raise ValueError("concurrency and time_limit must be positive, and stop_timeout must not be negative")
        self._functions = f"{_schema(None, self.schema or SCHEMA)}.received_events"
        self._by_type: dict[str | None, Handler | Batch] | None = None
        if isinstance(self.handlers, Mapping):
            given = self.handlers.items()
            self._by_type = {_text(name): it for name, it in given if callable(it) or isinstance(it, Batch)}
        self._given_up = [_text(name) for name in self.given_up]
        if isinstance(self.given_up, str) or set(self._given_up) & set(self._by_type or self._given_up):
            raise ValueError("given_up must be a list of event types that have no handler")
        self._is_async, self._create_connection = self._choose_library()

        self.done: Future[None] = Future()  # It has an exception if the worker has ended by itself.
        self._ready: Future[None] = Future()
        self._process_id: int | None = None
        self._stop_at = math.inf
        self._error: BaseException | None = None
        self._context = contextvars.copy_context()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._main_thread: _MainThread | None = None
        self._slots: list[_Slot] = []
        self._abandoned: list[_Slot] = []
        self._idle = _IdleSlots()
        self._watchdog = _Watchdog()
        self._telemetry = _Telemetry() if HAS_OPENTELEMETRY else None

    def start(self) -> Self:
        """Returns once the worker has reached its database, or after five seconds. It keeps trying either way."""
        if self._process_id is not None:
            raise RuntimeError("a worker can be started only once")
        self._process_id = os.getpid()
        if self._is_async and not self._loop:
            _spawn(self._create_loop())
        _spawn(self._supervise)
        wait([self._ready, self.done], HEARTBEAT_SECONDS, "FIRST_COMPLETED")
        if self._error:
            self.done.result()
        return self

    def stop(self) -> None:
        """Waits for running handlers, and rolls them back after `stop_timeout`."""
        self._begin_stop()
        # A forked child has none of the worker's threads.
        if self._process_id == os.getpid():
            self.done.result()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        self._loop = asyncio.get_running_loop() if self._is_async else None
        return await asyncio.to_thread(self.start)

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.stop)

    def _choose_library(self) -> tuple[bool, Callable[[], _Connection]]:
        """Returns whether the handlers are async, and a function that creates a connection for them."""
        entries = [self.handlers] if self._by_type is None else self._by_type.values()
        functions = [entry.handler if isinstance(entry, Batch) else entry for entry in entries]
        is_async = any(map(inspect.iscoroutinefunction, functions))
        if self.sessions is None:
            return is_async, functools.partial(_PsycopgConnection, _connection_options(self.url), is_async)

        options = getattr(self.sessions, "kw", {})
        if not hasattr(options.get("bind"), "pool") or self.url:
            raise ValueError("sessions must be a sessionmaker or async_sessionmaker with an engine, and replaces url")
        dialect = options["bind"].dialect
        if dialect.driver not in ("psycopg", "psycopg2", "asyncpg"):
            raise ValueError("the engine's driver must be psycopg, psycopg2 or asyncpg")
        if is_async and not dialect.is_async:
            raise ValueError("async handlers need an async_sessionmaker")
        return dialect.is_async, functools.partial(_SqlAlchemyConnection, self.sessions)

    def _create_loop(self) -> Callable[[], None]:
        """Returns the function that runs the worker's own event loop until the worker has ended."""
        loop = self._loop = asyncio.new_event_loop()
        loop.set_default_executor(_HandlerExecutor(max_workers=32 + ABANDONED_MAX))
        self.done.add_done_callback(lambda _: loop.call_soon_threadsafe(loop.stop))
        return loop.run_forever

    def _serve(self) -> None:
        """Lends the main thread to the handlers, because a signal can interrupt them only there."""
        if threading.current_thread() is not threading.main_thread():
            return self.start().done.result()
        main_thread = self._main_thread = _MainThread()
        if self._is_async:
            main_thread.submit(self._create_loop())
        self.done.add_done_callback(lambda _: main_thread.release(exit_code=1 if self._error else 0))
        with _handling_signals(self._begin_stop, main_thread.raise_if_interrupted):
            _spawn(self._watchdog.watch, self.time_limit, self.done)
            _spawn(self._supervise)
            main_thread.run()
        # Python waits for the threads of an executor before it exits.
        if any(slot.hangs for slot in self._abandoned):
            _spawn(_exit_later, 1 if self._error else 0)
        return self.done.result()

    @property
    def _is_stopping(self) -> bool:
        return self._stop_at != math.inf

    def _begin_stop(self, *_: object) -> None:
        self._stop_at = min(self._stop_at, time.monotonic() + self.stop_timeout)

    def _fail(self, error: BaseException) -> None:
        log.critical("the worker ends: %r", error)
        self._error = self._error or error
        self._begin_stop()

    def _supervise(self) -> None:
        """Starts the slots, enforces their time limits and wakes them for polls. No handler can block this thread."""
        self._slots = [_HeartbeatSlot(self).start()]
        while time.monotonic() < self._stop_at + 1.5:
            if len(self._slots) == 1 and self._ready.done() and not self._is_stopping:
                handlers = [_HandlerSlot(self).start(on_main_thread=not n) for n in range(self.concurrency)]
                self._slots = self._slots + handlers
            self._slots = [self._check(slot) for slot in self._slots]
            self._idle.poll()
            if self._is_stopping:
                self._idle.wake_all()
                if all(slot.has_ended and not slot.retired_at for slot in self._slots):
                    break
            wait([self._ready] if not self._ready.done() else [self.done], 0.1)
        for slot in self._slots:
            slot.retire("the worker has stopped")
        if self._error:
            self.done.set_exception(self._error)
        else:
            self.done.set_result(None)

    def _check(self, slot: _Slot) -> _Slot:
        """Returns the slot, or its successor if it has exceeded a limit."""
        now, attempt = time.monotonic(), slot.attempt
        if attempt and now > self._stop_at:
            slot.retire("the worker stopped before the handler finished")
        elif attempt and now > attempt.deadline:
            slot.retire(attempt.overdue_reason)
        elif now > slot.deadline:
            slot.retire(f"the database has not responded for {STATEMENT_SECONDS} s")
        if not slot.retired_at or (not slot.has_ended and now < slot.retired_at + 0.5):
            return slot

        self._abandoned = [other for other in [*self._abandoned, slot] if other.hangs]
        if len(self._abandoned) >= ABANDONED_MAX and not self._is_stopping:
            self._fail(RuntimeError(f"{ABANDONED_MAX} handlers hang. Give their calls a timeout, and restart"))
        return type(slot)(self, slot.report).start(on_main_thread=slot.is_on_main_thread and slot.has_ended)

    def _leave_servers_except(self, server: str | None) -> None:
        """A connection to a replaced server may never report an error, so it is cut even if a handler is using it."""
        for slot in self._slots:
            if slot.server not in (None, server):
                slot.retire("the database's server has been replaced, or has become read-only")

    async def _sleep(self, seconds: float) -> None:
        await _resolved((asyncio.sleep if self._loop else time.sleep)(seconds))


class _Slot:
    """A thread or task with one connection at a time. If it exceeds a limit, it is retired and gets a successor."""

    def __init__(self, worker: Worker, report: _Report | None = None) -> None:
        self.worker = worker
        self.report = report  # The outcome of an attempt that the database has yet to record.
        self.attempt: _Attempt | None = None
        self.server: str | None = None  # It identifies the server while the slot is connected.
        self.deadline = math.inf  # The end of the limit for a statement of the worker's own.
        self.retired_at: float | None = None
        self.has_ended = False
        self.is_on_main_thread = False
        self._connection: _Connection | None = None
        self._interrupt: Callable[[], object] = lambda: None

    @property
    def hangs(self) -> bool:
        """Whether the handler of a retired slot still runs."""
        attempt = self.attempt
        return attempt is not None and (not self.has_ended or bool(attempt.threads))

    def start(self, on_main_thread: bool = False) -> Self:
        worker = self.worker
        if worker._loop:
            task = worker._context.copy().run(asyncio.run_coroutine_threadsafe, self._keep_connected(), worker._loop)
            self._interrupt = task.cancel
            return self
        run = functools.partial(worker._context.copy().run, _run_blocking, self._keep_connected())
        if on_main_thread and worker._main_thread:
            self.is_on_main_thread = True
            self._interrupt = worker._main_thread.interrupt
            worker._main_thread.submit(run)
        else:
            _spawn(run)
        return self

    def retire(self, reason: str) -> None:
        """Cuts the connection from any thread, so that its transaction can never commit."""
        if self.retired_at or self.has_ended:
            return
        self.retired_at = time.monotonic()
        if attempt := self.attempt:
            self.report = attempt.conclude(TimeoutError(reason)) or self.report
        elif not self.worker._is_stopping:
            log.warning("reconnecting: %s", reason)
        if connection := self._connection:
            connection.cut()
        ((attempt and attempt.cancel) or self._interrupt)()
        self.worker._idle.wake_all()

    async def work(self, connection: _Connection, session: dict[str, str]) -> None:
        raise NotImplementedError

    async def run(self, connection: _Connection, *statements: str) -> list[dict[str, Any]]:
        self.deadline = time.monotonic() + STATEMENT_SECONDS
        try:
            return await connection.run(*statements)
        finally:
            self.deadline = math.inf

    async def call_alone(self, connection: _Connection, function: str, *arguments: object) -> list[dict[str, Any]]:
        """Calls one of the subscription's SQL functions in a transaction of its own."""
        rows = await self.run(connection, "BEGIN ISOLATION LEVEL READ COMMITTED", self._call(function, *arguments))
        await self.run(connection, "COMMIT")
        return rows

    def _call(self, function: str, *arguments: object) -> str:
        return f"SELECT * FROM {self.worker._functions}_{function}({', '.join(map(_literal, arguments))})"

    async def _keep_connected(self) -> None:
        """After a stop, it connects only to report an outcome."""
        try:
            while not self.retired_at and (self.report or not self.worker._is_stopping):
                try:
                    await self._connect_and_work()
                except Exception as error:  # noqa: BLE001 (Each library has its own errors.)
                    if not self.retired_at:
                        self._explain(error)
                        await self.worker._sleep(1)
        except BaseException as error:  # noqa: BLE001 (`done` reports it.)
            if not self.retired_at:
                self.worker._fail(error)
        finally:
            self.has_ended = True

    async def _connect_and_work(self) -> None:
        worker = self.worker
        connection = self._connection = worker._create_connection()
        types = None if worker._by_type is None else list(worker._by_type)
        sizes = [entry.size if isinstance(entry, Batch) else 1 for entry in (worker._by_type or {}).values()]
        try:
            self.deadline = time.monotonic() + STATEMENT_SECONDS
            with _untraced():
                session = await connection.open(
                    self._call("session", types, sizes, worker.time_limit, worker.concurrency)
                )
            self.deadline, self.server = math.inf, session["server"]
            if not self.retired_at:
                await self.work(connection, session)
        finally:
            self.deadline, self.server = math.inf, None
            await connection.close()

    def _explain(self, error: Exception) -> None:
        state = _sql_state(error)
        if state == "0A000" and "received_events_session" in _error_context(error):
            self.worker._fail(ValueError(f"the worker cannot start: {str(error).splitlines()[0]}"))
        elif state in ("42883", "3F000"):
            advice = "check EVENTS_SCHEMA, upgrade pillion, or run `pillion setup --apply`"
            log.error("%s: %s", advice, str(error).splitlines()[0])
        else:
            log.warning("reconnecting in a second: %s", str(error) or repr(error))
        if state == "25006":
            self.worker._leave_servers_except(None)


class _HeartbeatSlot(_Slot):
    """Requests the event types, and wakes an idle slot when events arrive."""

    async def work(self, connection: _Connection, session: dict[str, str]) -> None:
        worker = self.worker
        worker._leave_servers_except(self.server)
        # Through a pooler, the process ids differ and LISTEN does not work.
        (backend,) = await self.run(connection, "BEGIN", "SELECT pg_backend_pid() AS pid")
        is_listening = backend["pid"] == connection.driver.backend_pid
        await self.run(connection, "LISTEN received_events; COMMIT" if is_listening else "COMMIT")
        worker._idle.poll_seconds = 1 if is_listening else 0.2

        types = None if worker._by_type is None else list(worker._by_type)
        due_at = None
        while not worker._is_stopping and not self.retired_at:
            if due_at is None or time.monotonic() >= due_at:
                rows = await self.call_alone(connection, "heartbeat", types, VERSION, worker._given_up)
                for row in rows if due_at is None else []:
                    log.warning("%s", row["received_events_heartbeat"])
                if not worker._ready.done():
                    worker._ready.set_result(None)
                due_at = time.monotonic() + HEARTBEAT_SECONDS
            if await connection.driver.wait_for_notification(0.2):
                worker._idle.wake()


class _HandlerSlot(_Slot):
    """Makes one attempt after another."""

    async def work(self, connection: _Connection, session: dict[str, str]) -> None:
        worker, idle = self.worker, self.worker._idle
        take = session["take_sql"].split("; ", 1)
        while not self.retired_at:
            if self.report:
                await self.call_alone(connection, "report", *self.report)
                self.report = None
            if worker._is_stopping:
                return

            wake_count = idle.wake_count
            rows = await self._take(connection, take)
            if rows:
                idle.wake_another()
            while rows and not self.retired_at:
                wake_count = idle.wake_count
                rows = await self._attempt(connection, rows, session, take)
            if rows == []:
                await self.run(connection, "COMMIT")
                woken = idle.enter(wake_count)
                if worker._loop:
                    await asyncio.wait([asyncio.wrap_future(woken)])
                else:
                    woken.result()

    async def _take(self, connection: _Connection, take: list[str]) -> list[Event] | None:
        """Returns None if the take has met another transaction, and should be repeated."""
        try:
            return await self.run(connection, *take)
        except Exception as error:
            if not _sql_state(error).startswith("40"):
                raise
        await self.run(connection, "ROLLBACK")
        return None

    async def _attempt(
        self, connection: _Connection, rows: list[Event], session: dict[str, str], take: list[str]
    ) -> list[Event] | None:
        """Handles events, and commits or rolls back. Returns the next ones, if it took them in the commit's round trip."""
        worker = self.worker
        attempt = self.attempt = _Attempt(worker, connection, rows)
        try:
            with worker._watchdog.handler(), attempt.current():
                if attempt.has_new_context:
                    await connection.run(
                        f"SELECT set_config('pillion.taken_context', {_literal(trace_context())}, true)"
                    )
                await connection.handle(attempt)
                attempt.finish()
                next_rows = await connection.commit(session, [] if worker._is_stopping else take)
            attempt.conclude(None)
            self.attempt = None
            return next_rows
        except (Exception, asyncio.CancelledError) as error:
            if self.retired_at:
                raise
            self.report = attempt.conclude(error) or self.report
            self.attempt = None
        await self.run(connection, session["rollback_sql"])
        return None


class _IdleSlots:
    """One idle slot is woken at a time, so that they do not multiply the polls."""

    def __init__(self) -> None:
        self.poll_seconds = 0.2  # A retry sends no notification, and neither does a pooler pass any on.
        self.wake_count = 0
        self._waiting: list[Future[None]] = []
        self._polled_at = 0.0
        self._lock = threading.Lock()

    def enter(self, wake_count: int) -> Future[None]:
        """A slot that was polling when events arrived may have missed them, and does not wait."""
        woken: Future[None] = Future()
        with self._lock:
            if wake_count != self.wake_count and not self._waiting:
                woken.set_result(None)
            else:
                self._waiting.append(woken)
        return woken

    def wake(self) -> None:
        self.wake_count += 1
        self.wake_another()

    def wake_another(self) -> None:
        with self._lock:
            if self._waiting:
                self._waiting.pop().set_result(None)

    def wake_all(self) -> None:
        with self._lock:
            while self._waiting:
                self._waiting.pop().set_result(None)

    def poll(self) -> None:
        if time.monotonic() >= self._polled_at + self.poll_seconds:
            self._polled_at = time.monotonic()
            self.wake_another()


# The quoted texts and the comments of SQL, in which a keyword means nothing.
_NOT_CODE = re.compile(
    r"""(?<!\w)e'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/|(?<!\w)\$(\w*)\$.*?\$\1\$""",
    re.IGNORECASE | re.DOTALL,
)
_CONTROL_WORD = re.compile(r"\b(?:begin|start|commit|end|rollback|abort)\b", re.IGNORECASE)
_BEGIN = re.compile(r"\s*(?:begin(?:\s+(?:work|transaction))?|start\s+transaction)\b([\w\s,]*);?\s*", re.IGNORECASE)
_END = re.compile(r"\s*(?:(commit|end)|rollback|abort)(?:\s+(?:work|transaction))?\s*;?\s*", re.IGNORECASE)
_OTHER_END = re.compile(r"(?:^|;)\s*(?:commit|abort|rollback(?!(?:\s+(?:work|transaction))?\s+to\b))\b", re.IGNORECASE)


@dataclass(eq=False)
class _InnerTransaction:
    savepoint: str
    is_shared: bool = False  # Whether another task or thread has run a statement since it began.


class _Attempt:
    """One call of a handler. It decides which of the handler's statements reach the connection."""

    def __init__(self, worker: Worker, connection: _Connection, rows: list[Event]) -> None:
        self.worker = worker
        self.deadline = time.monotonic() + worker.time_limit
        self.has_new_context = False  # Whether the handler's own SQL needs another trace context than the take has set.
        self.cancel: Callable[[], object] | None = None  # It interrupts a handler that runs outside its slot.
        self.threads: set[Future[Any]] = set()  # The handler's unfinished calls of `asyncio.to_thread`.
        self._connection = connection
        self._seqs, self._id = [row["seq"] for row in rows], rows[0]["attempt"]
        self._name, self._key = rows[0]["type"] or rows[0]["topic"], rows[0]["key"]
        entry: Any = worker.handlers if worker._by_type is None else worker._by_type[self._name]
        events = [_to_event(row) for row in rows]
        self._handler: Any = entry.handler if isinstance(entry, Batch) else entry
        self._argument = events if isinstance(entry, Batch) else events[0]

        self._is_open = True
        self._violation: Exception | None = None  # It fails the attempt even if the handler catches it.
        self._inner: list[_InnerTransaction] = []  # The open ones.
        self._inner_count = 0
        self._has_undone_others = False  # Whether one has rolled back statements that were not its own.
        self._sendings: list[Coroutine[Any, Any, object]] = []
        self._unconcluded = threading.Lock()
        self._measurement = None
        if worker._telemetry:
            self._measurement = _Measurement(worker._telemetry, self._name, events, isinstance(entry, Batch))
            self.has_new_context = self._measurement.has_new_context

    @property
    def overdue_reason(self) -> str:
        return f"the handler exceeded its time limit of {self.worker.time_limit:g} s"

    @contextmanager
    def current(self) -> Iterator[None]:
        token = self._measurement and context.attach(self._measurement.context)
        try:
            with _attempt.set(self):
                yield
        finally:
            if token:
                context.detach(token)

    async def call(self, *db: object) -> None:
        """The handler gets a copy of the context variables, so that its changes do not reach the next event."""
        variables = contextvars.copy_context()
        result = variables.run(functools.partial(self._handler, *db, self._argument))
        if inspect.isawaitable(result) != self.worker._is_async:
            if inspect.iscoroutine(result):
                result.close()
            raise TypeError("either all handlers of a worker are `async def` functions, or none of them is")
        if self.worker._is_async:
            await asyncio.create_task(_resolved(result), context=variables)

    def check(self) -> None:
        """Raises unless the handler may run another statement."""
        if not self._is_open:
            raise RuntimeError("the statement was refused, because its handler's attempt has ended")
        if self._violation:
            raise self._violation
        # The transaction has ended in a way that was not recognized, so the statement would commit by itself.
        if not self._connection.driver.is_in_transaction:
            self.refuse_end()
        for inner in self._inner:
            inner.is_shared |= inner not in _enclosing.get()

    def expect_await(self, sending: Coroutine[Any, Any, object]) -> None:
        if self._sendings and inspect.getcoroutinestate(self._sendings[-1]) == inspect.CORO_CLOSED:
            del self._sendings[-1]
        self._sendings.append(sending)

    def begin_inner(self) -> _InnerTransaction:
        self._inner_count += 1
        inner = _InnerTransaction(f"pillion_{self._inner_count}")
        _enclosing.set((*(outer for outer in _enclosing.get() if outer in self._inner), inner))
        self._inner.append(inner)
        return inner

    def end_inner(self, inner: _InnerTransaction, is_rollback: bool) -> None:
        self._inner.remove(inner)
        self._has_undone_others |= is_rollback and inner.is_shared

    @contextmanager
    def inner_block(self) -> Iterator[None]:
        """Follows a transaction block for which the library itself uses a savepoint."""
        inner, is_rollback = self.begin_inner(), True
        try:
            yield
            is_rollback = False
        finally:
            self.end_inner(inner, is_rollback)

    def translate(self, sql: str) -> str:
        """Returns the statement to run in the place of a handler's, so that an inner transaction becomes a savepoint."""
        self.check()
        if not _CONTROL_WORD.search(sql):
            return sql
        code = _NOT_CODE.sub(" ", sql)
        if begin := _BEGIN.fullmatch(code):
            # PostgreSQL refuses an isolation level that differs from the attempt's.
            modes = f"; SET TRANSACTION {begin[1]}" if begin[1].strip() else ""
            return f"SAVEPOINT {self.begin_inner().savepoint}{modes}"
        if (end := _END.fullmatch(code)) and self._inner:
            inner = [self._inner[-1], *(own for own in _enclosing.get() if own in self._inner)][-1]
            self.end_inner(inner, is_rollback=not end[1])
            return f"{'RELEASE' if end[1] else 'ROLLBACK TO'} {inner.savepoint}"
        if end or _OTHER_END.search(code):
            self.refuse_end()
        return sql

    def refuse_end(self, *_: object) -> NoReturn:
        self._violation = self._violation or RuntimeError(
            "a handler must not commit or roll back the transaction of its event, or close its connection. "
            "Use an inner transaction instead"
        )
        raise self._violation

    def finish(self) -> None:
        """Raises unless the attempt may commit."""
        self.check()
        self._is_open = False
        if self._inner:
            raise RuntimeError("the handler returned before an inner transaction had ended")
        if self._has_undone_others:
            raise RuntimeError(
                "an inner transaction has rolled back while other statements of the handler ran beside it. "
                "Run them inside it, or after it"
            )
        if any(inspect.getcoroutinestate(sending) != inspect.CORO_CLOSED for sending in self._sendings):
            raise RuntimeError("the handler has not awaited a call of emit, schedule or cancel")

    def conclude(self, error: BaseException | None) -> _Report | None:
        """Logs and measures the outcome, and returns what the database must record. Only the first call counts."""
        self._is_open = False
        if not self._unconcluded.acquire(blocking=False):
            return None
        error = error and (self._violation or error)
        # A task group wraps the outcomes of its tasks.
        while isinstance(error, ExceptionGroup) and error.split((RetryAfter, Discard))[1] is None:
            error = max(error.exceptions, key=lambda outcome: getattr(outcome, "seconds", -math.inf))
        subject = f"for the key {self._key!r}"
        if len(self._seqs) > 1:
            subject = f"for a batch of {len(self._seqs)} events, so each is tried alone"
        report: _Report | None = None
        if error is None:
            outcome = "handled"
        elif isinstance(error, RetryAfter):
            outcome = "postponed"
            report = (self._seqs, self._id, "paused" if error.whole_type else outcome, "", error.seconds)
            if error.whole_type:
                log.warning("%r is paused for %g s", self._name, error.seconds)
        elif isinstance(error, Discard) and len(self._seqs) == 1:
            outcome = "discarded"
            report = (self._seqs, self._id, outcome, str(error), None)
            log.warning("%r is discarded %s: %r", self._name, subject, str(error))
        else:
            outcome = "failed"
            report = (self._seqs, self._id, outcome, repr(error), None)
            log.error("%r failed %s", self._name, subject, exc_info=error)
        if self._measurement:
            self._measurement.end(outcome, error)
        return report


def _to_event(row: dict[str, Any]) -> Event:
    del row["attempt"]
    row["sent_at"] = datetime.fromtimestamp(row["sent_at"], UTC)
    try:
        row["data"] = json.loads(row["payload"] or "null") if row["encoding"] == "utf8" else None
    except ValueError, RecursionError:
        # A Kafka producer can send any text, which the handler still gets as `payload`.
        row["data"] = None
    return row


# Libraries


class _Connection:
    """A connection of the worker's own. A subclass opens it with one library, and lends it to handlers."""

    driver: _Driver
    _socket: socket.socket | None = None

    async def open(self, session_sql: str) -> dict[str, str]:
        """Connects, and returns the statement's row from a transaction that is begun as the service's own are."""
        raise NotImplementedError

    async def handle(self, attempt: _Attempt) -> None:
        raise NotImplementedError

    async def run(self, *statements: str) -> list[dict[str, Any]]:
        return await self.driver.run(*statements)

    async def commit(self, session: dict[str, str], take: list[str]) -> list[Event] | None:
        """Returns the next events, if it has taken them in the same round trip."""
        try:
            rows = await self.run(session["commit_sql"], *take)
            return rows if take else None
        except Exception as error:
            if _sql_state(error) == "25P02":
                raise RuntimeError("the handler ignored an SQL error") from error
            # An error of the take comes after the commit. If its cause remains, the next take reports it.
            if "received_events_next" not in _error_context(error):
                raise
        with suppress(Exception):
            await self.run("ROLLBACK")
        return None

    def attach(self, raw: Any) -> None:
        """A duplicate of the socket lets another thread cut the connection, whatever its driver is doing."""
        is_asyncpg = hasattr(raw, "fetchrow")
        self.driver = _Asyncpg(raw) if is_asyncpg else _Psycopg(raw) if hasattr(raw, "pgconn") else _Psycopg2(raw)
        self._socket = socket.socket(fileno=socket.dup(self.driver.file_descriptor))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in {"TCP_KEEPIDLE": 15, "TCP_KEEPINTVL": 5, "TCP_USER_TIMEOUT": 45_000}.items():
            # Not every system has these options, and a Unix socket has none.
            with suppress(AttributeError, OSError):
                self._socket.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)

    def cut(self) -> None:
        if self._socket:
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)

    async def close(self) -> None:
        if self._socket:
            with self._socket, suppress(Exception):
                await self.driver.close()


class _PsycopgConnection(_Connection):
    def __init__(self, options: dict[str, Any], is_async: bool) -> None:
        self._connect = functools.partial((psycopg.AsyncConnection if is_async else psycopg).connect, **options)

    async def open(self, session_sql: str) -> dict[str, str]:
        self.attach(await _resolved(self._connect()))
        return (await self.run(session_sql))[0]

    async def handle(self, attempt: _Attempt) -> None:
        """Each attempt gets its own object for the same session, so that a late statement can be recognized."""
        raw = self.driver.raw
        lent = object.__new__(_guarded_connection(raw.__class__))
        vars(lent).update(vars(raw), attempt=attempt, cursor_factory=_guarded_cursor(raw.cursor_factory))
        await attempt.call(lent)


@functools.cache
def _guarded_connection(base: type) -> type[Any]:
    class Connection(base):  # type: ignore[misc]
        def wait(self, *arguments: Any, **options: Any) -> Any:
            self.attempt.check()
            return super().wait(*arguments, **options)

        def transaction(self, *arguments: Any, **options: Any) -> Any:
            follow = _follow_async if issubclass(base, psycopg.AsyncConnection) else _follow
            return follow(super().transaction(*arguments, **options), self.attempt)

        def commit(self) -> None:
            self.attempt.refuse_end()

        rollback = close = commit

        def __del__(self) -> None:
            """The session belongs to the worker."""

    return Connection


@contextmanager
def _follow(block: Any, attempt: _Attempt) -> Iterator[object]:
    with block as inner, attempt.inner_block():
        yield inner


@asynccontextmanager
async def _follow_async(block: Any, attempt: _Attempt) -> AsyncIterator[object]:
    async with block as inner:
        with attempt.inner_block():
            yield inner


@functools.cache
def _guarded_cursor(base: type) -> type[Any]:
    class Cursor(base):  # type: ignore[misc]
        def execute(self, query: Any, *arguments: Any, **options: Any) -> Any:
            text = query if isinstance(query, str) else _query_text(query, self)
            translated = self.connection.attempt.translate(text)
            return super().execute(query if translated is text else translated, *arguments, **options)

    return Cursor


def _query_text(query: Any, cursor: Any) -> str:
    """The text of a query that is given as bytes, as a composed object or as a template string."""
    if isinstance(query, bytes):
        return query.decode(errors="replace")
    return str(query.as_string(cursor) if hasattr(query, "as_string") else "?".join(query.strings))


class _SqlAlchemyConnection(_Connection):
    """A session's transactions are savepoints in a transaction that SQLAlchemy never ends."""

    def __init__(self, sessions: Any) -> None:
        self._sessions = sessions
        self._engine = sessions.kw["bind"]
        self._sqlalchemy = importlib.import_module("sqlalchemy")

    async def open(self, session_sql: str) -> dict[str, str]:
        if self._engine.dialect.is_async:
            await self._sqlalchemy.util.greenlet_spawn(self._connect, self._engine.sync_engine)
        else:
            self._connect(self._engine)
        (session,) = await self.run(session_sql)
        await self.run("COMMIT")
        # psycopg 3 would send a BEGIN of its own. The other drivers take their first transaction to be still open.
        if isinstance(self.driver, _Psycopg):
            await _resolved(self.driver.raw.set_autocommit(True))
        return session

    def _connect(self, engine: Any) -> None:
        # A copy of the pool has the service's settings and hooks, but none of its connections or limits.
        pooled = self._pooled = engine.pool.recreate().connect()
        self.attach(pooled.driver_connection)
        self._unused = self._sqlalchemy.Connection(engine, pooled)
        pooled.detach()
        copy.copy(self._unused).exec_driver_sql("SELECT 1")

        def translate(connection: Any, _cursor: Any, sql: str, parameters: Any, *_: object) -> tuple[str, Any]:
            return connection.attempt.translate(sql), parameters

        self._sqlalchemy.event.listen(self._unused, "before_cursor_execute", translate, retval=True)
        for name in ("commit", "rollback"):
            self._sqlalchemy.event.listen(self._unused, name, lambda connection: connection.attempt.refuse_end())

    async def handle(self, attempt: _Attempt) -> None:
        """Each attempt gets its own object for the same connection, so that a late statement can be recognized."""
        connection = bind = copy.copy(self._unused)
        connection.attempt = attempt
        connection.begin()
        self._pooled.commit = self._pooled.rollback = attempt.refuse_end
        if self._engine.dialect.is_async:
            bind = importlib.import_module("sqlalchemy.ext.asyncio").AsyncConnection(self._engine, connection)
        session = self._sessions(bind=bind, join_transaction_mode="create_savepoint")

        # A session with `binds`, or with a method that routes statements, can also choose the engine by itself.
        sync_session = getattr(session, "sync_session", session)
        choose = sync_session.get_bind

        def get_bind(*arguments: object, **options: object) -> object:
            chosen = choose(*arguments, **options)
            return connection if chosen is connection.engine else chosen

        sync_session.get_bind = get_bind
        try:
            await attempt.call(session)
            await _resolved(session.commit())
        finally:
            # SQLAlchemy never again uses a connection on which a statement was cancelled.
            if not self._pooled.is_valid:
                self.cut()


class _Driver:
    """The operations that the worker needs from a driver's connection."""

    def __init__(self, raw: Any) -> None:
        self.raw = raw

    @property
    def backend_pid(self) -> int:
        return int(self.raw.info.backend_pid)

    @property
    def file_descriptor(self) -> int:
        return int(self.raw.fileno())

    @property
    def is_in_transaction(self) -> bool:
        """A lost connection counts too, so that its next statement reports the real cause."""
        return bool(self.raw.info.transaction_status != 0)

    async def run(self, *statements: str) -> list[dict[str, Any]]:
        """Returns the rows of the last statement. Only that one may be a query whose rows matter."""
        raise NotImplementedError

    async def wait_for_notification(self, seconds: float) -> bool:
        raise NotImplementedError

    async def close(self) -> None:
        await _resolved(self.raw.close())


class _Psycopg(_Driver):
    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        self._is_async = isinstance(raw, psycopg.AsyncConnection)
        # Unlike the connection's own cursors, this one has no instrumentation.
        cursor = psycopg.AsyncCursor if self._is_async else psycopg.Cursor
        self._cursor: Any = cursor(raw, row_factory=psycopg.rows.dict_row)

    @property
    def is_in_transaction(self) -> bool:
        return bool(self.raw.pgconn.transaction_status != 0)

    async def run(self, *statements: str) -> list[dict[str, Any]]:
        cursor = self._cursor
        await _resolved(cursor.execute("; ".join(statements), prepare=False))
        while cursor.nextset():
            pass
        return await _resolved(cursor.fetchall()) if cursor.pgresult.ntuples else []

    async def wait_for_notification(self, seconds: float) -> bool:
        notifications = self.raw.notifies(timeout=seconds, stop_after=1)
        return bool([it async for it in notifications] if self._is_async else list(notifications))


class _Psycopg2(_Driver):
    async def run(self, *statements: str) -> list[dict[str, Any]]:
        with importlib.import_module("psycopg2.extensions").cursor(self.raw) as cursor:
            cursor.execute("; ".join(statements))
            names = [column.name for column in cursor.description or []]
            return [dict(zip(names, row, strict=True)) for row in cursor] if names else []

    async def wait_for_notification(self, seconds: float) -> bool:
        if not self.raw.notifies:
            with selectors.DefaultSelector() as selector:
                selector.register(self.raw, selectors.EVENT_READ)
                selector.select(seconds)
            self.raw.poll()
        has_arrived = bool(self.raw.notifies)
        self.raw.notifies.clear()
        return has_arrived


class _Asyncpg(_Driver):
    _notified: asyncio.Event | None = None

    @property
    def backend_pid(self) -> int:
        return int(self.raw.get_server_pid())

    @property
    def file_descriptor(self) -> int:
        return int(self.raw._transport.get_extra_info("socket").fileno())

    @property
    def is_in_transaction(self) -> bool:
        return bool(self.raw.is_closed() or self.raw.is_in_transaction())

    async def run(self, *statements: str) -> list[dict[str, Any]]:
        """asyncpg returns rows only from a single statement, so that needs a round trip of its own."""
        is_query = statements[-1].startswith("SELECT")
        if commands := statements[:-1] if is_query else statements:
            await self.raw.execute("; ".join(commands))
        if statements[-1].startswith("LISTEN"):
            notified = self._notified = asyncio.Event()
            await self.raw.add_listener("received_events", lambda *_: notified.set())
        return [dict(row) for row in await self.raw.fetch(statements[-1])] if is_query else []

    async def wait_for_notification(self, seconds: float) -> bool:
        notified = self._notified or asyncio.Event()
        with suppress(TimeoutError):
            await asyncio.wait_for(notified.wait(), seconds)
        has_arrived = notified.is_set()
        notified.clear()
        return has_arrived

    async def close(self) -> None:
        self.raw.terminate()


def _literal(value: object) -> str:
    """Quotes an argument of the worker's own statements, which need no driver's placeholders that way."""
    if value is None:
        return "NULL"
    if isinstance(value, list):
        return f"ARRAY[{', '.join(map(_literal, value))}]" if value else "'{}'"
    if isinstance(value, int | float):
        return repr(min(value, 1 << 63))
    # PostgreSQL rejects NUL and half of a surrogate pair.
    text = str(value).replace("\0", "").encode(errors="replace").decode()
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def _sql_state(error: BaseException) -> str:
    return getattr(error, "sqlstate", None) or getattr(error, "pgcode", None) or ""


def _error_context(error: BaseException) -> str:
    """The SQL functions in which PostgreSQL has raised an error."""
    return getattr(getattr(error, "diag", error), "context", None) or ""


async def _resolved(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


def _run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends. It needs no event loop, so a handler can start its own."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]
    raise TypeError("an async connection was used like a synchronous one")


# Threads and signals


def _spawn(function: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def _exit_later(exit_code: int) -> None:
    time.sleep(2)
    log.error("exiting, although a handler still runs")
    os._exit(exit_code)


class _HandlerExecutor(ThreadPoolExecutor):
    """A thread outlasts the cancellation of the task that waits for it, so it must count as a hanging handler."""

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        call = super().submit(function, *arguments, **options)
        if attempt := _attempt.get():
            attempt.threads.add(call)
            call.add_done_callback(attempt.threads.discard)
        return call


class _Interrupted(BaseException):
    """Raised in a handler whose attempt was aborted. A handler's `except Exception` does not catch it."""


class _MainThread:
    """Runs one function at a time."""

    def __init__(self) -> None:
        self._calls: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._is_interrupted = False
        self._has_returned = threading.Event()

    def submit(self, function: Callable[[], object]) -> None:
        self._is_interrupted = False
        self._calls.put(function)

    def run(self) -> None:
        while function := self._calls.get():
            function()
        self._has_returned.set()

    def release(self, exit_code: int) -> None:
        self._calls.put(None)
        if not self._has_returned.wait(0.5):
            log.error("exiting, because a handler blocks the main thread")
            os._exit(exit_code)

    def interrupt(self) -> None:
        self._is_interrupted = True
        if os.name == "posix":
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGURG)

    def raise_if_interrupted(self, *_: object) -> None:
        if self._is_interrupted and _attempt.get():
            self._is_interrupted = False
            raise _Interrupted


@contextmanager
def _handling_signals(stop: Callable[..., None], interrupt: Callable[..., None]) -> Iterator[None]:
    """Calls `stop` on SIGINT and SIGTERM, and `interrupt` on SIGURG. A forked child gets the earlier handlers back."""
    stopping = {signal.SIGINT, signal.SIGTERM}
    previous = {number: signal.signal(number, stop) for number in stopping}
    # A handler that hangs in C code keeps Python from calling `stop`, so a thread watches for the signals too.
    reader, writer = socket.socketpair()
    writer.setblocking(False)
    previous_descriptor = signal.set_wakeup_fd(writer.fileno())

    def watch() -> None:
        with reader:
            while numbers := reader.recv(64):
                if stopping.intersection(numbers):
                    stop()

    def restore() -> None:
        if previous:
            signal.set_wakeup_fd(previous_descriptor)
        while previous:
            number, handler = previous.popitem()
            signal.signal(number, handler or signal.SIG_DFL)

    if os.name == "posix":
        previous[signal.SIGURG] = signal.signal(signal.SIGURG, interrupt)
        _call_in_forked_children(restore)
    _spawn(watch)
    try:
        yield
    finally:
        restore()
        writer.close()


def _call_in_forked_children(restore_signals: Callable[[], object]) -> None:
    """SIGINT and SIGTERM are blocked until then, so that a child does not get one with its parent's handlers."""
    masks = threading.local()

    def block() -> None:
        masks.earlier = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM})

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, masks.earlier)

    # Python calls a child's functions in the order of their registration.
    os.register_at_fork(after_in_child=restore_signals)
    os.register_at_fork(before=block, after_in_child=unblock, after_in_parent=unblock)


class _Watchdog:
    """Ends the process if a handler keeps Python's global lock, which stops all threads except faulthandler's timer.

    The timer runs only while a handler does, because it cannot tell a frozen process from a suspended one.
    """

    def __init__(self) -> None:
        self._seconds: float | None = None
        self._lock = threading.Lock()
        self._running_handlers = 0
        self._is_armed = False

    def watch(self, time_limit: float, done: Future[None]) -> None:
        self._seconds = min(time_limit, 1e6) + 10
        while not wait([done], 1).done:
            with self._lock:
                self._restart_timer()
        with self._lock:
            self._seconds = None
            self._restart_timer()

    @contextmanager
    def handler(self) -> Iterator[None]:
        with self._lock:
            self._running_handlers += 1
            if not self._is_armed:
                self._restart_timer()
        try:
            yield
        finally:
            with self._lock:
                self._running_handlers -= 1

    def _restart_timer(self) -> None:
        # The debuggers of PyCharm and VS Code suspend all threads at a breakpoint.
        if self._seconds and self._running_handlers and "pydevd" not in sys.modules:
            faulthandler.dump_traceback_later(self._seconds, exit=True, file=2)
            self._is_armed = True
        elif self._is_armed:
            faulthandler.cancel_dump_traceback_later()
            self._is_armed = False


# Telemetry


class _Telemetry:
    """The tracer and the instruments, by OpenTelemetry's conventions for messaging."""

    def __init__(self) -> None:
        self.tracer = trace.get_tracer(__name__)
        meter = metrics.get_meter(__name__)
        self.duration = meter.create_histogram(
            "messaging.process.duration", "s", explicit_bucket_boundaries_advisory=DURATION_BUCKETS
        )
        self.consumed = meter.create_counter("messaging.client.consumed.messages", "{message}")


class _Measurement:
    """The span of an attempt. It continues a single event's trace and baggage, and links to the traces of a batch."""

    def __init__(self, telemetry: _Telemetry, name: str, events: list[Event], is_batch: bool) -> None:
        self._telemetry, self._count, self._started = telemetry, len(events), time.monotonic()
        carriers = (dict(re.findall("(.+?)=(.*)", event["tracingspancontext"] or "")) for event in events[:128])
        contexts = [propagate.extract(it, context.Context()) if it else context.Context() for it in carriers]
        parent = contexts[0] if len(events) == 1 else context.Context()
        linked = [trace.get_current_span(it).get_span_context() for it in contexts if len(events) > 1]
        self._attributes = {
            "messaging.system": "kafka",
            "messaging.operation.name": "process",
            "messaging.operation.type": "process",
            "messaging.destination.name": events[0]["topic"],
            "pillion.outbox.event_type": name,
        }
        details = {"messaging.message.id": events[0]["id"], "messaging.kafka.message.key": events[0]["key"]}
        if is_batch:
            details = {"messaging.batch.message_count": len(events)}
        attributes = self._attributes | {key: value for key, value in details.items() if value is not None}
        links = [trace.Link(it) for it in linked if it.is_valid]
        self._span = telemetry.tracer.start_span(f"process {name}", parent, trace.SpanKind.CONSUMER, attributes, links)
        self.context = trace.set_span_in_context(self._span, parent)
        has_parent = trace.get_current_span(parent).get_span_context().is_valid
        self.has_new_context = self._span.is_recording() or (self._span.get_span_context().is_valid and not has_parent)

    def end(self, outcome: str, error: BaseException | None) -> None:
        attributes = self._attributes | {"pillion.outcome": outcome}
        if error and outcome == "failed":
            attributes["error.type"] = type(error).__qualname__
            self._span.record_exception(error)
            self._span.set_status(trace.StatusCode.ERROR, repr(error))
        self._span.set_attributes(attributes)
        self._span.end()
        self._telemetry.duration.record(time.monotonic() - self._started, attributes)
        self._telemetry.consumed.add(self._count, attributes)


def trace_context() -> str | None:
    carrier: dict[str, str] = {}
    if HAS_OPENTELEMETRY:
        propagate.inject(carrier)
    return "\n".join(f"{name}={value}" for name, value in carrier.items()) if "traceparent" in carrier else None


@contextmanager
def _untraced() -> Iterator[None]:
    """Keeps the SQL instrumentation from exporting a span for each of the worker's own statements."""
    with ExitStack() as stack:
        if HAS_OPENTELEMETRY:
            stack.callback(context.detach, context.attach(context.set_value("suppress_instrumentation", True)))
        yield


if __name__ == "__main__":
    sys.exit("This file has no handlers. Import `serve` from it in a program of your own, and run that program.")
