"""A worker for Django. Save it as APP/management/commands/handle_events.py, and run `manage.py handle_events`.

For traces, start it with `opentelemetry-instrument`.
"""

import inspect
import logging
import math
import re
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from django.core.management.base import BaseCommand
from django.db import Error, connection, transaction

try:
    from opentelemetry import context, propagate, trace

    HAS_OPENTELEMETRY = True
except ImportError:
    HAS_OPENTELEMETRY = False

SCHEMA = "pillion"  # The schema of the outbox and of the received events.
REQUEST_SECONDS = 5  # The interval at which the worker tells the database which event types it handles.

Event = dict[str, Any]
log = logging.getLogger(__name__)


def create_invoice(event: Event) -> None:
    """Models of the default database share the event's transaction."""
    # Your code goes here.
    query(
        f"""INSERT INTO {SCHEMA}.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
            VALUES (gen_random_uuid(), 'invoice', %s, 'InvoiceCreated', %s::jsonb,
                    nullif(current_setting('pillion.taken_context', true), ''))""",
        event["key"],
        event["payload"],
    )


# A function for each event type, or for the topic of events without a type. Events of other types are set aside
# until a worker has a handler for them.
HANDLERS: dict[str, Callable[[Event], object]] = {"OrderPlaced": create_invoice}


def query(sql: str, *parameters: Any) -> dict[str, Any] | None:
    with connection.cursor() as cursor:
        cursor.execute(sql, parameters)
        row = cursor.fetchone() if cursor.description else None
        return dict(zip((column[0] for column in cursor.description), row, strict=True)) if row else None


def request_types() -> list[str]:
    """Keeps the handlers' events from being set aside, and returns those that were. The result is for the log."""
    with transaction.atomic():
        query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        row = query(f"SELECT ARRAY(SELECT {SCHEMA}.received_events_request(%s::text[])) AS messages", list(HANDLERS))
    return row["messages"] if row else []


class Command(BaseCommand):
    help = "Handles received events until SIGINT or SIGTERM."
    failure: tuple[int, str] | None = None  # This outlasts a lost connection.
    requested_at = -math.inf

    def handle(self, *args: Any, **options: Any) -> None:
        stopping = threading.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: stopping.set())
        threading.Thread(target=self.request_while_busy, args=(stopping,), daemon=True).start()
        while not stopping.is_set():
            try:
                with untraced():
                    if not self.handle_next():
                        time.sleep(0.2)
            except Error as error:
                if getattr(error.__cause__, "sqlstate", getattr(error.__cause__, "pgcode", None)) == "42883":
                    log.error("run `pillion setup --apply` to update the SQL functions: %s", error)
                else:
                    log.warning("reconnecting in a second: %s", error)
                self.requested_at = -math.inf
                connection.close()
                time.sleep(1)

    def request_while_busy(self, stopping: threading.Event) -> None:
        """Requests the types on this thread's connection while a slow handler occupies the first."""
        while not stopping.wait(REQUEST_SECONDS):
            if time.monotonic() > self.requested_at + 2 * REQUEST_SECONDS:
                try:
                    with untraced():
                        request_types()
                except Error as error:
                    log.warning("cannot request the event types: %s", error)
                connection.close()

    def handle_next(self) -> bool:
        if self.failure:
            query(f"SELECT {SCHEMA}.received_events_fail(%s, %s)", *self.failure)
            self.failure = None
        if time.monotonic() > self.requested_at + REQUEST_SECONDS:
            messages = request_types()
            if self.requested_at == -math.inf:
                for message in messages:
                    log.warning("%s", message)
            self.requested_at = time.monotonic()
        event = None
        try:
            # The span ends after the transaction, so that it records a failed commit too.
            with ExitStack() as spans, transaction.atomic():
                query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
                event = query(f"SELECT * FROM {SCHEMA}.received_events_take_types(%s::text[])", list(HANDLERS))
                if event is None:
                    return False
                name = event["type"] or event["topic"]
                spans.enter_context(consumer_span(name, event))
                share_trace_context()
                if inspect.isawaitable(HANDLERS[name](event)):
                    raise TypeError("a handler cannot be async")
                # This fails after an ignored SQL error, whereas COMMIT would silently roll back.
                with untraced():
                    query("SELECT 1")
        except Exception as error:
            if event is None:
                raise
            log.exception("event %s failed", event["seq"])
            self.failure = (event["seq"], repr(error).replace("\0", ""))
        return True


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


def share_trace_context() -> None:
    """Makes the current span the parent of the events that this transaction sends or schedules."""
    carrier: dict[str, str] = {}
    if HAS_OPENTELEMETRY:
        propagate.inject(carrier)
    if "traceparent" in carrier:
        lines = "\n".join(f"{name}={value}" for name, value in carrier.items())
        with untraced():
            query("SELECT set_config('pillion.taken_context', %s, true)", lines)
