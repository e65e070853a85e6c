"""A program for the Python worker of release 0.4.0. It relies on the main thread and on the caller's context."""

import contextvars
import json
import signal

import events
from events import connect, consumer_span, emit, handle_next, raise_if_aborted, serve, share_trace_context, transaction

events.SCHEMA = "public"
event_type = contextvars.ContextVar("event_type")
event_type.set("InvoiceCreated")


def create_invoice(db, event):
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    with consumer_span("again", event), events.untraced():
        share_trace_context(db)
        emit(db, "invoice", event["key"], event_type.get(), json.loads(event["payload"]))
        raise_if_aborted(db)


with connect() as connection:
    with transaction(connection, "start"):
        assert events.trace_context() is None
    handle_next(connection, {"OrderPlaced": create_invoice}, [])
serve("invoices", {"OrderPlaced": create_invoice})
