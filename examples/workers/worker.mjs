// A worker for Node.js, with node-postgres. It handles the events in DATABASE_URL until SIGINT or SIGTERM.
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";

/** @typedef {{ seq: string } & Record<"type" | "key" | "payload" | "tracingspancontext", string | null>} Event */

/**
 * Only queries on `db` share the event's transaction. Copying tracingspancontext continues the trace.
 * @param {pg.Client} db
 * @param {Event} event
 */
async function handle(db, event) {
  // Your code goes here.
  await db.query(
    `INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
     VALUES (gen_random_uuid(), 'invoice', $1, 'InvoiceCreated', $2::jsonb, $3)`,
    [event.key, event.payload, event.tracingspancontext],
  );
}

/** @type {string[] | undefined} This outlasts a lost connection. */
let failure;

/**
 * @param {pg.Client} db
 * @returns {Promise<boolean>} Whether an event was ready.
 */
async function handleNext(db) {
  if (failure) await db.query("SELECT received_events_fail($1, $2)", failure);
  failure = undefined;
  await db.query("BEGIN ISOLATION LEVEL READ COMMITTED");
  const [event] = (await db.query("SELECT * FROM received_events_take()")).rows;
  try {
    if (event) await handle(db, event);
    if ((await db.query("COMMIT")).command !== "COMMIT") throw new Error("the handler ignored an SQL error");
  } catch (error) {
    if (!event) throw error;
    console.error(`event ${event.seq} failed:`, error);
    failure = [event.seq, String(error).replaceAll("\0", "")];
    await db.query("ROLLBACK");
  }
  return Boolean(event);
}

let stopping = false;
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => (stopping = true));
while (!stopping) {
  const db = new pg.Client({ connectionString: process.env.DATABASE_URL, connectionTimeoutMillis: 10_000, keepAlive: true });
  db.on("error", () => {}); // The next query reports it.
  try {
    await db.connect();
    while (!stopping) if (!(await handleNext(db))) await sleep(200);
  } catch (error) {
    console.error(`reconnecting in a second: ${error}`);
    await sleep(1000);
  } finally {
    await db.end();
  }
}
