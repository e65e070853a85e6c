# mypy: disable-error-code="import-not-found"
"""Reads and writes an event's trace context.

Its format is always W3C's, whichever propagator the service uses for other protocols.
"""

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from ._internals import SUPPRESS_INSTRUMENTATION

try:
    from opentelemetry import context, trace
    from opentelemetry.baggage.propagation import W3CBaggagePropagator
    from opentelemetry.trace.propagation import tracecontext

    HAS_OPENTELEMETRY = True
    _PROPAGATORS = [
        tracecontext.TraceContextTextMapPropagator(),
        W3CBaggagePropagator(),
    ]
except ImportError:
    HAS_OPENTELEMETRY = False
    _PROPAGATORS = []


def trace_context() -> str | None:
    """Returns the current span and baggage, in the form of `tracingspancontext`."""
    carrier: dict[str, str] = {}
    for propagator in _PROPAGATORS:
        propagator.inject(carrier)
    return "\n".join(f"{name}={value}" for name, value in carrier.items()) or None


def baggage_only(lines: str | None) -> str:
    """Returns the context of an event that starts a new trace."""
    return "".join(re.findall(r"(?m)^baggage=.*", lines or ""))


def extract(lines: str | None) -> Any:
    """Returns OpenTelemetry's context for the column `tracingspancontext`."""
    extracted = context.Context()
    if lines:
        carrier = dict(re.findall(r"(?m)^(\w+)=(.*)", lines))
        for propagator in _PROPAGATORS:
            extracted = propagator.extract(carrier, extracted)
    return extracted


@contextmanager
def span(name: str) -> Iterator[None]:
    with ExitStack() as stack:
        if HAS_OPENTELEMETRY:
            tracer = trace.get_tracer("pillion_worker")
            stack.enter_context(tracer.start_as_current_span(name))
        yield


@contextmanager
def untraced() -> Iterator[None]:
    """Keeps the instrumentation from exporting the worker's own statements."""
    if not HAS_OPENTELEMETRY:
        yield
        return
    token = context.attach(context.set_value(SUPPRESS_INSTRUMENTATION, True))
    try:
        yield
    finally:
        context.detach(token)
