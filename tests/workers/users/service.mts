// A user's code that TypeScript must accept, except for the marked lines.
import { drizzle } from "drizzle-orm/node-postgres";
import type pg from "pg";
import { z } from "zod";
import { type Handlers, batch, emit, serve, start, typed } from "./worker.mjs";

const Order = z.object({ total: z.number() });
const orm = (pool: pg.Pool) => drizzle({ client: pool });

await serve(
  {
    OrderPlaced: typed(Order, async (db, event) => {
      await db.transaction((tx) => emit(tx, "invoice", event.key, "Issued", { total: event.data.total.toFixed(2) }));
      // @ts-expect-error The schema has no such field.
      return event.data.amount;
    }),
    Viewed: batch((db, events) => db.execute(`SELECT ${events[0].data.total + 1}`), { size: 10, schema: Order }),
  },
  { orm },
);

const handlers: Handlers<{ Paid: { total: string }; Placed: unknown }> = {
  Paid: (db, event) => db.query("SELECT $1, $2", [event.data.total, event.isRedelivery]),
  Placed: typed(Order, (db, event) => emit(db, "order", event.data.total, "Seen", {})),
};
await using worker = await start(handlers);
await worker.done;
