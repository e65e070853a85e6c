"""Runs service.py on the given port under OpenTelemetry's stock instrumentation."""

import sys
import threading
from wsgiref.simple_server import make_server

import service
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.instrumentation.psycopg import PsycopgInstrumentor
from opentelemetry.instrumentation.wsgi import OpenTelemetryMiddleware
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
trace.set_tracer_provider(provider)
PsycopgInstrumentor().instrument(enable_commenter=True)
threading.Thread(target=service.handle_events, daemon=True).start()
make_server("127.0.0.1", int(sys.argv[1]), OpenTelemetryMiddleware(service.place_order)).serve_forever()
