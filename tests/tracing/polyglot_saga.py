"""Runs examples/polyglot-saga, and reads the traces of its three orders back from Jaeger.

Usage: JAEGER=PROGRAM polyglot_saga.py PILLION [agent|starter]    runs it with run.sh
       polyglot_saga.py --compose                                 runs it with Docker Compose
"""

import json
import os
import re
import sys
import time
from pathlib import Path
from urllib.request import urlopen

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "peers"))
from harness import Failed, Program, free_ports, run, scratch_folder, wait_for

EXAMPLE = HERE.parents[1] / "examples/polyglot-saga"
SERVER_KIND = 2
CONSUMER_KIND = 5
IDLE_SECONDS = 30
# This is twice the time for which the SDKs collect spans before they export them.
EXPORT_SECONDS = 10

RESERVED = "orders > OrderPlaced > deliver > inventory > StockReserved > deliver > payments"
COMPENSATED = "orders > OrderCancelled > deliver > inventory > StockReleased > deliver > payments"
# These are paths from each trace's root. A service stands for its request or consumer span, and an event for its relay.
EXPECTED = {
    "confirmed": {f"{RESERVED} > PaymentCompleted > orders"},
    "declined": {f"{RESERVED} > PaymentDeclined > {COMPENSATED}"},
    "timed out": {
        f"{RESERVED} > PaymentCompleted > orders",
        f"orders > PaymentTimedOut > {COMPENSATED} > PaymentRefunded > orders",
    },
}


def all_spans(jaeger):
    """Returns all spans in Jaeger by their ids, with their text attributes as further entries."""

    def get(path):
        with urlopen(f"{jaeger}/api/v3/{path}", timeout=30) as response:
            return json.load(response)

    spans = {}
    period = "query.start_time_min=2000-01-01T00:00:00Z&query.start_time_max=2200-01-01T00:00:00Z"
    for service in get("services").get("services", []):
        found = get(f"traces?query.service_name={service}&query.num_traces=5000&{period}")
        for resource in found["result"]["resourceSpans"]:
            for span in (span for scope in resource["scopeSpans"] for span in scope["spans"]):
                attributes = resource["resource"]["attributes"] + span.get("attributes", [])
                spans[span["spanId"]] = span | {it["key"]: it["value"].get("stringValue") for it in attributes}
    return spans


def path(span, spans):
    """Returns the steps from the root to the span, without the spans of SQL statements and the like."""
    if span is None:
        return ["missing"]
    above = path(spans.get(span["parentSpanId"]), spans) if span.get("parentSpanId") else []
    if span["name"] == "outbox relay":
        return [*above, span["pillion.outbox.event_type"]]
    if span["service.name"] == "pillion":
        return [*above, span["name"].split()[0]]
    return [*above, span["service.name"]] if span["kind"] in (SERVER_KIND, CONSUMER_KIND) else above


def check_order(jaeger, order, outcome):
    paths = set()

    def is_complete():
        spans = all_spans(jaeger)
        traces = {span["traceId"] for span in spans.values() if span.get("messaging.kafka.message.key") == order}
        paths.clear()
        paths.update(" > ".join(path(span, spans)) for span in spans.values() if span["traceId"] in traces)
        return len(traces) == 1 and EXPECTED[outcome] <= paths and all(it.startswith("orders") for it in paths)

    try:
        wait_for(f"the trace of the order that is {outcome}", is_complete, pause=1)
    except Failed as failure:
        raise Failed("\n".join([f"{failure}. Its paths are:", *sorted(paths)])) from None


def check(example, jaeger):
    wait_for("the three orders", lambda: example.check() or "carol has ended" in example.log.read_text(), seconds=2400)
    orders = dict(re.findall(r"The order (\S+) of \w+ has ended: (.+)", example.log.read_text()))
    if list(orders.values()) != list(EXPECTED):
        raise Failed(f"the orders are {orders}")
    for order, outcome in orders.items():
        check_order(jaeger, order, outcome)
    time.sleep(EXPORT_SECONDS)
    before = all_spans(jaeger)
    time.sleep(IDLE_SECONDS)
    example.check()
    if idle := [span for span_id, span in all_spans(jaeger).items() if span_id not in before]:
        raise Failed(f"the idle services exported {len(idle)} spans, such as {idle[0]}")
    print(f"{example.name}: each order has one trace, and {IDLE_SECONDS} idle seconds export no span", flush=True)


def ports_named(*names):
    return dict(zip(names, map(str, free_ports(len(names))), strict=True))


def check_script(pillion, tracing, folder):
    ports = ports_named("JAEGER_OTLP", "JAEGER_OTLP_HTTP", "JAEGER_HTTP", "JAEGER_GRPC", "ORDERS_PORT")
    variables = {
        "PILLION": pillion,
        "TRACING": tracing,
        "ORDERS_PORT": ports["ORDERS_PORT"],
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{ports['JAEGER_OTLP_HTTP']}",
        "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
    }
    command = [EXAMPLE / "run.sh", "--listen=127.0.0.1:0", "--set=ui.listen=127.0.0.1:0", "--set=log.min.free.bytes=0"]
    with (
        Program("jaeger", [os.environ["JAEGER"], f"--config={HERE}/jaeger.yaml"], folder / "jaeger.log", ports),
        Program(f"run.sh with the {tracing}", command, folder / "run.log", variables) as example,
    ):
        check(example, f"http://127.0.0.1:{ports['JAEGER_HTTP']}")


def check_compose(folder):
    ports = ports_named("JAEGER_PORT", "PILLION_PORT", "ORDERS_PORT")
    compose = ["docker", "compose", "--file", EXAMPLE / "compose.yaml", "--project-name", f"saga-test-{os.getpid()}"]
    try:
        with Program("docker compose", [*compose, "up"], folder / "compose.log", ports) as example:
            check(example, f"http://127.0.0.1:{ports['JAEGER_PORT']}")
    finally:
        run([*compose, "down", "--volumes", "--rmi=local"])


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if sys.argv[1] == "--compose":
        with scratch_folder() as scratch:
            check_compose(scratch)
    else:
        for variant in sys.argv[2:] or ["agent", "starter"]:
            with scratch_folder() as scratch:
                check_script(sys.argv[1], variant, scratch)
