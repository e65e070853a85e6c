// The spans and metrics of attempts, by OpenTelemetry's conventions for messaging.
import { performance } from "node:perf_hooks";
import { extract, otel } from "./trace-context.mjs";

/** @import { Event } from "../worker.mjs" */
/** @import { Outcome } from "./outcomes.mjs" */

const DURATION_BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10, 30, 60];
const LINKS_MAX = 128;

/** The tracer and the instruments. It needs OpenTelemetry's API. */
export class Telemetry {
  tracer = otel.trace.getTracer("pillion-worker");
  #meter = otel.metrics.getMeter("pillion-worker");
  duration = this.#meter.createHistogram("messaging.process.duration", {
    unit: "s",
    advice: { explicitBucketBoundaries: DURATION_BUCKETS },
  });
  consumed = this.#meter.createCounter("messaging.client.consumed.messages", { unit: "{message}" });
}

/** The span of an attempt. It continues a single event's trace and baggage, and links to the traces of several events. */
export class Measurement {
  #telemetry;
  #count;
  #started = performance.now();
  /** @type {Record<string, string>} */
  #attributes;
  #span;
  #context;

  /**
   * @param {Telemetry} telemetry
   * @param {Event[]} events
   * @param {{ isBatch: boolean, host: string, subscription: string | null }} source
   */
  constructor(telemetry, events, { isBatch, host, subscription }) {
    const [first] = events;
    const name = first.type || first.topic;
    this.#telemetry = telemetry;
    this.#count = events.length;
    this.#attributes = {
      "messaging.system": "kafka",
      "messaging.operation.name": "process",
      "messaging.operation.type": "process",
      "messaging.destination.name": first.topic,
      ...(subscription && { "messaging.destination.subscription.name": subscription }),
      "server.address": host,
      "pillion.outbox.event_type": name,
    };
    const details = isBatch
      ? { "messaging.batch.message_count": events.length }
      : { "messaging.message.id": first.id ?? undefined, "messaging.kafka.message.key": first.key ?? undefined };

    const contexts = events.slice(0, LINKS_MAX).map((event) => extract(event.tracingspancontext));
    const parent = events.length === 1 ? contexts.pop() : otel.ROOT_CONTEXT;
    const linked = contexts.map((context) => otel.trace.getSpanContext(context)).filter(Boolean);
    const options = {
      kind: otel.SpanKind.CONSUMER,
      attributes: { ...this.#attributes, ...details },
      links: linked.map((context) => ({ context })),
    };
    this.#span = telemetry.tracer.startSpan(`process ${name}`, options, parent);
    this.#context = otel.trace.setSpan(parent, this.#span);
    const startsTrace = otel.isSpanContextValid(this.#span.spanContext()) && !otel.trace.getSpanContext(parent);
    /** Whether the handler's own SQL needs another context than the take has set. */
    this.hasNewContext = this.#span.isRecording() || startsTrace;
  }

  /**
   * @template T
   * @param {() => T} work
   * @returns {T}
   */
  run(work) {
    return otel.context.with(this.#context, work);
  }

  /**
   * @param {Outcome} [outcome] It is absent after a commit.
   * @param {unknown} [error]
   */
  end(outcome, error) {
    const attributes = this.#attributes;
    attributes["pillion.outcome"] = outcome?.name === "paused" ? "postponed" : (outcome?.name ?? "handled");
    if (outcome?.name === "failed") {
      attributes["error.type"] = error instanceof Error ? error.constructor.name : "_OTHER";
      this.#span.recordException(error instanceof Error ? error : outcome.reason);
      this.#span.setStatus({ code: otel.SpanStatusCode.ERROR, message: outcome.reason });
    }
    this.#span.setAttributes(attributes).end();
    this.#telemetry.duration.record((performance.now() - this.#started) / 1000, attributes);
    this.#telemetry.consumed.add(this.#count, attributes);
  }
}
