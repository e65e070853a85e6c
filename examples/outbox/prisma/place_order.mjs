// Places an order in the database DATABASE_URL, and prints its event's id.

import { context, propagation, trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import { PrismaPg } from "@prisma/adapter-pg";
import { PrismaClient } from "@prisma/client";

function traceContext() {
  const carrier = {};
  propagation.inject(context.active(), carrier);
  return Object.entries(carrier).map(([name, value]) => `${name}=${value}`).join("\n") || null;
}

new NodeTracerProvider().register();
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
