// A worker for Node.js, with node-postgres. Copy this file into each service, and pass your handlers to `serve`.
// For traces, start the service with `node --require @opentelemetry/auto-instrumentations-node/register`.
import { existsSync, realpathSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import pg from "pg";

const SCHEMA = "pillion"; // The schema of the outbox and of the received events.
const REQUEST_MS = 5000; // The interval at which the worker tells the database which event types it handles.

/** @typedef {{ seq: string, topic: string } & Record<"id" | "type" | "key" | "payload" | "tracingspancontext", string | null>} Event */
/** @typedef {(db: pg.Client, event: Event) => Promise<unknown>} Handler Only queries on `db` share the event's transaction. */

const otel = await import("@opentelemetry/api").catch(() => undefined);

/**
 * Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits.
 * @param {pg.ClientBase} db
 * @param {string} aggregate
 * @param {string | null} key
 * @param {string} type
 * @param {unknown} payload
 */
export async function emit(db, aggregate, key, type, payload) {
  await db.query(
    `INSERT INTO ${SCHEMA}.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
     VALUES (gen_random_uuid(), $1, $2, $3, $4, coalesce($5, nullif(current_setting('pillion.taken_context', true), '')))`,
    [aggregate, key, type, JSON.stringify(payload), traceContext()],
  );
}

/**
 * Handles the events in DATABASE_URL until SIGINT or SIGTERM. Several processes can do so at once.
 * @param {Record<string, Handler>} handlers A function for each event type, or for the topic of events without a type.
 *   Events of other types are set aside until a worker has a handler for them.
 */
export async function serve(handlers) {
  if (Object.keys(handlers).length === 0) throw new TypeError("serve needs a plain object, such as { OrderPlaced: handler }");
  let stopping = false;
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => (stopping = true));
  /** @type {string[][]} This outlasts a lost connection. */
  const failures = [];
  const types = Object.keys(handlers);
  let requestedAt = -Infinity;
  await untraced(async () => {
    // While a slow handler occupies the first connection, a second one requests the types.
    const timer = setInterval(() => {
      if (performance.now() < requestedAt + 2 * REQUEST_MS || requestedAt === -Infinity) return;
      requestedAt = performance.now();
      withConnection((db) => requestTypes(db, types)).catch((error) => console.error(`cannot request the event types: ${error}`));
    }, REQUEST_MS);
    while (!stopping) {
      try {
        await withConnection(async (db) => {
          for (const message of await requestTypes(db, types)) console.warn(message);
          requestedAt = performance.now();
          while (!stopping) {
            if (!(await handleNext(db, handlers, failures))) await sleep(200);
            if (performance.now() < requestedAt + REQUEST_MS) continue;
            await requestTypes(db, types);
            requestedAt = performance.now();
          }
        });
      } catch (error) {
        const isOutdated = error instanceof pg.DatabaseError && error.code === "42883";
        console.error(`${isOutdated ? "run `pillion setup --apply` to update the SQL functions" : "reconnecting in a second"}: ${error}`);
        requestedAt = -Infinity;
        await sleep(1000);
      }
    }
    clearInterval(timer);
  });
}

/** @param {(db: pg.Client) => Promise<unknown>} work */
async function withConnection(work) {
  const db = new pg.Client({ connectionString: process.env.DATABASE_URL, connectionTimeoutMillis: 10_000, keepAlive: true });
  db.on("error", () => {}); // The next query reports it.
  try {
    await db.connect();
    await work(db);
  } finally {
    await db.end();
  }
}

/**
 * Keeps the events of these types from being set aside, and returns those that were.
 * @param {pg.Client} db
 * @param {string[]} types
 * @returns {Promise<string[]>} Messages for the log.
 */
async function requestTypes(db, types) {
  await db.query("BEGIN ISOLATION LEVEL READ COMMITTED");
  const { rows } = await db.query(`SELECT ${SCHEMA}.received_events_request($1) AS message`, [types]);
  await db.query("COMMIT");
  return rows.map((row) => row.message);
}

/**
 * @param {pg.Client} db
 * @param {Record<string, Handler>} handlers
 * @param {string[][]} failures
 * @returns {Promise<boolean>} Whether an event was ready.
 */
async function handleNext(db, handlers, failures) {
  if (failures.length > 0) {
    await db.query(`SELECT ${SCHEMA}.received_events_fail($1, $2)`, failures[0]);
    failures.pop();
  }
  await db.query("BEGIN ISOLATION LEVEL READ COMMITTED");
  const [event] = (await db.query(`SELECT * FROM ${SCHEMA}.received_events_take_types($1)`, [Object.keys(handlers)])).rows;
  if (!event) {
    await db.query("COMMIT");
    return false;
  }
  const name = event.type || event.topic;
  try {
    await inConsumerSpan(name, event, async () => {
      await shareTraceContext(db);
      await handlers[name](db, event);
      const { command } = await untraced(() => db.query("COMMIT"));
      if (command !== "COMMIT") throw new Error("the handler ignored an SQL error");
    });
  } catch (error) {
    console.error(`event ${event.seq} failed:`, error);
    failures.push([event.seq, String(error).replaceAll("\0", "")]);
    await db.query("ROLLBACK");
  }
  return true;
}

/**
 * Keeps the instrumentation from exporting a span for each of the worker's own statements.
 * @template T
 * @param {() => T} work
 * @returns {T}
 */
function untraced(work) {
  if (!otel) return work();
  // This is the key of `suppressTracing` in @opentelemetry/core, so the worker needs only the API.
  const suppression = otel.createContextKey("OpenTelemetry SDK Context Key SUPPRESS_TRACING");
  return otel.context.with(otel.context.active().setValue(suppression, true), work);
}

/**
 * Continues the event's trace with its baggage. An exception marks the span as failed.
 * @param {string} name
 * @param {Event} event
 * @param {() => Promise<void>} work
 */
async function inConsumerSpan(name, event, work) {
  if (!otel) return work();
  const lines = (event.tracingspancontext ?? "").matchAll(/(.+?)=(.*)/g);
  const carrier = Object.fromEntries(Array.from(lines, (line) => line.slice(1)));
  const parent = otel.propagation.extract(otel.ROOT_CONTEXT, carrier);
  const attributes = { "messaging.destination.name": event.topic, "messaging.message.id": event.id ?? undefined };
  const span = otel.trace.getTracer("worker").startSpan(`process ${name}`, { kind: otel.SpanKind.CONSUMER, attributes }, parent);
  try {
    await otel.context.with(otel.trace.setSpan(parent, span), work);
  } catch (error) {
    span.recordException(error instanceof Error ? error : String(error));
    span.setStatus({ code: otel.SpanStatusCode.ERROR, message: String(error) });
    throw error;
  } finally {
    span.end();
  }
}

/** @returns {string | null} */
function traceContext() {
  /** @type {Record<string, string>} */
  const carrier = {};
  otel?.propagation.inject(otel.context.active(), carrier);
  const lines = Object.entries(carrier).map(([name, value]) => `${name}=${value}`);
  return carrier.traceparent ? lines.join("\n") : null;
}

/**
 * Makes the current span the parent of the events that this transaction sends or schedules without `emit`.
 * Outside a handler, call it after BEGIN.
 * @param {pg.ClientBase} db
 */
export async function shareTraceContext(db) {
  const lines = traceContext();
  if (lines) await untraced(() => db.query("SELECT set_config('pillion.taken_context', $1, true)", [lines]));
}

const program = process.argv[1];
if (existsSync(program) && realpathSync(program) === fileURLToPath(import.meta.url)) {
  await serve({
    async OrderPlaced(db, event) {
      // Your code goes here.
      await emit(db, "invoice", event.key, "InvoiceCreated", JSON.parse(event.payload ?? "null"));
    },
  });
}
