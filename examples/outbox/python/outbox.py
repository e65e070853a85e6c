"""Writes an outbox and reads its events, with psycopg and confluent-kafka.

    outbox.py write POSTGRES ORDERS                  places orders; every fifth is rolled back
    outbox.py read POSTGRES BOOTSTRAP GROUP RECORDS  takes payment for each once; ends after so many records

Both print the id of each event that took effect and the traceparent of their span; `read` adds the parent span's id.
Without OpenTelemetry, which is optional here, they print only the event's id.
"""

import sys
import uuid
from contextlib import nullcontext

import psycopg
from confluent_kafka import Consumer, KafkaError, KafkaException
from psycopg.types.json import Jsonb

try:
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider
    from trace_context import consumer_span, trace_context

    trace.set_tracer_provider(TracerProvider())
    start_span = trace.get_tracer("example").start_as_current_span
except ModuleNotFoundError:
    trace_context = lambda: None
    start_span = consumer_span = lambda *_: nullcontext()


class SoldOut(Exception):
    pass


def place_order(connection, order_id, in_stock):
    with connection.transaction():  # an exception rolls back: no order, no event
        connection.execute("INSERT INTO orders (id, state) VALUES (%s, 'PLACED')", [order_id])
        event_id = uuid.uuid4()
        connection.execute(
            "INSERT INTO pillion.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)"
            " VALUES (%s, %s, %s, %s, %s, %s)",
            [event_id, "order", str(order_id), "OrderPlaced", Jsonb({"order": order_id, "total": 100}), trace_context()])
        if not in_stock:
            raise SoldOut(order_id)
    return event_id


# region: read
def read(connection, bootstrap, group, records):
    consumer = Consumer({
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "isolation.level": "read_committed",  # librdkafka's default; Java's is read_uncommitted
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "topic.metadata.refresh.interval.ms": 5000,  # finds a new topic; the default is five minutes
    })
    consumer.subscribe(["outbox.event.order"])
    for _ in range(records):
        record = receive(consumer)
        headers = {name: value.decode(errors="replace") for name, value in record.headers() if value is not None}
        with consumer_span(record.topic(), headers) as span, connection.transaction():
            remember = "INSERT INTO inbox (event_id) VALUES (%s) ON CONFLICT DO NOTHING"
            is_first = connection.execute(remember, [headers["id"]]).rowcount == 1
            if is_first:
                connection.execute("INSERT INTO payments (order_id) VALUES (%s)", [int(record.key())])
        consumer.commit(record, asynchronous=False)  # only then: a crash before it repeats the record
        if is_first:
            report(headers["id"], span)
    consumer.close()


def receive(consumer):
    while True:
        record = consumer.poll(1.0)
        if record is None:
            continue
        error = record.error()
        if error is None:
            return record
        # The topic does not exist until its first event is published.
        if error.code() != KafkaError.UNKNOWN_TOPIC_OR_PART and not error.retriable():
            raise KafkaException(error)
        print("waiting:", error.str(), file=sys.stderr)
# endregion


def report(event_id, span):
    fields = [event_id]
    if span:
        context = span.get_span_context()
        fields.append(f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}")
        if span.parent:
            fields.append(f"{span.parent.span_id:016x}")
    print(*fields, sep="\t", flush=True)


def write(connection, orders):
    for order_id in range(1, orders + 1):
        try:
            with start_span("place order") as span:
                report(place_order(connection, order_id, order_id % 5 != 0), span)
        except SoldOut:
            pass


def main(command, postgres, *rest):
    with psycopg.connect(postgres, autocommit=True) as connection:
        if command == "write":
            write(connection, int(rest[0]))
        else:
            bootstrap, group, records = rest
            read(connection, bootstrap, group, int(records))


main(*sys.argv[1:])
