"""Pillion's worker for Python, version 2. `pillion generate worker python` writes this file, so do not edit it.

It sends and handles events with psycopg 3. For traces, start the service with `opentelemetry-instrument`.
"""

import contextvars
import faulthandler
import importlib
import inspect
import json
import logging
import math
import os
import queue
import re
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, wait
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import KW_ONLY, dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Self
from weakref import WeakKeyDictionary

import psycopg
from psycopg.rows import dict_row
from psycopg.types.json import Jsonb

try:
    from opentelemetry import context, propagate, trace

    HAS_OPENTELEMETRY = True
except ImportError:
    HAS_OPENTELEMETRY = False

VERSION = 2
SCHEMA = os.environ.get("EVENTS_SCHEMA") or "pillion"  # The schema of the service's outbox and received events.
HEARTBEAT_SECONDS = 5
ABANDONED_MAX = 10  # The number of hanging handlers at which a worker ends.

Event = dict[str, Any]
Database = psycopg.Connection[dict[str, Any]]
Handler = Callable[[Database, Event], object]
Handlers = Mapping[str, Handler] | Handler
Failure = tuple[Any, ...]  # An event's number, the error, and optionally the attempt's id.
log = logging.getLogger(__name__)
_schemas: WeakKeyDictionary[Database, str] = WeakKeyDictionary()
_heartbeat_times: WeakKeyDictionary[Database, float] = WeakKeyDictionary()


def connect(url: str | None = None, schema: str | None = None) -> Database:
    """Connects to `url` or DATABASE_URL. The events that are sent through this connection use `schema`."""
    db = psycopg.connect(
        url or os.environ["DATABASE_URL"],
        autocommit=True,
        row_factory=dict_row,
        prepare_threshold=None,  # PgBouncer may not keep prepared statements.
        connect_timeout=10,
        keepalives_idle=15,
        tcp_user_timeout=60_000,
    )
    db.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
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
            raise_if_aborted(db)


def emit(db: Any, aggregate: str, key: str, event_type: str, payload: object, *, schema: str | None = None) -> None:
    """Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits.

    `db` is a connection or cursor of psycopg or psycopg2, or a session or connection of SQLAlchemy.
    """
    # This does not call the SQL function `emit`, which exists only in pillion's own schemas.
    sql = f"""INSERT INTO {_schema(db, schema)}.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
        VALUES (gen_random_uuid(), %s, %s, %s, CAST(%s AS jsonb),
                coalesce(%s, nullif(current_setting('pillion.taken_context', true), '')))"""
    _execute(db, sql, aggregate, key, event_type, _json(db, payload), trace_context())


def schedule(
    db: Any,
    aggregate: str,
    key: str,
    event_type: str,
    payload: object,
    when: datetime | timedelta | str,
    *,
    schema: str | None = None,
) -> None:
    """Like `emit`, but publishes the event at a time, or after a delay such as "15 minutes"."""
    if isinstance(when, timedelta):
        when = f"{when.total_seconds():f} seconds"
    at, delay = (None, when) if isinstance(when, str) else (when.astimezone(), None)
    sql = f"""SELECT {_schema(db, schema)}.schedule(%s, CAST(%s AS text), %s, CAST(%s AS jsonb),
        coalesce(CAST(%s AS timestamptz), now() + CAST(CAST(%s AS text) AS interval)), %s)"""
    _execute(db, sql, aggregate, key, event_type, _json(db, payload), at, delay, trace_context())


def cancel(db: Any, aggregate: str, key: str, event_type: str, *, schema: str | None = None) -> bool:
    """Deletes a key's scheduled events of this type. Returns False if there are none, as after they were sent."""
    sql = f"SELECT 1 WHERE {_schema(db, schema)}.cancel(%s, CAST(%s AS text), %s)"
    return _execute(db, sql, aggregate, key, event_type).fetchone() is not None


def serve(
    service: str,
    handlers: Handlers,
    *,
    url: str | None = None,
    schema: str | None = None,
    concurrency: int = 1,
    time_limit: float = 60,
    stop_timeout: float = 8,
) -> None:
    """Runs a `Worker` until SIGINT or SIGTERM. Outside the main thread, it runs until the process ends."""
    worker = Worker(
        handlers, url=url, schema=schema, concurrency=concurrency, time_limit=time_limit, stop_timeout=stop_timeout
    )
    worker._ready.add_done_callback(lambda _: print(f"{service} is waiting for events", flush=True))
    if threading.current_thread() is threading.main_thread():
        worker._run_on_main_thread()
    else:
        worker.start()
    worker.done.result()


@dataclass(eq=False)
class Worker:
    """Handles events in background threads between `start` and `stop`, or in a `with` block. It ignores signals.

    `handlers` has a function for each event type, or for the topic of events without a type. Events of other types
    are set aside until a worker has a handler for them. Pass a single function to get every event.
    """

    handlers: Handlers
    _: KW_ONLY
    url: str | None = None  # The default is DATABASE_URL.
    schema: str | None = None  # The default is EVENTS_SCHEMA, or else `pillion`.
    concurrency: int = 1  # The number of keys that are handled at once. Each needs a connection.
    time_limit: float = 60  # The seconds after which an attempt is rolled back and counts as a failure.
    stop_timeout: float = 8  # The seconds for which a stop waits for running handlers.

    def __post_init__(self) -> None:
        if self.concurrency < 1 or not self.time_limit > 0 or not self.stop_timeout >= 0:
            raise ValueError("concurrency and time_limit must be positive, and stop_timeout must not be negative")
        _schema(None, self.schema)  # A wrong name fails here instead of in a thread.
        self.url = self.url or os.environ["DATABASE_URL"]
        self.done: Future[None] = Future()  # It has an exception if the worker has ended by itself.
        self._ready: Future[None] = Future()
        self._process_id: int | None = None
        self._stop_at = math.inf
        self._poll_seconds = 0.2
        self._wake = threading.Event()
        self._idle = threading.Lock()
        self._abandoned: set[Future[bool]] = set()
        self._error: BaseException | None = None
        self._context = contextvars.copy_context()
        self._watchdog = _Watchdog()
        self._lent_thread: _HandlerThread | None = None

    def start(self) -> Self:
        """Returns once the worker has reached its database, or after five seconds. It keeps trying either way."""
        if self._process_id is not None:
            raise RuntimeError("a worker can be started only once")
        self._process_id = os.getpid()
        _spawn(self._supervise)
        wait([self._ready, self.done], HEARTBEAT_SECONDS, "FIRST_COMPLETED")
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

    def _begin_stop(self, *_: object) -> None:
        self._stop_at = min(self._stop_at, time.monotonic() + self.stop_timeout)

    def _run_on_main_thread(self) -> None:
        """Lends the main thread to the handlers, because a signal can interrupt them only there."""
        thread = self._lent_thread = _HandlerThread(is_main=True)

        def release_main_thread(_: Future[None]) -> None:
            thread.close()
            if thread.is_busy:
                log.error("exiting, because a handler blocks the main thread")
                os._exit(1 if self._error else 0)

        with _handling_signals(self._begin_stop, thread.raise_if_interrupted):
            self.done.add_done_callback(release_main_thread)
            _spawn(self._watchdog.watch, self.time_limit, self.done)
            _spawn(self._supervise)
            thread.run()
            wait([self.done])

    def _supervise(self) -> None:
        threads = [_spawn(self._keep_connected, self._send_heartbeats, [])]
        while self._stop_at == math.inf and not self._ready.done():
            wait([self._ready], 0.1)
        threads += [_spawn(self._run_slot, None if index else self._lent_thread) for index in range(self.concurrency)]
        while self._stop_at == math.inf:
            time.sleep(0.1)
        self._wake.set()
        for thread in threads:
            thread.join(self._stop_at + 1.5 - time.monotonic())
        if self._error:
            self.done.set_exception(self._error)
        else:
            self.done.set_result(None)

    def _keep_connected(self, work: Callable[[Database], Future[bool] | None], failures: list[Failure]) -> None:
        """`work` returns an aborted attempt that may still use the connection. After a stop, it only records failures."""
        while time.monotonic() < self._stop_at + 1.5 and (self._stop_at == math.inf or failures):
            try:
                with untraced(), ExitStack() as cleanup:
                    if aborted := work(cleanup.enter_context(closing(connect(self.url, self.schema)))):
                        aborted.add_done_callback(partial(_close, cleanup.pop_all()))
            except (psycopg.errors.UndefinedFunction, psycopg.errors.InvalidSchemaName) as error:
                log.error("check EVENTS_SCHEMA, or run `pillion setup --apply`: %s", error.diag.message_primary)
                time.sleep(1)
            except psycopg.Error as error:
                log.warning("reconnecting in a second: %s", error)
                time.sleep(1)
            except BaseException as error:  # noqa: BLE001 (`done` reports it.)
                return self._fail(error)

    def _fail(self, error: BaseException) -> None:
        log.critical("the worker ends: %r", error)
        self._error = self._error or error
        self._begin_stop()

    def _send_heartbeats(self, db: Database) -> None:
        """Requests the event types, and wakes the idle slots when events arrive."""
        _send_heartbeat_if_due(db, self.handlers)
        # Through a pooler, the process ids differ and LISTEN does not work.
        if db.execute("SELECT 1 WHERE pg_backend_pid() = %s", [db.info.backend_pid]).fetchone():
            db.execute("LISTEN received_events")
            self._poll_seconds = 1
        if not self._ready.done():
            self._ready.set_result(None)
        while self._stop_at == math.inf:
            if list(db.notifies(timeout=0.2, stop_after=1)):
                self._wake.set()
            _send_heartbeat_if_due(db, self.handlers)

    def _run_slot(self, thread: _HandlerThread | None) -> None:
        """Handles one event after another. The handlers run in another thread, so that this one can time them."""
        failures: list[Failure] = []  # This outlasts a lost connection.
        handler_thread = thread or _HandlerThread()
        aborted: Future[bool] | None = None

        def work(db: Database) -> Future[bool] | None:
            nonlocal handler_thread, aborted
            _record_failures(db, failures)
            if aborted and not wait([aborted], 0.5).done:
                self._abandon(aborted)
                handler_thread.close()
                handler_thread = _HandlerThread()
            aborted = None

            was_idle = False
            while self._stop_at == math.inf:
                attempt = _Attempt(db, self.handlers, self.time_limit, self._watchdog)
                result = handler_thread.submit(partial(self._context.copy().run, attempt.run))
                if not self._wait_for(result, attempt):
                    failures.extend(attempt.abort(is_stopping=time.monotonic() >= self._stop_at))
                    handler_thread.interrupt()
                    aborted = result
                    return aborted
                has_handled = result.result()
                failures.extend(attempt.failures)
                _record_failures(db, failures)
                if not has_handled:
                    self._sleep_while_idle()
                elif was_idle and self.concurrency > 1:
                    self._wake.set()
                was_idle = not has_handled
            return None

        self._keep_connected(work, failures)
        wait([aborted] if aborted else [], 0.5)
        handler_thread.close()

    def _wait_for(self, result: Future[bool], attempt: _Attempt) -> bool:
        """Returns whether the attempt has ended in time."""
        while not wait([result], 0.1).done:
            if time.monotonic() >= min(attempt.deadline, self._stop_at):
                return False
        return True

    def _sleep_while_idle(self) -> None:
        """The idle slots take turns, so that they do not multiply the polls. A retry sends no notification."""
        with self._idle:
            if self._stop_at == math.inf:
                self._wake.wait(self._poll_seconds)
                self._wake.clear()

    def _abandon(self, result: Future[bool]) -> None:
        self._abandoned.add(result)
        result.add_done_callback(self._abandoned.discard)
        if len(self._abandoned) >= ABANDONED_MAX and self._stop_at == math.inf:
            self._fail(RuntimeError(f"{ABANDONED_MAX} handlers hang. Give their calls a timeout, and restart"))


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


class _Interrupted(BaseException):
    """Raised in a handler whose attempt was aborted. A handler's `except Exception` does not catch it."""


class _HandlerThread:
    """Runs one function at a time. Unlike an executor's thread, it does not keep the process from exiting."""

    def __init__(self, is_main: bool = False) -> None:
        self.is_busy = False
        self._is_main = is_main
        self._is_interrupted = False
        self._calls: queue.SimpleQueue[tuple[Future[bool], Callable[[], bool]] | None] = queue.SimpleQueue()
        if not is_main:
            _spawn(self.run)

    def submit(self, function: Callable[[], bool]) -> Future[bool]:
        result: Future[bool] = Future()
        self._is_interrupted = False
        self._calls.put((result, function))
        return result

    def close(self) -> None:
        self._calls.put(None)

    def interrupt(self) -> None:
        self._is_interrupted = True
        if self._is_main and os.name == "posix":
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGURG)

    def raise_if_interrupted(self, *_: object) -> None:
        if self.is_busy and self._is_interrupted:
            self._is_interrupted = False
            raise _Interrupted

    def run(self) -> None:
        while call := self._calls.get():
            result, function = call
            try:
                # The inner block keeps an interruption from escaping while another exception is being caught.
                try:
                    self.is_busy = True
                    outcome = function()
                finally:
                    self.is_busy = False
                result.set_result(outcome)
            except BaseException as error:  # noqa: BLE001 (The slot raises it again.)
                self.is_busy = False
                result.set_exception(error)


class _Attempt:
    """One transaction, which takes an event and handles it."""

    def __init__(self, db: Database, handlers: Handlers, time_limit: float, watchdog: _Watchdog) -> None:
        self.deadline = time.monotonic() + 60  # The time limit replaces this one once an event has been taken.
        self.failures: list[Failure] = []
        self._db = db
        self._handlers = handlers
        self._time_limit = time_limit
        self._watchdog = watchdog
        self._event: Event | None = None
        self._span: Any = None
        self._is_aborted = False

    def run(self) -> bool:
        """Returns False if no event is ready."""
        db, handlers, schema = self._db, self._handlers, _schema(self._db)
        query = f"""SELECT *, {schema}.received_events_attempt(%s) AS attempt
            FROM {schema}.received_events_take_types(%s::text[])"""
        try:
            # The span ends after the transaction, so that it records a failed commit too.
            with untraced(), ExitStack() as spans, db.transaction():
                event = db.execute(query, [self._time_limit, _event_types(handlers)]).fetchone()
                if event is None:
                    return False
                self._event = dict(event)
                self.deadline = time.monotonic() + self._time_limit
                del event["attempt"]

                name = event["type"] or event["topic"]
                handler = handlers[name] if isinstance(handlers, Mapping) else handlers
                spans.enter_context(consumer_span(name, event))
                self._span = trace.get_current_span() if HAS_OPENTELEMETRY else None
                spans.enter_context(self._watchdog.handler())
                share_trace_context(db)
                if inspect.isawaitable(handler(db, event)):
                    raise TypeError("a handler cannot be async")
                if db.info.transaction_status != psycopg.pq.TransactionStatus.INTRANS:
                    raise_if_aborted(db)
        except Exception as error:
            if self._event is None:
                raise
            if not self._is_aborted:
                log.exception("%r failed for the key %r", self._event["type"], self._event["key"])
                self.failures.append((self._event["seq"], repr(error).replace("\0", "")))
        return True

    def abort(self, is_stopping: bool) -> list[Failure]:
        """Cuts the connection, so that the transaction can never commit. Returns the failure to record."""
        self._is_aborted = True
        with suppress(OSError, psycopg.Error), socket.socket(fileno=socket.dup(self._db.fileno())) as connection:
            connection.shutdown(socket.SHUT_RDWR)
        if self._event is None:
            return []

        reason = f"the handler exceeded its time limit of {self._time_limit:g} s"
        if is_stopping:
            reason = "the worker stopped before the handler finished"
        log.error("%r failed for the key %r: %s", self._event["type"], self._event["key"], reason)
        if self._span:
            self._span.set_status(trace.StatusCode.ERROR, reason)
            self._span.end()
        return [(self._event["seq"], reason, self._event["attempt"])]


def handle_next(db: Database, handlers: Handlers, failures: list[Failure]) -> bool:
    """Handles one event in the calling thread. Returns False if none is ready. Pass the same list to each call."""
    _record_failures(db, failures)
    _send_heartbeat_if_due(db, handlers)
    attempt = _Attempt(db, handlers, 60, _Watchdog())
    has_handled = attempt.run()
    failures.extend(attempt.failures)
    return has_handled


def _record_failures(db: Database, failures: list[Failure]) -> None:
    """The rollback has returned each event. This delays its key, while other keys continue."""
    while failures:
        function = "received_events_fail(%s, %s)" if len(failures[0]) == 2 else "received_events_abort(%s, %s, %s)"
        with db.transaction():
            db.execute(f"SELECT {_schema(db)}.{function}", failures[0])
        del failures[0]


def _send_heartbeat_if_due(db: Database, handlers: Handlers) -> None:
    """Requests the handlers' event types."""
    if time.monotonic() < _heartbeat_times.get(db, -math.inf) + HEARTBEAT_SECONDS:
        return
    with db.transaction():
        query = f"SELECT {_schema(db)}.received_events_heartbeat(%s::text[], %s) AS message"
        rows = db.execute(query, [_event_types(handlers), VERSION]).fetchall()
    if db not in _heartbeat_times:
        for row in rows:
            log.warning("%s", row["message"])
    _heartbeat_times[db] = time.monotonic()


def _event_types(handlers: Handlers) -> list[str] | None:
    """The types as plain strings, because psycopg would send the name of an enum's member instead of its value."""
    if not isinstance(handlers, Mapping):
        return None
    return [str.__str__(name) for name, handler in handlers.items() if callable(handler)]


def _close(resources: ExitStack, _: object) -> None:
    resources.close()


def _spawn(function: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _schema(db: object, schema: str | None = None) -> str:
    """Returns the quoted name of the given schema, or else of the connection's, or else of the default one."""
    connection = db.connection if isinstance(db, psycopg.Cursor) else db
    if not schema and isinstance(connection, psycopg.Connection):
        schema = _schemas.get(connection)
    if not re.fullmatch(r"[\w-]+", schema or SCHEMA):
        raise ValueError("the name of a schema can have only letters, digits, _ and -")
    return f'"{schema or SCHEMA}"'


def _json(db: object, payload: object) -> object:
    """Uses psycopg's own adapter where possible, because the service may have configured it."""
    return Jsonb(payload) if isinstance(db, psycopg.Connection | psycopg.Cursor) else json.dumps(payload)


def _execute(db: Any, sql: str, *parameters: object) -> Any:
    """Runs a statement in the caller's transaction, and returns its cursor."""
    if inspect.iscoroutinefunction(getattr(db, "execute", None)):
        raise TypeError(
            "this connection is async. With SQLAlchemy, use `await session.run_sync(emit, ...)`. "
            "Otherwise, call the SQL function, as in `SELECT pillion.emit(...)`"
        )
    if any(base.__module__.startswith("sqlalchemy.") for base in type(db).__mro__) and not hasattr(db, "cursor"):
        # The service's own rows are written first, so that their locks put concurrent events in order.
        if hasattr(db, "flush"):
            db.flush()
        values = {f"p{index}": value for index, value in enumerate(parameters)}
        statement = importlib.import_module("sqlalchemy").text(sql % tuple(f":{name}" for name in values))
        return db.execute(statement, values)
    cursor = db if hasattr(db, "execute") else db.cursor()
    return cursor.execute(sql, list(parameters)) or cursor


def raise_if_aborted(db: Database) -> None:
    """Fails after an ignored SQL error, whereas COMMIT would silently roll back."""
    with untraced():
        db.execute("SELECT")


@contextmanager
def untraced() -> Iterator[None]:
    """Keeps the SQL instrumentation from exporting a span for each of the worker's own statements."""
    with ExitStack() as stack:
        if HAS_OPENTELEMETRY:
            stack.callback(context.detach, context.attach(context.set_value("suppress_instrumentation", True)))
        yield


@contextmanager
def consumer_span(name: str, event: Event) -> Iterator[None]:
    """Continues the event's trace with its baggage. An exception marks the span as failed."""
    with ExitStack() as stack:
        if HAS_OPENTELEMETRY:
            carrier = dict(re.findall("(.+?)=(.*)", event["tracingspancontext"] or ""))
            stack.callback(context.detach, context.attach(propagate.extract(carrier, context.Context())))
            attributes = {"messaging.destination.name": event["topic"], "messaging.message.id": event["id"] or ""}
            tracer = trace.get_tracer(__name__)
            span = tracer.start_as_current_span(f"process {name}", kind=trace.SpanKind.CONSUMER, attributes=attributes)
            stack.enter_context(span)
        yield


def trace_context() -> str | None:
    carrier: dict[str, str] = {}
    if HAS_OPENTELEMETRY:
        propagate.inject(carrier)
    return "\n".join(f"{name}={value}" for name, value in carrier.items()) if "traceparent" in carrier else None


def share_trace_context(db: Database) -> None:
    """Makes the current span the parent of the events that this transaction sends or schedules without `emit`."""
    if lines := trace_context():
        with untraced():
            db.execute("SELECT set_config('pillion.taken_context', %s, true)", [lines])


if __name__ == "__main__":
    sys.exit("This file has no handlers. Import `serve` from it in a program of your own, and run that program.")
