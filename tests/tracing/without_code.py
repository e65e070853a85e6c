"""Reads one trace from Jaeger: a request, the outbox, a subscription and a timer, with no tracing code in the service.

    JAEGER=PROGRAM python3 tests/tracing/without_code.py PILLION

Pillion and the service share one HTTP endpoint, and neither is given a protocol.
"""

import json
import os
import sys
import urllib.request
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))
from harness import Failed, Postgres, Program, free_ports, run, scratch_folder, wait_for

HERE = Path(__file__).resolve().parent
TRACE_ID, CALLER_ID = "4bf92f3577b34da6a3ce929d0e0e4736", "10f067aa0ba902b7"
EXPECTED = ["POST /orders", "INSERT", *["outbox relay", "deliver outbox.event.order"] * 3]


def request(port, path, **options):
    """The response's body in a list, or None if the request fails."""
    try:
        with urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}{path}", **options)) as response:
            return [response.read()]
    except OSError:
        return None


def whole_chain(port):
    """The names of the spans from the request down, once all have arrived."""
    response = request(port, f"/api/v3/traces/{TRACE_ID}")
    resources = json.loads(response[0])["result"]["resourceSpans"] if response else []
    spans = [span for resource in resources for scope in resource["scopeSpans"] for span in scope["spans"]]
    children = {span["parentSpanId"]: span for span in spans}
    names, parent = [], CALLER_ID
    while span := children.get(parent):
        names.append(span["name"])
        parent = span["spanId"]
    return names if len(names) >= len(EXPECTED) else None


def check(pillion, folder, stack):
    def start(name, command, environment):
        stack.enter_context(Program(name, command, folder / f"{name}.log", environment))

    run([sys.executable, "-m", "venv", folder / "venv"])
    run([folder / "venv/bin/pip", "install", "--no-compile", "-r", HERE / "requirements.txt"], seconds=600)
    postgres = Postgres(folder)
    stack.callback(postgres.stop)
    run([pillion, "outbox", "init", "--scheduled", "--apply", "--postgres", postgres.url])
    run([pillion, "subscription", "init", "orders", "--apply", "--postgres", postgres.url])
    postgres.query(run([pillion, "outbox", "init", "--scheduled", "--trace-context"]))

    names = ["JAEGER_OTLP", "JAEGER_OTLP_HTTP", "JAEGER_HTTP", "JAEGER_GRPC", "BROKER", "SERVICE"]
    ports = dict(zip(names, map(str, free_ports(len(names))), strict=True))
    start("jaeger", [os.environ["JAEGER"], f"--config={HERE}/jaeger.yaml"], ports)
    empty = {"data": b"{}", "headers": {"content-type": "application/json"}}
    wait_for("Jaeger", lambda: request(ports["JAEGER_OTLP_HTTP"], "/v1/traces", **empty))
    shared = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{ports['JAEGER_OTLP_HTTP']}"}
    settings = [
        f"listeners=PLAINTEXT://127.0.0.1:{ports['BROKER']}",
        "ui.listen=none",
        "log.min.free.bytes=0",
        "schedule.table=scheduled_events",
        "subscription.orders.topics=outbox.event.order",
    ]
    command = [pillion, "run", "--data-dir", folder / "data", "--postgres", postgres.url]
    start("pillion", command + [f"--set={setting}" for setting in settings], shared)
    command = [folder / "venv/bin/python", "-B", HERE / "instrumented.py", ports["SERVICE"]]
    start("service", command, {**shared, "DATABASE_URL": postgres.url})

    caller = {"traceparent": f"00-{TRACE_ID}-{CALLER_ID}-01"}
    wait_for("the order", lambda: request(ports["SERVICE"], "/orders", data=b"", headers=caller))
    chain = wait_for("the whole trace", lambda: whole_chain(ports["JAEGER_HTTP"]))
    if chain != EXPECTED:
        raise Failed(f"the trace is {chain}")
    print("one trace without tracing code:", " > ".join(chain))


with scratch_folder() as scratch, ExitStack() as programs:
    check(sys.argv[1], scratch, programs)
