// The cases of objects.py for Node.js. The event's key selects the handler, and LIBRARY is `drizzle` or `pg`.
import { setTimeout as sleep } from "node:timers/promises";
import { drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";
import { Discard, emit, serve } from "./worker.mjs";

const insert = (key, name) => `INSERT INTO effects (key, name) VALUES ('${key}', '${name}')`;

/** The transaction of node-postgres's manual. */
async function transfer(pool, key, delay, fails) {
  const client = await pool.connect();
  await client.query("BEGIN");
  await client.query(insert(key, "undone"));
  await sleep(delay);
  await client.query(fails ? "ROLLBACK" : "COMMIT");
  client.release();
}

const handlers = {
  "lazy query": (db, key) => db.execute(insert(key, "kept")),
  "concurrent commits": (db, key) => Promise.all(["1", "2", "3"].map((name) => db.transaction((tx) => tx.execute(insert(key, name))))),
  "outcome beside a read": (db, key) =>
    db.transaction(async (tx) => {
      await tx.execute(insert(key, "undone"));
      await db.execute("SELECT 1");
      throw new Discard("invalid");
    }),
  "service's pool": () => emit(new pg.Pool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true }), "order", 1, "Sent", {}),
  "concurrent statements": (db, key) => Promise.all(["1", "2", "3"].map((name) => db.query(insert(key, name)))),
  "not awaited": (db, key) => void emit(db, "order", key, "Noted", {}),
  beside: (db, key) => Promise.all([transfer(db, key, 300, true), sleep(100).then(() => transfer(db, key, 400, false))]),
  callback: (db, key) => new Promise((resolve) => db.query("BEGIN", () => db.query(insert(key, "kept"), () => db.query("COMMIT", resolve)))),
};

await serve({ Case: (db, event) => handlers[event.key](db, event.key) }, { orm: process.env.LIBRARY === "drizzle" ? (pool) => drizzle({ client: pool }) : undefined });
