"""A worker for Python, with psycopg. Copy this file into each service, and pass your handlers to `serve`.

For traces, start the service with `opentelemetry-instrument`.
"""

import inspect
import json
import logging
import math
import os
import re
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Any
from weakref import WeakKeyDictionary

import psycopg
from psycopg.rows import dict_row
from psycopg.types.json import Jsonb

try:
    from opentelemetry import context, propagate, trace

    HAS_OPENTELEMETRY = True
except ImportError:
    HAS_OPENTELEMETRY = False

SCHEMA = "pillion"  # The schema of the outbox and of the received events.
REQUEST_SECONDS = 5  # The interval at which the worker tells the database which event types it handles.

Event = dict[str, Any]
Database = psycopg.Connection[dict[str, Any]]
Handler = Callable[[Database, Event], object]
Handlers = Mapping[str, Handler] | Handler
log = logging.getLogger(__name__)
requested_at: WeakKeyDictionary[Database, float] = WeakKeyDictionary()


def connect() -> Database:
    url = os.environ["DATABASE_URL"]
    db = psycopg.connect(url, autocommit=True, row_factory=dict_row, connect_timeout=10, prepare_threshold=None)
    db.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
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


def emit(db: Database, aggregate: str, key: str, event_type: str, payload: object) -> None:
    """Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits."""
    db.execute(
        f"""INSERT INTO {SCHEMA}.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
            VALUES (gen_random_uuid(), %s, %s, %s, %s,
                    coalesce(%s, nullif(current_setting('pillion.taken_context', true), '')))""",
        [aggregate, key, event_type, Jsonb(payload), trace_context()],
    )


def serve(service: str, handlers: Handlers) -> None:
    """Handles events until SIGINT or SIGTERM. Several processes can do so at once.

    `handlers` has a function for each event type, or for the topic of events without a type. Events of other types
    are set aside until a worker has a handler for them. Pass a single function to get every event.
    """
    stopping = threading.Event()
    failures: list[tuple[int, str]] = []  # This outlasts a lost connection.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())
    is_looping = threading.Event()
    if isinstance(handlers, Mapping):
        threading.Thread(target=request_while_busy, args=(handlers, is_looping, stopping), daemon=True).start()
    while not stopping.is_set():
        try:
            with untraced(), connect() as db:
                # Through a pooler, the process ids differ and LISTEN does not work.
                if db.execute("SELECT 1 WHERE pg_backend_pid() = %s", [db.info.backend_pid]).fetchone():
                    db.execute("LISTEN received_events")
                print(f"{service} is waiting for events", flush=True)
                while not stopping.is_set():
                    is_looping.set()
                    # Retries send no notification. A busy worker reads notifications too, or they would pile up.
                    timeout = 0 if handle_next(db, handlers, failures) else 1
                    list(db.notifies(timeout=timeout, stop_after=1))
        except psycopg.errors.UndefinedFunction as error:
            log.error("run `pillion setup --apply` to update the SQL functions: %s", error.diag.message_primary)
            time.sleep(1)
        except psycopg.Error as error:
            log.warning("reconnecting in a second: %s", error)
            time.sleep(1)


def event_types(handlers: Mapping[str, Handler]) -> list[str]:
    """The types as plain strings, because psycopg would send the name of an enum's member instead of its value."""
    return [str.__str__(name) for name, handler in handlers.items() if callable(handler)]


def request_types(db: Database, handlers: Mapping[str, Handler]) -> None:
    """Keeps the handlers' events from being set aside, and returns those that were."""
    with db.transaction():
        query = f"SELECT {SCHEMA}.received_events_request(%s::text[]) AS message"
        rows = db.execute(query, [event_types(handlers)]).fetchall()
    if db not in requested_at:
        for row in rows:
            log.warning("%s", row["message"])
    requested_at[db] = time.monotonic()


def request_while_busy(handlers: Mapping[str, Handler], is_looping: threading.Event, stopping: threading.Event) -> None:
    """Requests the types on a second connection while a slow handler occupies the first."""
    while not stopping.wait(REQUEST_SECONDS):
        if not is_looping.is_set():
            try:
                with untraced(), connect() as db:
                    requested_at[db] = 0  # The first connection has logged the messages.
                    request_types(db, handlers)
            except psycopg.Error as error:
                log.warning("cannot request the event types: %s", error)
        is_looping.clear()


def handle_next(db: Database, handlers: Handlers, failures: list[tuple[int, str]]) -> bool:
    """Handles one event in one transaction. Returns False if none is ready."""
    if failures:
        # The rollback has returned the event. This delays its key, while other keys continue.
        with db.transaction():
            db.execute(f"SELECT {SCHEMA}.received_events_fail(%s, %s)", failures[0])
        failures.clear()
    if isinstance(handlers, Mapping) and time.monotonic() > requested_at.get(db, -math.inf) + REQUEST_SECONDS:
        request_types(db, handlers)
    event = None
    try:
        # The span ends after the transaction, so that it records a failed commit too.
        with ExitStack() as spans, db.transaction():
            event = take(db, handlers)
            if event is None:
                return False
            name = event["type"] or event["topic"]
            handler = handlers[name] if isinstance(handlers, Mapping) else handlers
            spans.enter_context(consumer_span(name, event))
            share_trace_context(db)
            if inspect.isawaitable(handler(db, event)):
                raise TypeError("a handler cannot be async")
            raise_if_aborted(db)
    except Exception as error:
        if event is None:
            raise
        log.exception("%r failed for the key %r", event["type"], event["key"])
        failures.append((event["seq"], repr(error).replace("\0", "")))
    return True


def take(db: Database, handlers: Handlers) -> Event | None:
    if not isinstance(handlers, Mapping):
        return db.execute(f"SELECT * FROM {SCHEMA}.received_events_take()").fetchone()
    query = f"SELECT * FROM {SCHEMA}.received_events_take_types(%s::text[])"
    return db.execute(query, [event_types(handlers)]).fetchone()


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

    def create_invoice(db: Database, event: Event) -> None:
        # Your code goes here.
        emit(db, "invoice", event["key"], "InvoiceCreated", json.loads(event["payload"] or "null"))

    serve("invoices", {"OrderPlaced": create_invoice})
