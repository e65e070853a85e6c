"""A worker for Django. Save it as APP/management/commands/handle_events.py, and run `manage.py handle_events`.

For traces, start it with `opentelemetry-instrument`.
"""

import inspect
import logging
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


# A function for each event type, or for the topic of events without a type. Events of other types are discarded.
HANDLERS: dict[str, Callable[[Event], object]] = {"OrderPlaced": create_invoice}


def query(sql: str, *parameters: Any) -> dict[str, Any] | None:
    with connection.cursor() as cursor:
        cursor.execute(sql, parameters)
        row = cursor.fetchone() if cursor.description else None
        return dict(zip((column[0] for column in cursor.description), row, strict=True)) if row else None


class Command(BaseCommand):
    help = "Handles received events until SIGINT or SIGTERM."
    failure: tuple[int, str] | None = None  # This outlasts a lost connection.

    def handle(self, *args: Any, **options: Any) -> None:
        stopping = threading.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: stopping.set())
        while not stopping.is_set():
            try:
                with untraced():
                    if not self.handle_next():
                        time.sleep(0.2)
            except Error as error:
                log.warning("reconnecting in a second: %s", error)
                connection.close()
                time.sleep(1)

    def handle_next(self) -> bool:
        if self.failure:
            query(f"SELECT {SCHEMA}.received_events_fail(%s, %s)", *self.failure)
            self.failure = None
        event = None
        try:
            # The span ends after the transaction, so that it records a failed commit too.
            with ExitStack() as spans, transaction.atomic():
                query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
                event = query(f"SELECT * FROM {SCHEMA}.received_events_take()")
                if event is None:
                    return False
                name = event["type"] or event["topic"]
                if handler := HANDLERS.get(name):
                    spans.enter_context(consumer_span(name, event))
                    share_trace_context()
                    if inspect.isawaitable(handler(event)):
                        raise TypeError("a handler cannot be async")
                    # This fails after an ignored SQL error, whereas COMMIT would silently roll back.
                    with untraced():
                        query("SELECT 1")
                elif not event["type"]:
                    raise LookupError("the event has no type, and its topic has no handler")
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
