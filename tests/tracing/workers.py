"""Runs each of the manual's workers, unedited and under OpenTelemetry's instrumentation, on a generated project.

Usage: workers.py PILLION [python|django|node|go|java]
"""

import json
import os
import re
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/peers"))
from harness import Failed, Program, postgres_binaries, run, scratch_folder, wait_for

WORKERS = {
    "python": "tests/tests/subscriptions/services/service.py",
    "django": "tests/tests/subscriptions/services/manage.py",
    "node": "tests/tests/subscriptions/services/service.mjs",
    "go": "examples/workers/worker.go",
    "java": "examples/workers/Worker.java",
}
FAULTS = """
ALTER TABLE pillion.outbox ADD shared text DEFAULT current_setting('pillion.taken_context', true);
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'the invoice is refused'; END $$;
CREATE TRIGGER early BEFORE INSERT ON pillion.outbox FOR EACH ROW
  WHEN (NEW.aggregatetype = 'invoice' AND NEW.aggregateid = 'handler fails') EXECUTE FUNCTION refuse();
CREATE CONSTRAINT TRIGGER late AFTER INSERT ON pillion.outbox INITIALLY DEFERRED FOR EACH ROW
  WHEN (NEW.aggregatetype = 'invoice' AND NEW.aggregateid = 'commit fails') EXECUTE FUNCTION refuse();
"""
CONVENTIONS = ["messaging.system", "messaging.operation.name", "pillion.outbox.event_type", "pillion.outcome"]
IDLE_SECONDS = 5
WITH_VARIABLES = ["sh", "-c", '. ./.pillion-dev/env && exec "$@"', "sh"]


class MetricsReceiver(BaseHTTPRequestHandler):
    """Keeps the bodies of OTLP exports, in which protobuf leaves names and texts readable."""

    bodies = b""

    def do_POST(self):
        if length := self.headers["Content-Length"]:
            body = self.rfile.read(int(length))
        else:
            body = b""
            while size := int(self.rfile.readline(), 16):
                body += self.rfile.read(size + 2)[:-2]
        MetricsReceiver.bodies += body
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def expect(description, found, expected):
    if found != expected:
        raise Failed(f"{description}: expected {expected!r}, found {found!r}")


def sql(statement):
    script = 'exec "$0" -XAtq -v ON_ERROR_STOP=1 "$DATABASE_URL"'
    return run([*WITH_VARIABLES, "sh", "-c", script, f"{postgres_binaries()}/psql"], text=statement).strip()


def send(key, flags="01"):
    """Sends an event in a new trace, and returns the trace's id. Without flags, the event has no context."""
    trace = os.urandom(16).hex()
    context = f"'traceparent=00-{trace}-00f067aa0ba902b7-{flags}\ntracestate=a=b\nbaggage=tenant=blue'"
    sql(f"""INSERT INTO pillion.outbox (aggregatetype, aggregateid, type, payload, tracingspancontext)
            VALUES ('order', '{key}', 'OrderPlaced', '{{}}', {context if flags else "NULL"})""")
    return trace


def reply_context(key):
    query = f"SELECT tracingspancontext FROM pillion.outbox WHERE type = 'InvoiceCreated' AND aggregateid = '{key}'"
    return dict(line.split("=", 1) for line in wait_for(f"the reply to {key!r}", lambda: sql(query)).splitlines())


def get(url):
    try:
        with urlopen(url, timeout=30) as response:
            return json.load(response)
    except HTTPError as error:
        expect(url, error.code, 404)
        return {}


def span_named(console, trace, name):
    def find():
        return [span for span in get(f"{console}/api/trace?id={trace}").get("all", []) if span["name"] == name]

    return wait_for(f"the span {name!r}", find)[0]


def check_spans(console):
    """Returns the traces in which the worker must have spans."""
    trace = send("succeeds")
    span = span_named(console, trace, "process OrderPlaced")
    delivery = span_named(console, trace, "deliver outbox.event.order")
    expect("the span", [span["kind"], span["parentSpanId"], span["isError"]], ["consumer", delivery["spanId"], False])
    for text in [*CONVENTIONS, "messaging.message.id", "handled"]:
        expect(f"{text} among the span's attributes", text in json.dumps(span["attributes"]), True)
    expected = {"traceparent": f"00-{trace}-{span['spanId']}-01", "tracestate": "a=b", "baggage": "tenant=blue"}
    expect("the reply's context", reply_context("succeeds"), expected)
    is_shared = sql("SELECT shared = tracingspancontext FROM pillion.outbox WHERE type = 'InvoiceCreated'")
    expect("the same context for the column default", is_shared, "t")
    traces = {trace}

    for key in ["handler fails", "commit fails"]:
        trace = send(key)
        span = span_named(console, trace, "process OrderPlaced")
        is_recorded = "the invoice is refused" in json.dumps(span["events"])
        is_recorded &= "error.type" in json.dumps(span["attributes"])
        expect(f"the status and the exception when the {key}", [span["isError"], is_recorded], [True, True])
        traces.add(trace)
    sql("DROP FUNCTION refuse CASCADE")

    trace = send("unsampled", flags="00")
    expect("an unsampled reply", reply_context("unsampled")["traceparent"].split("-")[1::2], [trace, "00"])
    send("without a context", flags=None)
    trace = reply_context("without a context")["traceparent"].split("-")[1]
    expect("the parent of a new trace", span_named(console, trace, "process OrderPlaced")["parentSpanId"], "")
    return traces | {trace}


def check_silence(console, expected_traces):
    def exported():
        traces = [trace["traceId"] for trace in get(f"{console}/api/traces?service=worker")["traces"]]
        spans = {trace: get(f"{console}/api/trace?id={trace}")["all"] for trace in traces}
        return {trace: [span["name"] for span in spans[trace] if span["service"] == "worker"] for trace in traces}

    for trace in expected_traces:
        span_named(console, trace, "deliver outbox.event.invoice")
    # Spans are exported in order, so the earlier ones have arrived when this one has.
    last = send("last")
    span_named(console, last, "process OrderPlaced")
    before = exported()
    time.sleep(IDLE_SECONDS)
    expect("the spans after an idle time", exported(), before)
    expect("the worker's traces", set(before), expected_traces | {last})
    # The handler's reply is one statement, which some workers' instrumentation exports.
    statements = [name for name in before[last] if "INSERT" in name or "SELECT" in name]
    others = [name for name in before[last] if name not in statements[:1]]
    expect("spans besides the handler's", others, ["process OrderPlaced"])
    wait_for("the worker's own events to be set aside", lambda: not sql("TABLE pillion.received_events"))
    expect("the number of replies", sql("SELECT count(*) FROM pillion.outbox WHERE type = 'InvoiceCreated'"), "6")


def check_batch(console):
    """The events of a batch keep their own traces, and the span of their handler links to each."""
    traces = [os.urandom(16).hex() for _ in range(2)]
    rows = ", ".join(f"('{trace}', 'traceparent=00-{trace}-00f067aa0ba902b7-01')" for trace in traces)
    sql(f"""INSERT INTO pillion.received_events (type, key, tracingspancontext, payload, topic, partition, record_offset)
            SELECT 'Batch', key, context, '{{"steps": [{{"do": "send"}}]}}', 'orders', 0, 0 FROM (VALUES {rows}) e (key, context)""")
    sent = "SELECT DISTINCT substring(tracingspancontext FROM '00-(\\w+)') FROM pillion.outbox WHERE type = 'Sent'"
    span = span_named(console, wait_for("the batch's events", lambda: sql(sent)), "process Batch")
    expect("the batch's links", [trace in json.dumps(span["links"]) for trace in traces], [True, True])


def check_metrics():
    texts = ["messaging.process.duration", "messaging.client.consumed.messages", *CONVENTIONS]
    for text in [*texts, "OrderPlaced", "handled", "failed", "error.type"]:
        wait_for(f"{text} in the metrics", lambda text=text: text.encode() in MetricsReceiver.bodies, 30)


def check_untyped_event(pillion):
    script = 'exec "$0" produce outbox.event.order --bootstrap "$KAFKA_BOOTSTRAP_SERVERS"'
    run([*WITH_VARIABLES, "sh", "-c", script, pillion], text="{}\n")
    names = "SELECT name FROM pillion.received_events_skipped WHERE name ~ '^outbox'"
    wait_for("an untyped event to be set aside under its topic", lambda: sql(names) == "outbox.event.order")


def check(pillion, name, folder):
    os.chdir(folder)
    build = [ROOT / "tests/tests/subscriptions/build_worker.sh", pillion, name, ROOT / WORKERS[name], folder, "traced"]
    command = run(build, seconds=1200).splitlines()
    run([pillion, "init"])
    dev = [pillion, "dev", "--listen=127.0.0.1:0", "--set=ui.listen=127.0.0.1:0", "--set=log.min.free.bytes=0"]
    with Program("pillion", dev, folder / "pillion.log") as running:
        wait_for("pillion dev", lambda: running.check() or "Press Ctrl-C" in running.log.read_text())
        console = re.search(r"^Console +(\S+)", running.log.read_text(), re.MULTILINE)[1]
        sql(FAULTS)
        variables = {"OTEL_SERVICE_NAME": "worker", "OTEL_BSP_SCHEDULE_DELAY": "100"}
        variables |= {"OTEL_METRIC_EXPORT_INTERVAL": "1000", "OTEL_METRIC_EXPORT_TIMEOUT": "1000"}
        receiver = ThreadingHTTPServer(("127.0.0.1", 0), MetricsReceiver)
        MetricsReceiver.bodies = b""
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        endpoint = f"OTEL_EXPORTER_OTLP_METRICS_ENDPOINT=http://127.0.0.1:{receiver.server_port}/v1/metrics"
        command = [*WITH_VARIABLES, "env", "OTEL_METRICS_EXPORTER=otlp", endpoint, *command]
        with receiver, Program(name, command, folder / "worker.log", variables):
            check_silence(console, check_spans(console))
            check_metrics()
            # The examples have no batch handler, so tests/workers/objects.py checks those languages.
            if not WORKERS[name].startswith("examples"):
                check_batch(console)
            receiver.shutdown()
            check_untyped_event(pillion)
    os.chdir(ROOT)
    print(
        f"{name}: handles events in their traces, records failures and metrics, and exports no other spans", flush=True
    )


if __name__ == "__main__":
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(WORKERS):
        sys.exit(__doc__)
    program = Path(sys.argv[1]).resolve()
    for worker in sys.argv[2:] or WORKERS:
        with scratch_folder() as scratch:
            check(program, worker, scratch)
