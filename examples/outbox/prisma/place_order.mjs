// Places an order in the database DATABASE_URL, and prints its event's id.

import { context, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } from "@opentelemetry/core";
import { TracerProvider } from "@opentelemetry/sdk-trace";
import { PrismaPg } from "@prisma/adapter-pg";
import { PrismaClient } from "@prisma/client";

function traceContext() {
  const carrier = {};
  propagation.inject(context.active(), carrier);
  return Object.entries(carrier).map(([name, value]) => `${name}=${value}`).join("\n") || null;
}

trace.setGlobalTracerProvider(new TracerProvider());
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
const propagators = [new W3CTraceContextPropagator(), new W3CBaggagePropagator()];
propagation.setGlobalPropagator(new CompositePropagator({ propagators }));

const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });
await trace.getTracer("example").startActiveSpan("place order", async (span) => {
  const placed = { aggregatetype: "order", aggregateid: "42", type: "OrderPlaced", payload: { order: 42 } };
  const [, event] = await prisma.$transaction([
    prisma.order.create({ data: { id: 42 } }),
    prisma.outbox.create({ data: { ...placed, tracingspancontext: traceContext() } }),
  ]);
  console.log(event.id);
  span.end();
});
await prisma.$disconnect();
