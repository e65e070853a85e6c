// Pillion's worker for Node.js, version 2. `pillion generate worker node` writes this file, so do not edit it.
// It sends and handles events with node-postgres. worker.d.mts documents its functions and has their types.
// For traces, start the service with `node --require @opentelemetry/auto-instrumentations-node/register`.
import { url as debuggerUrl } from "node:inspector";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker as Thread } from "node:worker_threads";
import pg from "pg";

const VERSION = 2;
const SCHEMA = process.env.EVENTS_SCHEMA || "pillion"; // The schema of the service's outbox and received events.
const HEARTBEAT_MS = 5000;
const ABANDONED_MAX = 10; // The number of hanging handlers at which a worker ends.
const TIMER_MS_MAX = 2 ** 31 - 1;

/** @import { Database, Event, Handlers, SendOptions, WorkerOptions } from "./worker.mjs" */
/** @typedef {[seq: string, reason: string, attempt: string]} Failure */

const otel = await import("@opentelemetry/api").catch(() => undefined);
/** @type {WeakMap<object, string>} The schema of each worker's connection. */
const schemas = new WeakMap();
/** The seconds since the event loop has last made progress. `killIfFrozen` counts them in another thread. */
const silence = new Int32Array(new SharedArrayBuffer(4));

/** @type {typeof import("./worker.mjs").emit} */
export async function emit(db, aggregate, key, type, payload, options) {
  // This does not call the SQL function `emit`, which exists only in pillion's own schemas.
  await query(
    db,
    `INSERT INTO ${quotedSchema(db, options)}.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
     VALUES (gen_random_uuid(), $1, $2, $3, $4::jsonb, coalesce($5, nullif(current_setting('pillion.taken_context', true), '')))`,
    [aggregate, key, type, JSON.stringify(payload) ?? null, traceContext()],
  );
}

/** @type {typeof import("./worker.mjs").schedule} */
export async function schedule(db, aggregate, key, type, payload, when, options) {
  if (typeof when !== "string" && !(when instanceof Date)) throw new TypeError('expected a Date, or a delay such as "15 minutes"');
  const [at, delay] = typeof when === "string" ? [null, when] : [when.toISOString(), null];
  await query(
    db,
    `SELECT ${quotedSchema(db, options)}.schedule($1, $2::text, $3, $4::jsonb,
       coalesce($5::text::timestamptz, now() + $6::text::interval), $7)::text`,
    [aggregate, key, type, JSON.stringify(payload) ?? null, at, delay, traceContext()],
  );
}

/** @type {typeof import("./worker.mjs").cancel} */
export async function cancel(db, aggregate, key, type, options) {
  const sql = `SELECT ${quotedSchema(db, options)}.cancel($1, $2::text, $3) AS found`;
  const [row] = await query(db, sql, [aggregate, key, type]);
  return row.found;
}

/** @type {typeof import("./worker.mjs").serve} */
export async function serve(handlers, options) {
  const worker = new Worker(handlers, options);
  const stop = () => worker.beginStop();
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, stop);
  const stopWatching = killIfFrozen(worker.timeLimitMs / 1000 + 10);
  try {
    await worker.done;
  } finally {
    stopWatching();
    for (const signal of ["SIGINT", "SIGTERM"]) process.off(signal, stop);
    // A hanging handler may keep the process alive.
    setTimeout(() => worker.abandoned.size > 0 && process.exit(worker.error ? 1 : undefined), 1000).unref();
  }
}

/** @type {typeof import("./worker.mjs").start} */
export async function start(handlers, options) {
  const worker = new Worker(handlers, options);
  await within(HEARTBEAT_MS, worker.ready.promise);
  const stop = () => {
    worker.beginStop();
    return worker.done;
  };
  return { stop, done: worker.done };
}

class Worker {
  /** @type {Set<Promise<unknown>>} The handlers that still run after their attempt was aborted. */
  abandoned = new Set();
  /** @type {Error | undefined} */
  error;
  ready = deferred();
  #stopping = deferred();
  #isStopping = false;
  #hasEnded = false;
  /** @type {Set<(reason: string) => void>} A function that aborts each running attempt. */
  #running = new Set();
  /** @type {Set<pg.Client>} */
  #connections = new Set();
  /** @type {(() => void)[]} The idle slots. One of them is woken at a time, so that they do not multiply the polls. */
  #idle = [];
  #hasMissedWake = false;

  /**
   * @param {Handlers} handlers
   * @param {WorkerOptions} options
   */
  constructor(handlers, { url = process.env.DATABASE_URL, schema = SCHEMA, concurrency = 1, timeLimitMs = 60_000, stopTimeoutMs = 8000 } = {}) {
    if (Object.keys(handlers).length === 0) throw new TypeError("expected a plain object of handlers, such as { OrderPlaced: handler }");
    if (!(Number.isInteger(concurrency) && concurrency > 0 && timeLimitMs > 0 && stopTimeoutMs >= 0)) {
      throw new RangeError("concurrency and timeLimitMs must be positive, and stopTimeoutMs must not be negative");
    }
    this.handlers = handlers;
    this.url = url;
    this.schema = schema;
    this.functions = `${quotedSchema(this, { schema })}.received_events`;
    this.concurrency = concurrency;
    this.timeLimitMs = timeLimitMs;
    this.stopTimeoutMs = stopTimeoutMs;
    this.done = untraced(() => this.#run());
  }

  beginStop() {
    this.#isStopping = true;
    this.#stopping.resolve();
    for (const wake of this.#idle.splice(0)) wake();
  }

  async #run() {
    const heartbeats = this.#keepConnected((db) => this.#sendHeartbeats(db), []);
    await Promise.race([this.ready.promise, this.#stopping.promise]);
    // A retry sends no notification, and neither does a pooler pass any on.
    const polls = setInterval(() => this.#wakeSlot(), 200);
    const slots = Promise.all([heartbeats, ...Array.from({ length: this.concurrency }, () => this.#runSlot())]);

    await this.#stopping.promise;
    clearInterval(polls);
    await within(this.stopTimeoutMs, slots);
    for (const abort of this.#running) abort("the worker stopped before the handler finished");
    await within(1000, slots);
    this.#hasEnded = true;
    this.#connections.forEach(destroy);
    if (this.error) throw this.error;
  }

  /**
   * After a stop, it connects only to record `failures`.
   * @param {(db: pg.Client) => Promise<void>} work
   * @param {Failure[]} failures
   */
  async #keepConnected(work, failures) {
    while (!this.#hasEnded && (!this.#isStopping || failures.length > 0)) {
      /** @type {pg.Client | undefined} */
      let db;
      try {
        db = new pg.Client({
          connectionString: this.url,
          connectionTimeoutMillis: 10_000,
          // This bounds the worker's own queries. It never ends a handler's query before the time limit does.
          query_timeout: Math.min(this.timeLimitMs + 60_000, TIMER_MS_MAX),
          keepAlive: true,
        });
        db.on("error", () => {}); // The next query reports it.
        schemas.set(db, this.schema);
        this.#connections.add(db);
        await db.connect();
        await work(db);
      } catch (error) {
        const isMissing = error instanceof pg.DatabaseError && (error.code === "42883" || error.code === "3F000");
        console.error(`${isMissing ? "check EVENTS_SCHEMA, or run `pillion setup --apply`" : "reconnecting in a second"}: ${error}`);
        await sleep(1000);
      }
      if (db) {
        await within(1000, db.end());
        destroy(db);
        this.#connections.delete(db);
      }
    }
  }

  /**
   * Requests the handlers' event types, and wakes an idle slot when events arrive.
   * @param {pg.Client} db
   */
  async #sendHeartbeats(db) {
    db.on("notification", () => this.#wakeSlot());
    // Through a pooler, the process ids differ and LISTEN does not work.
    const { rows } = await db.query("SELECT pg_backend_pid() AS pid");
    if (rows[0].pid === Reflect.get(db, "processID")) await db.query("LISTEN received_events");
    for (let isFirst = true; !this.#isStopping; isFirst = false) {
      await db.query("BEGIN ISOLATION LEVEL READ COMMITTED");
      const messages = await query(db, `SELECT ${this.functions}_heartbeat($1, $2) AS text`, [Object.keys(this.handlers), VERSION]);
      await db.query("COMMIT");
      if (isFirst) messages.forEach((message) => console.warn(message.text));
      this.ready.resolve();
      for (let waited = 0; waited < HEARTBEAT_MS && !this.#isStopping; waited += 100) await sleep(100);
    }
  }

  #wakeSlot() {
    // A slot that is polling just now may have missed the events, and must not sleep.
    this.#hasMissedWake = this.#idle.length === 0;
    this.#idle.pop()?.();
  }

  /** Handles one event after another. */
  #runSlot() {
    /** @type {Failure[]} This outlasts a lost connection. */
    const failures = [];
    return this.#keepConnected(async (db) => {
      for (let wasIdle = false; ; ) {
        if (failures.length > 0) {
          // The rollback has returned the event. This delays its key, while other keys continue.
          await db.query("BEGIN ISOLATION LEVEL READ COMMITTED");
          await db.query(`SELECT ${this.functions}_abort($1, $2, $3)`, failures[0]);
          await db.query("COMMIT");
          failures.pop();
        }
        if (this.#isStopping) return;

        this.#hasMissedWake = false;
        await db.query("BEGIN ISOLATION LEVEL READ COMMITTED");
        const sql = `SELECT *, ${this.functions}_attempt($1)::text AS attempt FROM ${this.functions}_take_types($2)`;
        const [row] = await query(db, sql, [Math.min(this.timeLimitMs, TIMER_MS_MAX) / 1000, Object.keys(this.handlers)]);
        if (row) {
          if (wasIdle && this.#idle.length > 0) this.#wakeSlot();
          if (!(await this.#attempt(db, row, failures))) return;
        } else {
          await db.query("COMMIT");
          if (!this.#isStopping && !this.#hasMissedWake) await new Promise((resolve) => this.#idle.push(() => resolve(undefined)));
        }
        wasIdle = !row;
      }
    }, failures);
  }

  /**
   * Handles the event that the connection has taken, and commits.
   * @param {pg.Client} db
   * @param {Event & { attempt: string }} row
   * @param {Failure[]} failures
   * @returns {Promise<boolean>} Whether the connection can be used again.
   */
  async #attempt(db, { attempt, ...event }, failures) {
    const name = event.type || event.topic;
    const overdue = `the handler exceeded its time limit of ${this.timeLimitMs / 1000} s`;
    const deadline = performance.now() + this.timeLimitMs;
    const controller = new AbortController();
    const aborted = deferred();
    /** @param {string} reason */
    const abort = (reason) => {
      destroy(db); // The transaction can now never commit.
      aborted.reject(new Error(reason));
      controller.abort(new Error(reason));
    };
    const timer = setTimeout(abort, Math.min(this.timeLimitMs, TIMER_MS_MAX), overdue);
    this.#running.add(abort);

    const handleAndCommit = async () => {
      await shareTraceContext(db);
      noteProgress();
      await this.handlers[name](db, Object.defineProperty(event, "signal", { value: controller.signal }));
      noteProgress();
      // A handler that blocks the event loop delays the timer too.
      if (performance.now() > deadline) throw new Error(overdue);
      const { command } = await untraced(() => db.query("COMMIT"));
      if (command !== "COMMIT") throw new Error("the handler ignored an SQL error");
    };
    let handling = Promise.resolve();
    try {
      await inConsumerSpan(name, event, () => Promise.race([(handling = handleAndCommit()), aborted.promise]));
      return true;
    } catch (error) {
      console.error(`event ${event.seq} failed:`, error);
      failures.push([event.seq, String(error).replaceAll("\0", ""), attempt]);
    } finally {
      clearTimeout(timer);
      this.#running.delete(abort);
    }
    // The failed handler may have left queries running, which must not reach a later transaction.
    destroy(db);
    if (controller.signal.aborted) void this.#abandonUnlessEnding(handling);
    return false;
  }

  /** @param {Promise<void>} handling */
  async #abandonUnlessEnding(handling) {
    this.abandoned.add(handling);
    await within(200, handling.catch(() => {}).then(() => this.abandoned.delete(handling)));
    if (this.abandoned.size >= ABANDONED_MAX && !this.#isStopping) {
      this.error = new Error(`${ABANDONED_MAX} handlers hang. Give their calls the event's signal or a timeout, and restart`);
      this.beginStop();
    }
  }
}

function noteProgress() {
  // A debugger's breakpoint blocks the event loop too, and may do so for long.
  Atomics.store(silence, 0, debuggerUrl() ? -1_000_000 : 0);
}

/**
 * A handler that blocks the event loop also blocks the time limit and the signals, so another thread watches the loop.
 * @param {number} seconds
 * @returns {() => void} A function that ends the watch.
 */
function killIfFrozen(seconds) {
  const watch = `
    const { silence, seconds } = require("node:worker_threads").workerData;
    setInterval(() => {
      if (Atomics.add(silence, 0, 1) < seconds) return;
      require("node:fs").writeSync(2, "exiting, because a handler has blocked the event loop for " + seconds + " s\\n");
      process.kill(process.pid, "SIGKILL");
      // A container's first process ignores its own signals, but the inspector can interrupt its JavaScript.
      const session = new (require("node:inspector").Session)();
      session.connectToMainThread();
      session.post("Runtime.evaluate", { expression: "process.exit(1)" });
    }, 1000);`;
  const thread = new Thread(watch, { eval: true, workerData: { silence, seconds }, execArgv: [], env: {} });
  thread.on("error", (error) => console.error(`cannot watch the event loop: ${error}`));
  const timer = setInterval(noteProgress, 1000);
  return () => {
    clearInterval(timer);
    void thread.terminate();
  };
}

/**
 * Runs a statement in the caller's transaction, and returns its rows.
 * @param {Database} db
 * @param {string} sql
 * @param {unknown[]} values
 * @returns {Promise<any[]>}
 */
async function query(db, sql, values) {
  const result = await ("$queryRawUnsafe" in db ? db.$queryRawUnsafe(sql, ...values) : db.query(sql, values));
  return Array.isArray(result) ? result : result?.rows;
}

/**
 * Returns the given schema, or else the connection's, or else the default one.
 * @param {object} db
 * @param {SendOptions} [options]
 */
function quotedSchema(db, options) {
  const schema = options?.schema ?? schemas.get(db) ?? SCHEMA;
  if (!/^[\p{L}\p{N}_-]+$/u.test(schema)) throw new TypeError("the name of a schema can have only letters, digits, _ and -");
  return `"${schema}"`;
}

/**
 * Cuts a connection at once, even if a query is running.
 * @param {pg.Client} db
 */
function destroy(db) {
  db.connection.stream.destroy();
}

/**
 * Waits until the promise has settled, or the time has passed.
 * @param {number} milliseconds
 * @param {Promise<unknown>} promise
 * @returns {Promise<void>}
 */
function within(milliseconds, promise) {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, Math.min(milliseconds, TIMER_MS_MAX));
    const finish = () => resolve(clearTimeout(timer));
    promise.then(finish, finish);
  });
}

function deferred() {
  /** @type {{ resolve: () => void, reject: (error: Error) => void }} */
  const functions = { resolve() {}, reject() {} };
  /** @type {Promise<void>} */
  const promise = new Promise((resolve, reject) => Object.assign(functions, { resolve, reject }));
  return { promise, ...functions };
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

/** @param {Database} db */
export async function shareTraceContext(db) {
  const lines = traceContext();
  if (lines) await untraced(() => query(db, "SELECT set_config('pillion.taken_context', $1, true)", [lines]));
}
