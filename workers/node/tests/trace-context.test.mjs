import assert from "node:assert/strict";
import { test } from "node:test";
import { ROOT_CONTEXT, context, defaultTextMapGetter, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CBaggagePropagator } from "@opentelemetry/core";
import { baggageOnly, extract, traceContext } from "../pillion-worker/trace-context.mjs";

// The service has no propagator at all.
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
const TRACEPARENT = `traceparent=00-${"1".repeat(32)}-${"2".repeat(16)}-01`;

test("a context passes through a handler unchanged", () => {
  const lines = `${TRACEPARENT}\ntracestate=a=b,c=d\nbaggage=tenant=blue%2C%20green;ttl=5,plan=pro`;
  assert.equal(trace.getSpanContext(extract(lines)).spanId, "2".repeat(16));
  assert.equal(context.with(extract(lines), traceContext), lines);
  assert.equal(baggageOnly(lines), lines.split("\n")[2]);
});

test("baggage needs no span, and is what OpenTelemetry's own propagator reads", () => {
  const value = "a=b; c,\né";
  const lines = context.with(propagation.setBaggage(ROOT_CONTEXT, propagation.createBaggage({ tenant: { value } })), traceContext);
  const read = new W3CBaggagePropagator().extract(ROOT_CONTEXT, { baggage: lines.slice("baggage=".length) }, defaultTextMapGetter);
  assert.equal(propagation.getBaggage(read).getEntry("tenant").value, value);
});

test("invalid parts are ignored", () => {
  assert.equal(context.with(extract("traceparent=00-1-2-01\nbaggage=a=%zz,,b=1"), traceContext), "baggage=b=1");
  assert.equal(context.with(extract(null), traceContext), null);
});
