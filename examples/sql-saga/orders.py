"""Usage: orders.py [place CUSTOMER [TIMEOUT]]

Runs the order service, or orders a book that must be paid within TIMEOUT (default: '10 seconds').
"""

# region: place
import sys
import uuid

from events import Database, Event, connect, emit, serve, transaction
from opentelemetry import context, propagate
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import SpanKind

provider = TracerProvider(resource=Resource.create({"service.name": "orders"}))
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
tracer = provider.get_tracer("orders")


def place(customer: str, timeout: str = "10 seconds") -> None:
    order = str(uuid.uuid4())
    with tracer.start_as_current_span("place order"), connect() as db, transaction(db, "orders"):
        db.execute("UPDATE stock SET available = available - 1 WHERE item = 'book'")
        db.execute("INSERT INTO orders (id, customer) VALUES (%s, %s)", [order, customer])
        emit(db, "order", order, "OrderPlaced", {"customer": customer, "amount": 30}, trace_context())
        db.execute(
            """INSERT INTO scheduled_events (id, aggregatetype, aggregateid, type, tracingspancontext, deliver_at)
               VALUES (gen_random_uuid(), 'payment', %s, 'PaymentTimedOut', %s, now() + %s::interval)""",
            [order, trace_context(), timeout],
        )
    print(order)
    # endregion


# region: finish
def finish(db: Database, order: str, status: str) -> None:
    # The payment and the timeout can both arrive. The first one decides.
    if not db.execute("UPDATE orders SET status = %s WHERE id = %s AND status = 'pending'", [status, order]).rowcount:
        return
    db.execute("DELETE FROM scheduled_events WHERE type = 'PaymentTimedOut' AND aggregateid = %s", [order])
    if status != "confirmed":
        db.execute("UPDATE stock SET available = available + 1 WHERE item = 'book'")
        emit(db, "order", order, "OrderCancelled", {"reason": status}, trace_context())
    # endregion


# region: trace
def handle(db: Database, event: Event) -> None:
    outcomes = {"PaymentCompleted": "confirmed", "PaymentDeclined": "declined", "PaymentTimedOut": "timed out"}
    parent = propagate.extract(dict(line.split("=", 1) for line in (event["tracingspancontext"] or "").splitlines()))
    token = context.attach(parent)  # This keeps the baggage too.
    try:
        with tracer.start_as_current_span(f"process {event['type']}", kind=SpanKind.CONSUMER):
            if status := outcomes.get(event["type"]):
                finish(db, event["key"], status)
    finally:
        context.detach(token)


def trace_context() -> str:
    carrier: dict[str, str] = {}
    propagate.inject(carrier)
    return "\n".join(f"{name}={value}" for name, value in carrier.items())


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            serve("orders", handle)
        case ["place", _] | ["place", _, _]:
            place(*sys.argv[2:])
        case _:
            sys.exit(__doc__)
    # endregion
