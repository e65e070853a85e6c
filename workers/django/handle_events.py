"""Pillion's worker for Django, version 2. `pillion generate worker django` writes this file, so do not edit it.

It belongs in APP/management/commands. `manage.py handle_events` calls the handlers in the setting EVENT_HANDLERS, such
as {"OrderPlaced": "shop.handlers.charge"}. For traces, start it with `opentelemetry-instrument`.
"""

import faulthandler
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
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import KW_ONLY, dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Self

from django.conf import settings
from django.core import mail
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.core.serializers.json import DjangoJSONEncoder
from django.db import DEFAULT_DB_ALIAS, Error, connections, transaction
from django.utils.module_loading import import_string

try:
    from opentelemetry import context, propagate, trace

    HAS_OPENTELEMETRY = True
except ImportError:
    HAS_OPENTELEMETRY = False

VERSION = 2
SCHEMA = os.environ.get("EVENTS_SCHEMA") or "pillion"  # The Django setting EVENTS_SCHEMA takes precedence.
HEARTBEAT_SECONDS = 5
ABANDONED_MAX = 10  # The number of hanging handlers at which a worker ends.

Event = dict[str, Any]
Handler = Callable[[Event], object]
Failure = tuple[int, str, int]  # An event's number, the error, and the attempt's id.
HANDLERS: dict[str, Handler] = {}  # Further handlers, in addition to those of the setting.
log = logging.getLogger(__name__)
_worker: ContextVar[Worker | None] = ContextVar("worker", default=None)  # A worker sets this in its threads.


def emit(aggregate: str, key: object, event_type: str, payload: object, *, using: str | None = None) -> None:
    """Publishes an event to the topic outbox.event.<aggregate> if the current `transaction.atomic` commits."""
    _create_tables_for_tests(using)
    sql = f"SELECT {_schema()}.emit(%s, %s, %s, %s::jsonb, %s)"
    query(sql, aggregate, _text(key), event_type, _json(payload), _trace_context(), using=using)


def schedule(
    aggregate: str,
    key: object,
    event_type: str,
    payload: object,
    when: datetime | timedelta | str,
    *,
    using: str | None = None,
) -> None:
    """Like `emit`, but publishes the event at a time, or after a delay such as "15 minutes"."""
    _create_tables_for_tests(using)
    at, delay = (when.astimezone(), None) if isinstance(when, datetime) else (None, when)
    sql = f"SELECT {_schema()}.schedule(%s, %s, %s, %s::jsonb, coalesce(%s::timestamptz, now() + %s::interval), %s)"
    query(sql, aggregate, _text(key), event_type, _json(payload), at, delay, _trace_context(), using=using)


def cancel(aggregate: str, key: object, event_type: str, *, using: str | None = None) -> bool:
    """Deletes a key's scheduled events of this type. Returns False if there are none, as after they were sent."""
    _create_tables_for_tests(using)
    sql = f"SELECT 1 WHERE {_schema()}.cancel(%s, %s, %s)"
    return query(sql, aggregate, _text(key), event_type, using=using) is not None


@contextmanager
def captured_events(using: str | None = None) -> Iterator[list[Event]]:
    """For tests. When the block ends, the list has the events that it has sent, followed by those that it has scheduled.

    Each has an `aggregate`, a `key`, a `type`, a `payload` and a `deliver_at`. Pillion need not be running.
    """
    _create_tables_for_tests(using)
    schema = _schema()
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
        try:
            limits = {name: options[name] for name in ("concurrency", "time_limit", "stop_timeout")}
            worker = Worker(using=options["database"], **limits)
        except ValueError as error:
            raise CommandError(error) from error
        if threading.current_thread() is not threading.main_thread():
            worker.start().done.result()
            return

        previous = {number: signal.signal(number, worker._begin_stop) for number in (signal.SIGINT, signal.SIGTERM)}

        def restore_signals() -> None:
            while previous:
                number, handler = previous.popitem()
                signal.signal(number, handler or signal.SIG_DFL)

        if os.name == "posix":
            _call_in_forked_children(restore_signals)
        worker._spawn(partial(worker._watchdog.watch, worker.time_limit, worker.done))
        worker.start()
        # Python runs a signal's handler only when the main thread wakes up.
        while not worker.done.done():
            wait([worker.done], 0.2)
        restore_signals()
        worker.done.result()


@dataclass(eq=False)
class Worker:
    """Handles events in background threads between `start` and `stop`, or in a `with` block. It ignores signals.

    `handlers` has a function for each event type, or for the topic of events without a type. Events of other types
    are set aside until a worker has a handler for them. The database's models share the event's transaction.
    """

    handlers: Mapping[str, Handler | str] | None = None  # The default is the setting EVENT_HANDLERS.
    _: KW_ONLY
    using: str = DEFAULT_DB_ALIAS  # The database, as its alias in the setting DATABASES.
    schema: str | None = None  # The default is EVENTS_SCHEMA, or else `pillion`.
    concurrency: int = 1  # The number of keys that are handled at once. Each needs a connection.
    time_limit: float = 60  # The seconds after which an attempt is rolled back and counts as a failure.
    stop_timeout: float = 8  # The seconds for which a stop waits for running handlers.

    def __post_init__(self) -> None:
        if self.concurrency < 1 or not self.time_limit > 0 or not self.stop_timeout >= 0:
            raise ValueError("the concurrency and the time limit must be positive, and the stop timeout not negative")
        given = {**HANDLERS, **getattr(settings, "EVENT_HANDLERS", {})} if self.handlers is None else self.handlers
        if not given:
            raise ValueError('there are no handlers. Set EVENT_HANDLERS, as in {"OrderPlaced": "shop.handlers.charge"}')
        self._handlers: dict[str, Handler] = {
            str.__str__(name): import_string(handler) if isinstance(handler, str) else handler
            for name, handler in given.items()
        }
        self.done: Future[None] = Future()  # It has an exception if the worker has ended by itself.
        self._ready: Future[None] = Future()
        self._process_id: int | None = None
        self._stop_at = math.inf
        self._wake = threading.Event()
        self._idle = threading.Lock()
        self._abandoned: set[Future[bool]] = set()
        self._error: BaseException | None = None
        self._watchdog = _Watchdog()

    def start(self) -> Self:
        """Returns once the worker has reached its database, or after five seconds. It keeps trying either way."""
        if self._process_id is not None:
            raise RuntimeError("a worker can be started only once")
        self._process_id = os.getpid()
        self._spawn(self._supervise)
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

    def _fail(self, error: BaseException) -> None:
        log.critical("the worker ends: %r", error)
        self._error = self._error or error
        self._begin_stop()

    def _spawn(self, function: Callable[[], None]) -> threading.Thread:
        """Django gives each thread its own connections. They bypass its pool, which hanging handlers would exhaust."""

        def run() -> None:
            _worker.set(self)
            try:
                for connection in connections.all():
                    options = {**connection.settings_dict["OPTIONS"]}
                    options.pop("pool", None)
                    connection.settings_dict = {**connection.settings_dict, "OPTIONS": options}
                with untraced():
                    function()
            except BaseException as error:  # noqa: BLE001 (`done` reports it.)
                self._fail(error)
            finally:
                connections.close_all()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def _supervise(self) -> None:
        threads = [self._spawn(self._send_heartbeats)]
        while self._stop_at == math.inf and not self._ready.done():
            wait([self._ready], 0.1)
        threads += [self._spawn(self._run_slot) for _ in range(self.concurrency)]
        while self._stop_at == math.inf:
            time.sleep(0.1)
        for thread in threads:
            thread.join(self._stop_at + 1.5 - time.monotonic())
        if self._error:
            self.done.set_exception(self._error)
        else:
            self.done.set_result(None)

    def _send_heartbeats(self) -> None:
        """Requests the handlers' event types."""
        due_at = -math.inf
        while self._stop_at == math.inf:
            if time.monotonic() < due_at:
                time.sleep(0.1)
                continue
            with _reconnecting(self.using):
                with _read_committed(self.using):
                    sql = f"SELECT ARRAY(SELECT {_schema()}.received_events_heartbeat(%s::text[], %s)) AS messages"
                    row = query(sql, list(self._handlers), VERSION) or {}
                if not self._ready.done():
                    for message in row["messages"]:
                        log.warning("%s", message)
                    self._ready.set_result(None)
                due_at = time.monotonic() + HEARTBEAT_SECONDS

    def _run_slot(self) -> None:
        """Handles one event after another. The handlers run in another thread, so that this one can time them."""
        while self._stop_at == math.inf:
            attempts: queue.SimpleQueue[_Attempt | None] = queue.SimpleQueue()
            thread = self._spawn(partial(_run_attempts, attempts))
            try:
                overdue = self._submit_until_overdue(attempts)
            finally:
                attempts.put(None)
            if overdue:
                self._record(overdue.abort(is_stopping=time.monotonic() >= self._stop_at))
            thread.join(0.5)
            if overdue and thread.is_alive():
                self._abandon(overdue.result)

    def _submit_until_overdue(self, attempts: queue.SimpleQueue[_Attempt | None]) -> _Attempt | None:
        """Returns the first attempt that does not end in time, or None after a stop."""
        was_idle = False
        while self._stop_at == math.inf:
            attempt = _Attempt(self)
            attempts.put(attempt)
            while not wait([attempt.result], 0.1).done:
                if time.monotonic() >= min(attempt.deadline, self._stop_at):
                    return attempt

            has_handled = attempt.result.result()
            self._record(attempt.failure)
            if not has_handled:
                self._sleep_while_idle()
            elif was_idle and self.concurrency > 1:
                self._wake.set()
            was_idle = not has_handled
        return None

    def _record(self, failure: Failure | None) -> None:
        """Records a failure that the handler's own connection could not."""
        while failure and time.monotonic() < self._stop_at + 1.5:
            with _reconnecting(self.using):
                _record_failure(failure, self.using)
                failure = None
                connections[self.using].close()

    def _sleep_while_idle(self) -> None:
        """The idle slots take turns, so that they do not multiply the polls."""
        with self._idle:
            if self._stop_at == math.inf:
                self._wake.wait(0.2)
                self._wake.clear()

    def _abandon(self, result: Future[bool]) -> None:
        self._abandoned.add(result)
        result.add_done_callback(self._abandoned.discard)
        if len(self._abandoned) >= ABANDONED_MAX and self._stop_at == math.inf:
            self._fail(RuntimeError(f"{ABANDONED_MAX} handlers hang. Give their calls a timeout, and restart"))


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


def _run_attempts(attempts: queue.SimpleQueue[_Attempt | None]) -> None:
    while attempt := attempts.get():
        using = attempt.worker.using
        try:
            with _reconnecting(using):
                attempt.run()
                if attempt.failure:
                    _record_failure(attempt.failure, using)
                    attempt.failure = None
                # Django does the same after each request, so that a broken connection is opened again.
                for connection in connections.all():
                    if connection.alias != using:
                        connection.close_if_unusable_or_obsolete()
        finally:
            attempt.result.set_result(attempt.event is not None)


class _Attempt:
    """One transaction, which takes an event and handles it."""

    def __init__(self, worker: Worker) -> None:
        self.worker = worker
        self.deadline = time.monotonic() + 60  # The time limit replaces this one once an event has been taken.
        self.result: Future[bool] = Future()  # Whether an event was ready.
        self.event: Event | None = None
        self.failure: Failure | None = None
        self._connection: Any = None
        self._span: Any = None
        self._is_aborted = False

    def run(self) -> None:
        worker, schema = self.worker, _schema()
        sql = f"""SELECT *, {schema}.received_events_attempt(%s) AS attempt
            FROM {schema}.received_events_take_types(%s::text[])"""
        try:
            # The span ends after the transaction, so that it records a failed commit too.
            with ExitStack() as spans, _read_committed(worker.using):
                self._connection = connections[worker.using].connection
                event = query(sql, worker.time_limit, list(worker._handlers))
                if event is None or self._is_aborted:
                    transaction.set_rollback(event is not None, worker.using)
                    return
                self.event = dict(event)
                self.deadline = time.monotonic() + worker.time_limit
                del event["attempt"]

                name = event["type"] or event["topic"]
                spans.enter_context(consumer_span(name, event))
                self._span = trace.get_current_span() if HAS_OPENTELEMETRY else None
                spans.enter_context(worker._watchdog.handler())
                share_trace_context()
                if inspect.isawaitable(worker._handlers[name](event)):
                    raise TypeError("a handler cannot be async")
                # This fails after an ignored SQL error, whereas COMMIT would silently roll back.
                with untraced():
                    query("SELECT 1")
        except Exception as error:
            if self.event is None:
                raise
            if not self._is_aborted:
                log.exception("%r failed for the key %r", self.event["type"], self.event["key"])
                self.failure = (self.event["seq"], repr(error).replace("\0", ""), self.event["attempt"])

    def abort(self, is_stopping: bool) -> Failure | None:
        """Cuts the connection, so that the transaction can never commit. Returns the failure to record."""
        self._is_aborted = True
        # The driver raises its own errors if the connection is closed already.
        with suppress(Exception), socket.socket(fileno=socket.dup(self._connection.fileno())) as connection:
            connection.shutdown(socket.SHUT_RDWR)
        if self.event is None:
            return None

        reason = f"the handler exceeded its time limit of {self.worker.time_limit:g} s"
        if is_stopping:
            reason = "the worker stopped before the handler finished"
        log.error("%r failed for the key %r: %s", self.event["type"], self.event["key"], reason)
        if self._span:
            self._span.set_status(trace.StatusCode.ERROR, reason)
            self._span.end()
        return (self.event["seq"], reason, self.event["attempt"])


def _record_failure(failure: Failure, using: str) -> None:
    """The rollback has returned the event. This delays its key, while other keys continue."""
    with _read_committed(using):
        query(f"SELECT {_schema()}.received_events_abort(%s, %s, %s)", *failure)


@contextmanager
def _read_committed(using: str) -> Iterator[None]:
    with transaction.atomic(using):
        query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", using=using)
        yield


@contextmanager
def _reconnecting(using: str) -> Iterator[None]:
    """Logs an error of the database, and lets the next statement open a new connection."""
    try:
        yield
    except Error as error:
        if getattr(error.__cause__, "sqlstate", getattr(error.__cause__, "pgcode", None)) in ("42883", "3F000"):
            log.error("check EVENTS_SCHEMA, or run `pillion setup --apply`: %s", error)
        else:
            log.warning("reconnecting in a second: %s", error)
        connections[using].close()
        time.sleep(1)


def query(sql: str, *parameters: Any, using: str | None = None) -> dict[str, Any] | None:
    """Runs a statement, and returns its first row."""
    with connections[_alias(using)].cursor() as cursor:
        cursor.execute(sql, parameters)
        row = cursor.fetchone() if cursor.description else None
        return dict(zip((column[0] for column in cursor.description), row, strict=True)) if row else None


def _alias(using: str | None) -> str:
    worker = _worker.get()
    return using or (worker.using if worker else DEFAULT_DB_ALIAS)


def _schema() -> str:
    """Returns the quoted name of the running worker's schema, or else of the default one."""
    worker = _worker.get()
    schema = (worker and worker.schema) or getattr(settings, "EVENTS_SCHEMA", SCHEMA)
    if not re.fullmatch(r"[\w-]+", schema):
        raise ValueError("the name of a schema can have only letters, digits, _ and -")
    return f'"{schema}"'


def _text(key: object) -> str | None:
    return None if key is None else str(key)


def _json(payload: object) -> str:
    return json.dumps(payload, cls=DjangoJSONEncoder)


def _create_tables_for_tests(using: str | None) -> None:
    """Gives a test runner's database the tables and functions for sending, which `pillion setup` creates elsewhere."""
    database = connections[_alias(using)].settings_dict
    is_for_tests = database["NAME"] == database["TEST"].get("NAME") or str(database["NAME"]).startswith("test_")
    # Django's test environment sets `mail.outbox`.
    if not is_for_tests or not hasattr(mail, "outbox"):
        return
    schema = _schema()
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


def _trace_context() -> str | None:
    carrier: dict[str, str] = {}
    if HAS_OPENTELEMETRY:
        propagate.inject(carrier)
    return "\n".join(f"{name}={value}" for name, value in carrier.items()) if "traceparent" in carrier else None


def share_trace_context() -> None:
    """Makes the current span the parent of the events that this transaction sends or schedules without `emit`."""
    if lines := _trace_context():
        with untraced():
            query("SELECT set_config('pillion.taken_context', %s, true)", lines)
