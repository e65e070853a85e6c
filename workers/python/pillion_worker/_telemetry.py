# mypy: disable-error-code="import-not-found"
"""The spans and metrics of attempts, by OpenTelemetry's conventions for messaging."""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from ._event import Event
from ._trace_context import extract

with suppress(ImportError):
    from opentelemetry import context, metrics, trace

_BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10]
_LINKS_MAX = 128


class Telemetry:
    """The tracer and the instruments. It needs OpenTelemetry's API."""

    def __init__(self) -> None:
        self.tracer = trace.get_tracer("pillion_worker")
        meter = metrics.get_meter("pillion_worker")
        self.duration = meter.create_histogram(
            "messaging.process.duration",
            "s",
            explicit_bucket_boundaries_advisory=[*_BUCKETS, 30, 60],
        )
        self.consumed = meter.create_counter(
            "messaging.client.consumed.messages", "{message}"
        )


class Measurement:
    """The span of an attempt.

    It continues the trace and the baggage of a single event. For several events, it
    starts a trace that links to theirs.
    """

    def __init__(
        self,
        telemetry: Telemetry,
        events: list[Event],
        *,
        is_batch: bool,
        host: str | None,
        subscription: str | None,
    ) -> None:
        self._telemetry = telemetry
        self._count = len(events)
        self._started = time.monotonic()
        first = events[0]
        name = first["type"] or first["topic"]
        self._attributes = _present(
            {
                "messaging.system": "kafka",
                "messaging.operation.name": "process",
                "messaging.operation.type": "process",
                "messaging.destination.name": first["topic"],
                "messaging.destination.subscription.name": subscription,
                "server.address": host,
                "pillion.outbox.event_type": name,
            }
        )
        details: dict[str, Any] = {"messaging.batch.message_count": len(events)}
        if not is_batch:
            details = {
                "messaging.message.id": first["id"],
                "messaging.kafka.message.key": first["key"],
            }

        contexts = [extract(it["tracingspancontext"]) for it in events[:_LINKS_MAX]]
        parent = contexts.pop() if len(events) == 1 else context.Context()
        linked = [trace.get_current_span(it).get_span_context() for it in contexts]
        self._span = telemetry.tracer.start_span(
            f"process {name}",
            parent,
            trace.SpanKind.CONSUMER,
            self._attributes | _present(details),
            [trace.Link(it) for it in linked if it.is_valid],
        )
        self._context = trace.set_span_in_context(self._span, parent)
        has_parent = trace.get_current_span(parent).get_span_context().is_valid
        starts_trace = self._span.get_span_context().is_valid and not has_parent
        self.has_new_context = self._span.is_recording() or starts_trace
        """Whether the handler's own SQL needs another context than the take has set."""

    @contextmanager
    def current(self) -> Iterator[None]:
        token = context.attach(self._context)
        try:
            yield
        finally:
            context.detach(token)

    def end(self, outcome: str, error: BaseException | None = None) -> None:
        outcome = "postponed" if outcome == "paused" else outcome
        attributes = self._attributes | {"pillion.outcome": outcome}
        if error and outcome == "failed":
            kind = f"{type(error).__module__}.{type(error).__qualname__}"
            attributes["error.type"] = kind.removeprefix("builtins.")
            self._span.record_exception(error)
            self._span.set_status(trace.StatusCode.ERROR, repr(error))
        self._span.set_attributes(attributes)
        self._span.end()
        self._telemetry.duration.record(time.monotonic() - self._started, attributes)
        self._telemetry.consumed.add(self._count, attributes)


def _present(attributes: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in attributes.items() if value is not None}
