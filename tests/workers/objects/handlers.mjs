// The cases of objects.py for Node.js. The event's key selects the handler, and LIBRARY is `drizzle` or `pg`.
import { setTimeout as sleep } from "node:timers/promises";
import { drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";
import QueryStream from "pg-query-stream";
import { Discard, RetryAfter, emit, serve } from "./worker.mjs";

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

const observeTenant = (key) => `INSERT INTO effects (key, name) VALUES ('${key}', 'tenant:' || current_setting('app.tenant'))`;

class TaggedTemplate {
  text = "SELECT set_config('app.tenant', $1, false)";

  get values() {
    return ["green"];
  }
}

async function sendLater(key) {
  await sleep(200);
  const client = new pg.Client(process.env.DATABASE_URL);
  await client.connect();
  await client.query("BEGIN");
  await emit(client, "order", key, "Noted", {});
  await client.query("COMMIT");
  await client.end();
}

let background;

const handlers = {
  async stream(db, key) {
    await db.query(new QueryStream("SELECT set_config('app.tenant', 'blue', false)")).toArray();
    await db.query(observeTenant(key));
  },
  async "tagged template"(db, key) {
    await db.query(new TaggedTemplate());
    await db.query(observeTenant(key));
  },
  async "postponed timer"(db, key) {
    if (background) return background;
    background = sendLater(key);
    throw new RetryAfter({ seconds: 0.5 });
  },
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
