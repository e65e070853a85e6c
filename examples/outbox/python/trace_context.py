"""Carries a trace into an outbox row and out of a record's headers. Needs the package opentelemetry-api."""

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry import context, propagate, trace


# region: trace_context
def trace_context() -> str | None:
    """One name=value a line: traceparent, tracestate, baggage. None outside of a span."""
    carrier: dict[str, str] = {}
    propagate.inject(carrier)  # from opentelemetry
    return "\n".join(f"{name}={value}" for name, value in carrier.items()) or None
    # endregion


# region: consumer_span
@contextmanager
def consumer_span(topic: str, headers: dict[str, str]) -> Iterator[trace.Span]:
    token = context.attach(propagate.extract(headers))  # the parent span and the baggage
    try:
        tracer = trace.get_tracer("example")
        with tracer.start_as_current_span(f"process {topic}", kind=trace.SpanKind.CONSUMER) as span:
            yield span
    finally:
        context.detach(token)
    # endregion
