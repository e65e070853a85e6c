// Pillion's worker for Node.js, version 3. `pillion generate worker node` writes this file, so do not edit it.
// It sends and handles events with node-postgres. worker.d.mts documents its functions and has their types.
// For traces, start the service with `node --require @opentelemetry/auto-instrumentations-node/register`.
import { AsyncLocalStorage } from "node:async_hooks";
import { url as debuggerUrl } from "node:inspector";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, types } from "node:util";
import { Worker as Thread } from "node:worker_threads";
import pg from "pg";

const VERSION = 3;
const SCHEMA = process.env.EVENTS_SCHEMA || "pillion"; // The schema of the service's outbox and received events.
const HEARTBEAT_MS = 5000;
const TICK_MS = 200; // The interval of polls, and of checks of the time limits.
const STATEMENT_MS = 30_000; // The limit for the worker's own statements, after which a connection counts as dead.
const ABANDONED_MAX = 10; // The number of hanging handlers at which a worker ends.
const TIMER_MS_MAX = 2 ** 31 - 1;
const DURATION_BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10, 30, 60];

/** @import { Database, Event, Handlers, SendOptions, WorkerOptions } from "./worker.mjs" */
/** @typedef {Event & { attempt: string, sent_at: number, encoding: string }} Row */
/** @typedef {[seqs: string[], attempt: string, outcome: string, reason: string, seconds: number | null]} Report */
/** @typedef {{ report?: Report, orm?: unknown }} Slot The state of a concurrent key that outlasts a lost connection. */

const otel = await import("@opentelemetry/api").catch(() => undefined);
/** @type {AsyncLocalStorage<Attempt>} The attempt whose handler has started the running code. */
const attempts = new AsyncLocalStorage();
/** The seconds since the event loop has last made progress. `killIfFrozen` counts them in another thread. */
const silence = new Int32Array(new SharedArrayBuffer(4));

/** @type {typeof import("./worker.mjs").emit} */
export async function emit(db, aggregate, key, type, payload, options) {
  // This does not call the SQL function `emit`, which exists only in pillion's own schemas.
  await send(
    db,
    (where) => `INSERT INTO ${quotedSchema(options)}.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
     SELECT gen_random_uuid(), $1, $2, $3, $4::text::jsonb, coalesce($5, nullif(current_setting('pillion.taken_context', true), ''))
     ${where} RETURNING 1`,
    [aggregate, keyText(key), type, json(payload), traceContext()],
  );
}

/** @type {typeof import("./worker.mjs").schedule} */
export async function schedule(db, aggregate, key, type, payload, when, options) {
  if (typeof when !== "string" && !(when instanceof Date)) throw new TypeError('expected a Date, or a delay such as "15 minutes"');
  const [at, delay] = typeof when === "string" ? [null, when] : [when.toISOString(), null];
  await send(
    db,
    (where) => `SELECT ${quotedSchema(options)}.schedule($1, $2::text, $3, $4::text::jsonb,
       coalesce($5::text::timestamptz, now() + $6::text::interval), $7)::text ${where}`,
    [aggregate, keyText(key), type, json(payload), at, delay, options?.newTrace ? "" : traceContext()],
  );
}

/** @type {typeof import("./worker.mjs").cancel} */
export async function cancel(db, aggregate, key, type, options) {
  const row = await send(
    db,
    (where) => `SELECT ${quotedSchema(options)}.cancel($1, $2::text, $3) AS found ${where}`,
    [aggregate, keyText(key), type],
  );
  return row.found;
}

export class RetryAfter extends Error {
  name = "RetryAfter";

  /** @param {{ seconds: number, wholeType?: boolean }} options */
  constructor({ seconds, wholeType = false }) {
    if (!Number.isFinite(seconds)) throw new TypeError("expected a number of seconds, as in new RetryAfter({ seconds: 30 })");
    super(`retry after ${seconds} s`);
    this.seconds = seconds;
    this.wholeType = wholeType;
  }
}

export class Discard extends Error {
  name = "Discard";
}

/** @type {typeof import("./worker.mjs").batch} */
export function batch(handler, { size = 100 } = {}) {
  if (!(Number.isInteger(size) && size > 0 && size <= 10_000)) throw new RangeError("the size of a batch must be between 1 and 10000");
  return { handler, size };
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
  if (worker.error) await worker.done;
  const stop = () => {
    worker.beginStop();
    return worker.done;
  };
  return { stop, done: worker.done };
}

/** @param {Database} db */
export async function shareTraceContext(db) {
  const lines = traceContext();
  if (lines) await untraced(() => query(db, "SELECT set_config('pillion.taken_context', $1, true)", [lines]));
}

/** Sends heartbeats on one connection, and runs a slot on each of the others. A slot makes one attempt after another. */
class Worker {
  /** @type {Set<Promise<unknown>>} The handlers that still run after their attempt was aborted. */
  abandoned = new Set();
  /** @type {Error | undefined} */
  error;
  /** @type {PromiseWithResolvers<void>} */
  ready = Promise.withResolvers();
  #stopping = new AbortController();
  #hasEnded = false;
  /** @type {Set<Connection>} */
  #connections = new Set();
  /** @type {(() => void)[]} The idle slots. One of them is woken at a time, so that they do not multiply the polls. */
  #idle = [];
  #wakeCount = 0;
  #telemetry = otel && new Telemetry(otel);

  /**
   * @param {Handlers<any, any>} handlers
   * @param {WorkerOptions<unknown>} options
   */
  constructor(handlers, options = {}) {
    const { schema = SCHEMA, concurrency = 1, timeLimitMs = 60_000, stopTimeoutMs = 8000, givenUp = [] } = options;
    this.handlers = new Map(Object.entries(handlers));
    if (this.handlers.size === 0 || !this.handlers.values().every((entry) => typeof entry === "function" || entry?.size)) {
      throw new TypeError("expected a plain object of handlers, such as { OrderPlaced: handler }");
    }
    if (!(Number.isInteger(concurrency) && concurrency > 0 && timeLimitMs > 0 && stopTimeoutMs >= 0)) {
      throw new RangeError("concurrency and timeLimitMs must be positive, and stopTimeoutMs must not be negative");
    }
    if (!Array.isArray(givenUp) || givenUp.some((type) => this.handlers.has(type))) {
      throw new TypeError("givenUp must be an array of event types that have no handler");
    }
    this.pool = options.pool ?? poolOf(options.url ?? process.env.DATABASE_URL);
    this.orm = options.orm;
    this.schema = schema;
    this.functions = `${quotedSchema({ schema })}.received_events`;
    this.concurrency = concurrency;
    this.timeLimitMs = timeLimitMs;
    this.stopTimeoutMs = stopTimeoutMs;
    this.givenUp = givenUp;
    this.done = untraced(() => this.#run());
  }

  beginStop() {
    this.#stopping.abort();
    this.ready.resolve();
    for (const wake of this.#idle.splice(0)) wake();
  }

  get #isStopping() {
    return this.#stopping.signal.aborted;
  }

  /** @param {unknown} error */
  #fail(error) {
    this.error ??= error instanceof Error ? error : new Error(String(error));
    this.beginStop();
  }

  async #run() {
    const stopped = new Promise((resolve) => this.#stopping.signal.addEventListener("abort", resolve));
    const ticks = setInterval(() => {
      for (const connection of this.#connections) connection.tick();
      // A retry sends no notification, and neither does a pooler pass any on.
      this.#wakeSlot();
    }, TICK_MS);
    const heartbeats = this.#keepConnected({}, (connection) => this.#sendHeartbeats(connection));
    await this.ready.promise;
    const slots = Array.from({ length: this.concurrency }, () => this.#keepConnected({}, (connection, slot) => this.#runSlot(connection, slot)));
    const all = Promise.all([heartbeats, ...slots]);

    await stopped;
    await within(this.stopTimeoutMs, all);
    for (const connection of this.#connections) {
      if (connection.attempt) connection.cut("the worker stopped before the handler finished");
    }
    await within(1000, all);
    this.#hasEnded = true;
    clearInterval(ticks);
    for (const connection of this.#connections) connection.cut("the worker has stopped");
    if (this.error) throw this.error;
  }

  /**
   * Calls `work` with a new connection whenever it has ended. After a stop, it does so only to report an outcome.
   * @param {Slot} slot
   * @param {(connection: Connection, slot: Slot) => Promise<void>} work
   */
  async #keepConnected(slot, work) {
    while (!this.#hasEnded && (!this.#isStopping || slot.report)) {
      /** @type {Connection | undefined} */
      let connection;
      try {
        connection = new Connection(this.pool);
        this.#connections.add(connection);
        const sizes = Array.from(this.handlers.values(), (entry) => (typeof entry === "function" ? 1 : entry.size));
        await connection.open(this.functions, [[...this.handlers.keys()], sizes, this.timeLimitMs / 1000, this.concurrency]);
        await work(connection, slot);
      } catch (error) {
        const code = sqlState(error);
        if (!connection || (code === "0A000" && !connection.server)) {
          this.#fail(new Error(`the worker cannot start: ${describe(error)}`));
        } else {
          if (code === "25006") this.#leaveServersExcept(undefined);
          const advice = code === "42883" || code === "3F000" ? "check EVENTS_SCHEMA, upgrade pillion, or run `pillion setup --apply`" : "reconnecting in a second";
          console.error(`${advice}: ${connection.cutReason ?? describe(error)}`);
          await sleep(1000);
        }
      }
      if (connection) {
        await connection.close();
        this.#connections.delete(connection);
      }
    }
  }

  /**
   * A connection to a replaced server may never report an error, so it is cut even if a handler is using it.
   * @param {string | undefined} server
   */
  #leaveServersExcept(server) {
    for (const connection of this.#connections) {
      if (connection.server && connection.server !== server) connection.cut("the database's server has been replaced, or has become read-only");
    }
  }

  /**
   * Requests the handlers' event types, and wakes an idle slot when events arrive.
   * @param {Connection} connection
   */
  async #sendHeartbeats(connection) {
    this.#leaveServersExcept(connection.server);
    await connection.listen(() => this.#wakeSlot());
    for (let isFirst = true; !this.#isStopping; isFirst = false) {
      const sql = `SELECT ${this.functions}_heartbeat($1, $2, $3) AS text`;
      const messages = await connection.runAlone(sql, [[...this.handlers.keys()], VERSION, this.givenUp]);
      if (isFirst) messages.forEach((message) => console.warn(message.text));
      this.ready.resolve();
      await sleep(HEARTBEAT_MS, undefined, { signal: this.#stopping.signal }).catch(() => {});
    }
  }

  #wakeSlot() {
    this.#wakeCount++;
    this.#idle.pop()?.();
  }

  /**
   * @param {Connection} connection
   * @param {Slot} slot
   */
  async #runSlot(connection, slot) {
    try {
      slot.orm ??= await this.orm?.(new HandlerPool(slot));
    } catch (error) {
      return this.#fail(error);
    }
    while (!connection.cutReason) {
      if (slot.report) {
        await connection.runAlone(`SELECT ${this.functions}_report($1, $2, $3, $4, $5)`, slot.report);
        slot.report = undefined;
      }
      if (this.#isStopping) return;

      let wakeCount = this.#wakeCount;
      let rows = await connection.take();
      if (rows?.length) this.#idle.pop()?.();
      while (rows?.length) {
        wakeCount = this.#wakeCount;
        rows = await this.#attempt(connection, slot, rows);
      }
      if (rows) {
        await connection.run("COMMIT");
        // A slot that was polling when events arrived may have missed them, and must not sleep.
        const hasMissedWake = wakeCount !== this.#wakeCount && this.#idle.length === 0;
        if (!this.#isStopping && !hasMissedWake) await new Promise((resolve) => this.#idle.push(() => resolve(undefined)));
      }
    }
  }

  /**
   * Handles the events that the connection has taken, and commits or rolls back.
   * @param {Connection} connection
   * @param {Slot} slot
   * @param {Row[]} rows
   * @returns {Promise<Row[] | undefined>} The result of the next take, if that has shared the commit's round trip.
   */
  async #attempt(connection, slot, rows) {
    const name = rows[0].type || rows[0].topic;
    const entry = /** @type {Handlers<any, any>[string]} */ (this.handlers.get(name));
    const attempt = (connection.attempt = new Attempt(connection, slot, this.schema, this.timeLimitMs));
    const [seqs, id] = [rows.map((row) => row.seq), rows[0].attempt];
    const events = rows.map((row) => toEvent(row, attempt));
    const measurement = this.#telemetry?.start(name, events, typeof entry !== "function");

    const handleAndCommit = async () => {
      const db = slot.orm ?? attempt.client;
      if (measurement?.isNewContext) await shareTraceContext(connection.client);
      noteProgress();
      // An ORM's query starts only when it is awaited, which must happen inside `run`.
      await attempts.run(attempt, async () => (typeof entry === "function" ? entry(db, events[0]) : entry.handler(db, events)));
      noteProgress();
      attempt.finish();
      return untraced(() => connection.commit(!this.#isStopping));
    };
    const handling = measurement ? measurement.run(handleAndCommit) : handleAndCommit();
    try {
      const next = await Promise.race([handling, attempt.aborted.promise]);
      measurement?.end("handled");
      return next;
    } catch (thrown) {
      const error = attempt.fail(thrown);
      const subject = seqs.length > 1 ? `for a batch of ${seqs.length} events, so each is tried alone` : `for the key ${JSON.stringify(rows[0].key)}`;
      if (error instanceof RetryAfter) {
        slot.report = [seqs, id, error.wholeType ? "paused" : "postponed", "", error.seconds];
        if (error.wholeType) console.warn(`${JSON.stringify(name)} is paused for ${error.seconds} s`);
        measurement?.end("postponed");
      } else if (error instanceof Discard && seqs.length === 1) {
        slot.report = [seqs, id, "discarded", error.message.replaceAll("\0", ""), null];
        console.warn(`${JSON.stringify(name)} is discarded ${subject}: ${JSON.stringify(error.message)}`);
        measurement?.end("discarded");
      } else {
        slot.report = [seqs, id, "failed", describe(error), null];
        console.error("%s", `${JSON.stringify(name)} failed ${subject}:`, error);
        measurement?.end("failed", error);
      }
      if (connection.cutReason) void this.#abandonUnlessEnding(handling);
      else await connection.rollBack();
    } finally {
      connection.attempt = undefined;
    }
  }

  /** @param {Promise<unknown>} handling */
  async #abandonUnlessEnding(handling) {
    this.abandoned.add(handling);
    await within(200, handling.catch(() => {}).then(() => this.abandoned.delete(handling)));
    if (this.abandoned.size >= ABANDONED_MAX && !this.#isStopping) {
      this.#fail(new Error(`${ABANDONED_MAX} handlers hang. Give their calls the event's signal or a timeout, and restart`));
    }
  }
}

/** A connection that is configured like those of the service's pool, but takes no room in it. */
class Connection {
  /** @type {string | undefined} It identifies the server, once the connection is open. */
  server;
  /** @type {Attempt | undefined} */
  attempt;
  /** @type {string | undefined} */
  cutReason;
  #pool;
  #takeSql = "";
  #commitSql = "";
  #rollbackSql = "";
  /** The limit is counted in ticks, because a handler that blocks the event loop also delays the other slots' responses. */
  #ticksLeft = Infinity;

  /** @param {pg.Pool} pool */
  constructor(pool) {
    this.#pool = pool;
    const options = { connectionTimeoutMillis: 10_000, keepAlive: true, keepAliveInitialDelayMillis: 15_000, ...pool.options };
    // The pool hides its password from copies.
    this.client = new pg.Client({ ...options, password: pool.options.password });
    this.client.on("error", () => {}); // The next query reports it.
    // If a handler has ended its transaction in a way that was not recognized, its next statement would commit by itself.
    this.client.connection.prependListener("readyForQuery", ({ status }) => {
      if (status === "I" && this.attempt?.isOpen) this.cut("a handler must not commit or roll back the transaction of its event");
    });
  }

  /**
   * @param {string} functions
   * @param {unknown[]} values The arguments of the SQL function `_session`.
   */
  async open(functions, values) {
    this.#ticksLeft = STATEMENT_MS / TICK_MS;
    await this.client.connect();
    await this.#pool.options.onConnect?.(this.client);
    this.#pool.emit("connect", this.client);
    const [session] = await this.run(`SELECT * FROM ${functions}_session($1, $2, $3, $4)`, values);
    ({ server: this.server, take_sql: this.#takeSql, commit_sql: this.#commitSql, rollback_sql: this.#rollbackSql } = session);
  }

  /** @param {() => void} onEvents */
  async listen(onEvents) {
    this.client.on("notification", onEvents);
    // Through a pooler, the process ids differ and LISTEN does not work.
    const [{ pid }] = await this.run("SELECT pg_backend_pid() AS pid");
    if (Number(pid) === Reflect.get(this.client, "processID")) await this.run("LISTEN received_events");
  }

  /**
   * Runs statements of the worker's own, and returns the rows of the last one.
   * @param {string} sql
   * @param {unknown[]} [values]
   * @returns {Promise<any[]>}
   */
  async run(sql, values) {
    this.#ticksLeft = STATEMENT_MS / TICK_MS;
    try {
      const result = await this.client.query(sql, values);
      return (Array.isArray(result) ? result.at(-1) : result).rows;
    } finally {
      this.#ticksLeft = Infinity;
    }
  }

  /**
   * Runs a statement in a transaction of its own.
   * @param {string} sql
   * @param {unknown[]} values
   */
  async runAlone(sql, values) {
    await this.run("BEGIN ISOLATION LEVEL READ COMMITTED");
    const rows = await this.run(sql, values);
    await this.run("COMMIT");
    return rows;
  }

  /** @returns {Promise<Row[] | undefined>} Nothing if the take has met another transaction, and should be repeated. */
  async take() {
    try {
      return await this.run(this.#takeSql);
    } catch (error) {
      if (!sqlState(error)?.startsWith("40")) throw error;
      await this.run("ROLLBACK");
    }
  }

  /**
   * Only the attempt's time limit applies, because the commit runs the handler's deferred triggers.
   * @param {boolean} takesNext
   * @returns {Promise<Row[] | undefined>} The next events, if it has taken them in the same round trip.
   */
  async commit(takesNext) {
    try {
      const results = await this.client.query(takesNext ? `${this.#commitSql}; ${this.#takeSql}` : this.#commitSql);
      return takesNext && Array.isArray(results) ? results.at(-1).rows : undefined;
    } catch (error) {
      if (sqlState(error) === "25P02") throw new Error("the handler ignored an SQL error", { cause: error });
      // An error of the take comes after the commit. If its cause remains, the next take reports it.
      if (!Reflect.get(Object(error), "where")?.includes("received_events_next")) throw error;
      await this.run("ROLLBACK").catch(() => {});
    }
  }

  rollBack() {
    return this.run(this.#rollbackSql);
  }

  tick() {
    if (--this.#ticksLeft < 0) this.cut(`the database has not responded for ${STATEMENT_MS / 1000} s`);
    else if (this.attempt?.isOverdue) this.cut(this.attempt.overdueReason);
  }

  /**
   * Ends the connection at once, even if a query is running. Its transaction can then never commit.
   * @param {string} reason
   */
  cut(reason) {
    this.cutReason ??= reason;
    this.client.connection.stream.destroy();
    this.attempt?.abort(new Error(this.cutReason));
  }

  async close() {
    await within(1000, this.client.end());
    this.cut("the connection is closed");
  }
}

/** The quoted texts and the comments of SQL, in which a keyword means nothing. */
const NOT_CODE = /(?<!\w)e'(?:[^'\\]|\\[^]|'')*'|'[^']*'|"[^"]*"|--.*|\/\*[^]*?\*\/|(?<!\w)\$(\w*)\$[^]*?\$\1\$/gi;
const CONTROL_WORD = /\b(?:begin|start|commit|end|rollback|abort)\b/i;
const BEGIN = /^\s*(?:begin(?:\s+(?:work|transaction))?|start\s+transaction)\b([\w\s,]*);?\s*$/i;
const END = /^\s*(?:(commit|end)|rollback|abort)(?:\s+(?:work|transaction))?\s*;?\s*$/i;
const OTHER_END = /(?:^|;)\s*(?:commit|abort|rollback(?!(?:\s+(?:work|transaction))?\s+to\b))\b/i;

/** One call of a handler. It decides which of the handler's statements reach the connection. */
class Attempt {
  isOpen = true;
  /** @type {PromiseWithResolvers<never>} */
  aborted = Promise.withResolvers();
  controller = new AbortController();
  #connection;
  #timeLimitMs;
  #deadline;
  /** @type {Error | undefined} The refused statement that has failed the attempt, even if the handler catches the error. */
  #violation;
  /** @type {{ name: string, owner: object, isShared: boolean }[]} The open inner transactions. */
  #savepoints = [];
  #savepointCount = 0;
  /** Whether the rollback of an inner transaction has also undone statements that were not its own. */
  #hasUndoneOthers = false;

  /**
   * @param {Connection} connection
   * @param {Slot} slot
   * @param {string} schema
   * @param {number} timeLimitMs
   */
  constructor(connection, slot, schema, timeLimitMs) {
    this.slot = slot;
    this.schema = schema;
    this.#connection = connection;
    this.#timeLimitMs = timeLimitMs;
    this.#deadline = performance.now() + timeLimitMs;
    this.client = this.lend();
  }

  get isOverdue() {
    return performance.now() > this.#deadline;
  }

  get overdueReason() {
    return `the handler exceeded its time limit of ${this.#timeLimitMs / 1000} s`;
  }

  /** @returns {pg.PoolClient} A client that works only during this attempt. */
  lend() {
    const client = Object.create(this.#connection.client);
    client.query = (/** @type {any[]} */ ...parameters) => this.#query(client, parameters);
    client.connect = async () => this.lend();
    client.end = client.release = async () => {};
    return client;
  }

  /** Throws unless the attempt may commit. */
  finish() {
    if (this.#savepoints.length > 0) this.#violation ??= new Error("the handler returned before an inner transaction had ended. Await it");
    if (this.#hasUndoneOthers) {
      this.#violation ??= new Error("an inner transaction has rolled back while other statements of the handler ran beside it. Run them inside it, or after it");
    }
    // A handler that blocks the event loop delays the ticks too.
    if (this.isOverdue) this.#violation ??= new Error(this.overdueReason);
    this.isOpen = false;
    if (this.#violation) throw this.#violation;
  }

  /**
   * @param {unknown} error
   * @returns {unknown} The first cause of the failure.
   */
  fail(error) {
    this.isOpen = false;
    return this.#violation ?? error;
  }

  /** @param {Error} error */
  abort(error) {
    this.isOpen = false;
    this.#violation ??= error;
    this.aborted.reject(error);
    this.controller.abort(error);
  }

  /**
   * @param {object} owner
   * @param {any[]} parameters The arguments of node-postgres's `query`.
   */
  #query(owner, parameters) {
    const [config] = parameters;
    const sql = typeof config === "string" ? config : (config?.text ?? "");
    try {
      const text = this.#translate(owner, sql);
      if (text !== sql) parameters[0] = { text, callback: config.callback };
    } catch (error) {
      return refuse(error, parameters);
    }
    return Reflect.apply(this.#connection.client.query, this.#connection.client, parameters);
  }

  /**
   * Returns the statement to run in the place of a handler's, so that an inner transaction becomes a savepoint.
   * @param {object} owner
   * @param {string} sql
   */
  #translate(owner, sql) {
    if (!this.isOpen) throw lateStatement();
    if (this.#violation) throw this.#violation;
    for (const savepoint of this.#savepoints) savepoint.isShared ||= savepoint.owner !== owner;
    if (!CONTROL_WORD.test(sql)) return sql;

    const code = sql.replace(NOT_CODE, " ");
    const [begin, end] = [BEGIN.exec(code), END.exec(code)];
    const savepoint = this.#savepoints.findLast((candidate) => candidate.owner === owner);
    if (begin) {
      // A transaction that begins while a statement of another one is running is concurrent, and not nested.
      const isShared = savepoint !== undefined && !Reflect.get(this.#connection.client, "readyForQuery");
      for (const other of this.#savepoints) other.isShared ||= isShared;
      const name = `pillion_${++this.#savepointCount}`;
      this.#savepoints.push({ name, owner, isShared });
      // PostgreSQL refuses an isolation level that differs from the attempt's.
      return begin[1].trim() ? `SAVEPOINT ${name}; SET TRANSACTION ${begin[1]}` : `SAVEPOINT ${name}`;
    }
    if (end && savepoint) {
      const isInnermost = savepoint === this.#savepoints.at(-1);
      this.#savepoints.splice(this.#savepoints.indexOf(savepoint), 1);
      // Its savepoint may be gone, and the attempt can no longer commit.
      if (this.#hasUndoneOthers) return "";
      if (end[1]) return isInnermost ? `RELEASE ${savepoint.name}` : "SELECT";
      if (isInnermost && !savepoint.isShared) return `ROLLBACK TO ${savepoint.name}; RELEASE ${savepoint.name}`;
      // The handler may be passing on an error or an outcome of its own, which this must not replace.
      this.#hasUndoneOthers = true;
      return `ROLLBACK TO ${savepoint.name}`;
    }
    if (end || OTHER_END.test(code)) {
      throw (this.#violation = new Error("a handler must not commit or roll back the transaction of its event. For an inner transaction, send BEGIN and its end as separate statements"));
    }
    return sql;
  }
}

/** The pool for a slot's ORM. It opens no connection, and passes each statement to the attempt whose handler has caused it. */
class HandlerPool extends pg.Pool {
  #slot;

  /** @param {Slot} slot */
  constructor(slot) {
    super();
    this.#slot = slot;
  }

  /**
   * @param {(error: Error | undefined, client: any, release: () => void) => void} [callback]
   * @returns {any}
   */
  connect(callback) {
    const attempt = attempts.getStore();
    if (attempt?.slot !== this.#slot) return refuse(lateStatement(), [callback]);
    const client = attempt.lend();
    // An ORM listens for errors during each transaction, and the listeners must not collect on the connection.
    client.on = client.once = client.off = client.removeListener = () => client;
    return callback ? process.nextTick(callback, undefined, client, client.release) : Promise.resolve(client);
  }

  /**
   * @param {any[]} parameters
   * @returns {any}
   */
  query(...parameters) {
    const attempt = attempts.getStore();
    if (attempt?.slot !== this.#slot) return refuse(lateStatement(), parameters);
    return Reflect.apply(attempt.client.query, undefined, parameters);
  }
}

function lateStatement() {
  const error = new Error("a statement was refused, because its handler's attempt has ended. Await each statement in its handler");
  // Nobody may be waiting for its result.
  console.error(error);
  return error;
}

/**
 * Returns an error in the way that the caller of node-postgres expects.
 * @param {unknown} error
 * @param {any[]} parameters
 */
function refuse(error, parameters) {
  const callback = [parameters.at(-1), parameters[0]?.callback].find((candidate) => typeof candidate === "function");
  if (callback) return process.nextTick(callback, error);
  if (parameters[0]?.submit) throw error;
  const refusal = Promise.reject(error);
  refusal.catch(() => {}); // A statement that nobody awaits must not end the process.
  return refusal;
}

/** The spans and metrics of attempts, by OpenTelemetry's conventions for messaging. */
class Telemetry {
  /** @param {NonNullable<typeof otel>} api */
  constructor(api) {
    this.api = api;
    this.tracer = api.trace.getTracer("worker");
    const meter = api.metrics.getMeter("worker");
    this.duration = meter.createHistogram("messaging.process.duration", { unit: "s", advice: { explicitBucketBoundaries: DURATION_BUCKETS } });
    this.consumed = meter.createCounter("messaging.client.consumed.messages", { unit: "{message}" });
  }

  /**
   * Continues the trace of a single event with its baggage. A batch starts a trace that links to those of its events.
   * @param {string} name
   * @param {Event[]} events
   * @param {boolean} isBatch
   */
  start(name, events, isBatch) {
    const { api } = this;
    const started = performance.now();
    const contexts = events.slice(0, 128).map((event) => {
      if (!event.tracingspancontext) return api.ROOT_CONTEXT;
      const lines = event.tracingspancontext.matchAll(/(.+?)=(.*)/g);
      return api.propagation.extract(api.ROOT_CONTEXT, Object.fromEntries(lines.map((line) => line.slice(1))));
    });
    const parent = events.length === 1 ? contexts[0] : api.ROOT_CONTEXT;
    const linked = events.length === 1 ? [] : contexts.map((context) => api.trace.getSpanContext(context));
    /** @type {Record<string, string>} */
    const attributes = {
      "messaging.system": "kafka",
      "messaging.operation.name": "process",
      "messaging.operation.type": "process",
      "messaging.destination.name": events[0].topic,
      "pillion.outbox.event_type": name,
    };
    const details = isBatch
      ? { "messaging.batch.message_count": events.length }
      : { "messaging.message.id": events[0].id ?? undefined, "messaging.kafka.message.key": events[0].key ?? undefined };
    const links = linked.filter((context) => context !== undefined).map((context) => ({ context }));
    const span = this.tracer.startSpan(`process ${name}`, { kind: api.SpanKind.CONSUMER, attributes: { ...attributes, ...details }, links }, parent);

    return {
      /** Whether the events that the handler sends with its own SQL need another parent than the take has given them. */
      isNewContext: span.isRecording() || (api.isSpanContextValid(span.spanContext()) && !api.trace.getSpanContext(parent)),
      /** @type {<T>(work: () => T) => T} */
      run: (work) => api.context.with(api.trace.setSpan(parent, span), work),
      /** @type {(outcome: string, error?: unknown) => void} */
      end: (outcome, error) => {
        attributes["pillion.outcome"] = outcome;
        if (outcome === "failed") {
          attributes["error.type"] = error instanceof Error ? error.constructor.name : "_OTHER";
          span.recordException(error instanceof Error ? error : describe(error));
          span.setStatus({ code: api.SpanStatusCode.ERROR, message: describe(error) });
        }
        span.setAttributes(attributes).end();
        this.duration.record((performance.now() - started) / 1000, attributes);
        this.consumed.add(events.length, attributes);
      },
    };
  }
}

/**
 * @param {Row} row
 * @param {Attempt} attempt
 * @returns {Event}
 */
function toEvent(row, attempt) {
  const event = Object.assign(row, { sentAt: new Date(row.sent_at * 1000), data: undefined });
  try {
    if (row.encoding === "utf8") event.data = JSON.parse(row.payload ?? "null");
  } catch {
    // A Kafka producer can send any text, which the handler still gets as `payload`.
  }
  return Object.defineProperty(event, "signal", { value: attempt.controller.signal });
}

/**
 * Checks a URL without quoting it, because it may have a password. The pool only holds the URL, and never connects.
 * @param {string | undefined} url
 */
function poolOf(url) {
  // node-postgres would take any other text for the name of a database, which the server's error quotes.
  if (url && !/^(\/|[\w+]+:\/)/.test(url)) throw new TypeError("expected a database URL such as postgresql://USER:PASSWORD@HOST/DATABASE");
  return new pg.Pool({ connectionString: url });
}

/** @param {unknown} error */
function sqlState(error) {
  return error instanceof pg.DatabaseError ? error.code : undefined;
}

/**
 * An ORM's error often has PostgreSQL's as its cause. PostgreSQL rejects NUL in text.
 * @param {unknown} error
 */
function describe(error) {
  const text = (/** @type {unknown} */ value) => (value instanceof Error || typeof value === "string" ? String(value) : inspect(value));
  const cause = error instanceof AggregateError ? error.errors[0] : error instanceof Error ? error.cause : undefined;
  return (cause ? `${text(error).slice(0, 1000)}\nCause: ${text(cause)}` : text(error)).replaceAll("\0", "");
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
 * Runs a statement in the caller's transaction and returns its row, or throws if there is no transaction. The caller may
 * roll back at any moment, as when another branch of `Promise.all` fails, and the statement must not commit by itself then.
 * @param {any} db
 * @param {(where: string) => string} statement It must return one row, and have the clause after its other parameters.
 * @param {unknown[]} values
 */
async function send(db, statement, values) {
  values.forEach(requireUnicode);
  // Drizzle and TypeORM queue a statement only after some ticks, in which a rollback could overtake it, so this uses their client.
  const runner = db.queryRunner ?? db;
  const client = runner.isTransactionActive ? runner.databaseConnection : (db.session?.client ?? db);
  const isClient = typeof client?.getTransactionStatus === "function";
  const idSql = "SELECT pg_current_xact_id()::text AS id";

  // Unless the transaction is known, the server decides: a transaction's id outlasts its statement only inside one.
  let rows;
  if (refusesLateStatements(db)) {
    rows = await query(db, statement(""), values);
  } else if (isClient && isIdleInTransaction(client)) {
    rows = await query(client, statement(""), values);
  } else if (isClient) {
    // Nothing can run between two statements that are queued together.
    const guarded = statement("WHERE pg_current_xact_id_if_assigned() IS NOT NULL");
    [, rows] = await Promise.all([query(client, idSql, []), query(client, guarded, values)]);
  } else {
    const [{ id }] = await query(db, idSql, []);
    rows = await query(db, statement(`WHERE pg_current_xact_id_if_assigned()::text = $${values.length + 1}`), [...values, id]);
  }
  if (rows.length === 0) {
    throw new Error(
      "emit, schedule and cancel need a transaction, but got a pool or a client without one, so they would commit separately from your data. " +
        "Pass a handler's db, your ORM's transaction, or a client of pg after BEGIN",
    );
  }
  return rows[0];
}

/**
 * Whether `db` is a handler's or a transaction of Prisma. Both refuse a statement once their transaction has ended.
 * @param {any} db
 */
function refusesLateStatements(db) {
  const attempt = attempts.getStore();
  if (attempt && (db === attempt.client || db === attempt.slot.orm)) return true;
  return "$queryRawUnsafe" in db && db[Symbol.for("prisma.client.transaction.scope_context")] !== undefined;
}

/**
 * The status is that of the last response, so it counts only if no statement is running or queued. If node-postgres
 * renames one of these properties, `send` only takes longer.
 * @param {any} client
 */
function isIdleInTransaction(client) {
  return client.getTransactionStatus() === "T" && client.readyForQuery && client._queryQueue?.length === 0 && client._sentQueryQueue?.length === 0;
}

/**
 * Runs a statement with any of the supported libraries, and returns its rows.
 * @param {Database} db
 * @param {string} sql Its parameters occur once each, in order.
 * @param {unknown[]} values
 * @returns {Promise<any[]>}
 */
async function query(db, sql, values) {
  let result;
  if ("$queryRawUnsafe" in db) {
    result = await db.$queryRawUnsafe(sql, ...values);
  } else if (typeof db.query === "function") {
    result = await db.query(sql, values);
  } else {
    // @ts-ignore Only a service that uses Drizzle has installed it.
    const drizzle = await import("drizzle-orm").catch((cause) => Promise.reject(new TypeError("expected a transaction of pg, Drizzle, Prisma or TypeORM", { cause })));
    const strings = sql.split(/\$\d+/);
    result = await Reflect.get(db, "execute").call(db, drizzle.sql(Object.assign(strings, { raw: strings }), ...values));
  }
  return Array.isArray(result) ? result : result?.rows;
}

/** @param {unknown} key */
function keyText(key) {
  if (key?.toString === Object.prototype.toString) throw new TypeError("an object cannot be a key, because it has no text. Pass a string or a number");
  return key instanceof Date ? key.toISOString() : (key?.toString() ?? null);
}

/** @param {unknown} payload */
function json(payload) {
  return JSON.stringify(payload, jsonValue) ?? null;
}

/**
 * A bigint becomes a string, because JSON.parse would round it.
 * @this {any} The object or array that has the value.
 * @param {string} name
 * @param {unknown} value It is the result of `toJSON` if the original has that method.
 */
function jsonValue(name, value) {
  const lost = describeLostValue(this, name, value);
  if (lost) {
    const place = name ? ` at ${JSON.stringify(name)}` : "";
    throw new TypeError(`the payload has ${lost}${place}, which JSON cannot represent. Convert it to null, a string, an array or a plain object`);
  }
  requireUnicode(name);
  requireUnicode(value);
  return typeof value === "bigint" ? String(value) : value;
}

/**
 * A text column would store half of a surrogate pair as U+FFFD, and `jsonb` would abort the transaction.
 * @param {unknown} value
 */
function requireUnicode(value) {
  if (typeof value === "string" && !value.isWellFormed()) {
    throw new TypeError("the event's aggregate, key, type or payload has half of a surrogate pair, which is invalid Unicode. Replace it with toWellFormed()");
  }
}

/**
 * Names a value that JSON.stringify would drop or alter without an error. An undefined property and a method are not data,
 * so they may be dropped.
 * @param {any} holder
 * @param {string} name
 * @param {unknown} value
 * @returns {string | undefined}
 */
function describeLostValue(holder, name, value) {
  if (value === null) return types.isDate(holder[name]) ? "an invalid Date" : undefined;
  switch (typeof value) {
    case "number":
      return Number.isFinite(value) ? undefined : String(value);
    case "undefined":
      return Array.isArray(holder) ? "undefined in an array" : undefined;
    case "function":
      return Array.isArray(holder) || name === "" ? "a function" : undefined;
    case "symbol":
      return "a symbol";
    case "object": {
      // The contents of a Map, a Set, an Error, a Promise and similar objects are not properties.
      const type = Object.prototype.toString.call(value).slice("[object ".length, -1);
      return type === "Object" || type === "Array" ? undefined : `a value of the type ${type}`;
    }
  }
}

/**
 * Returns the given schema, or else the running handler's, or else the default one.
 * @param {SendOptions} [options]
 */
function quotedSchema(options) {
  const schema = options?.schema ?? attempts.getStore()?.schema ?? SCHEMA;
  if (!/^[\p{L}\p{N}_-]+$/u.test(schema)) throw new TypeError("the name of a schema can have only letters, digits, _ and -");
  return `"${schema}"`;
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

/** @returns {string | null} */
function traceContext() {
  /** @type {Record<string, string>} */
  const carrier = {};
  otel?.propagation.inject(otel.context.active(), carrier);
  const lines = Object.entries(carrier).map(([name, value]) => `${name}=${value}`);
  return carrier.traceparent ? lines.join("\n") : null;
}
