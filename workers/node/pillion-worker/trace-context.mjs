// Reads and writes an event's trace context. Its format is always W3C's, whichever propagator the service uses for other
// protocols. OpenTelemetry's own W3C propagators belong to its SDK, which a service need not have.
import { SUPPRESS_TRACING } from "./internals.mjs";

const TRACEPARENT = /^traceparent=00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})$/m;

/** @type {any} OpenTelemetry's API, if it is installed. The cast keeps TypeScript from requiring it. */
export const otel = await import(/** @type {string} */ ("@opentelemetry/api")).catch(() => undefined);

/**
 * Returns the current span and baggage, in the form of the column `tracingspancontext`.
 * @returns {string | null}
 */
export function traceContext() {
  if (!otel) return null;
  const context = otel.context.active();
  const lines = [];
  const span = otel.trace.getSpanContext(context);
  if (span && otel.isSpanContextValid(span)) {
    lines.push(`traceparent=00-${span.traceId}-${span.spanId}-${span.traceFlags.toString(16).padStart(2, "0")}`);
    const state = span.traceState?.serialize();
    if (state) lines.push(`tracestate=${state}`);
  }
  const baggage = otel.propagation.getBaggage(context)?.getAllEntries() ?? [];
  if (baggage.length > 0) lines.push(`baggage=${baggage.map(baggageMember).join(",")}`);
  return lines.join("\n") || null;
}

/**
 * Returns the context of an event that starts a new trace.
 * @param {string | null | undefined} lines
 */
export function baggageOnly(lines) {
  return lines?.match(/^baggage=.*/m)?.[0] ?? "";
}

/**
 * Returns OpenTelemetry's context for the column `tracingspancontext`.
 * @param {string | null} lines
 */
export function extract(lines) {
  let context = otel.ROOT_CONTEXT;
  if (!lines) return context;
  const [, traceId, spanId, flags] = TRACEPARENT.exec(lines) ?? [];
  if (traceId) {
    const traceState = otel.createTraceState(/^tracestate=(.*)/m.exec(lines)?.[1]);
    context = otel.trace.setSpanContext(context, { traceId, spanId, traceFlags: parseInt(flags, 16), traceState, isRemote: true });
  }
  const members = /^baggage=(.*)/m.exec(lines)?.[1].split(",").flatMap(baggageEntry) ?? [];
  if (members.length === 0) return context;
  return otel.propagation.setBaggage(context, otel.propagation.createBaggage(Object.fromEntries(members)));
}

/**
 * Keeps the instrumentation from exporting a span for each of the worker's own statements.
 * @template T
 * @param {() => T} work
 * @returns {T}
 */
export function untraced(work) {
  if (!otel) return work();
  return otel.context.with(otel.context.active().setValue(otel.createContextKey(SUPPRESS_TRACING), true), work);
}

/** @param {[string, { value: string, metadata?: object }]} entry */
function baggageMember([name, { value, metadata }]) {
  const pair = [name, String(value)].map((text) => encodeURIComponent(text.toWellFormed())).join("=");
  return metadata ? `${pair};${metadata}` : pair;
}

/**
 * Returns no entry for an invalid member, which W3C says to ignore.
 * @param {string} member
 */
function baggageEntry(member) {
  const [, name, value, properties] = /^([^=;]+)=([^;]*)(?:;(.*))?$/.exec(member) ?? [];
  if (!name) return [];
  const metadata = properties ? otel.baggageEntryMetadataFromString(properties) : undefined;
  try {
    return [[decodeURIComponent(name.trim()), { value: decodeURIComponent(value.trim()), metadata }]];
  } catch {
    return [];
  }
}
