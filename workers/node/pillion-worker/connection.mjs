// A connection of the worker's own. It is configured like those of the service's pool, but takes no room in it.
import { Socket } from "node:net";
import pg from "pg";
import { ENDED_TRANSACTION } from "./guard.mjs";
import { announcedProcessId, poolOptions } from "./internals.mjs";
import { describe } from "./outcomes.mjs";
import { StatementQueue } from "./queue.mjs";
import { within } from "./timing.mjs";

/** @import { Duplex } from "node:stream" */
/** @import { Attempt } from "./attempt.mjs" */
/** @import { Row } from "./event.mjs" */
/** @import { Options } from "./options.mjs" */

/**
 * @typedef {object} Session The result of the SQL function `_open`.
 * @property {string} server
 * @property {number} backend
 * @property {string | null} subscription
 * @property {string} take_sql
 * @property {string} finish_sql
 * @property {string} finish_with_reset_sql
 * @property {string} sending_check_sql
 */

/** The interval of polls, and of checks of the time limits. */
export const TICK_MS = 200;
/** The limit for the worker's own statements, after which a connection counts as dead. */
const STATEMENT_MS = 30_000;

export class Connection {
  /** @type {Attempt | undefined} */
  attempt;
  /** @type {string | undefined} */
  cutReason;
  /** @type {Session | undefined} */
  #session;
  /** @type {Duplex | undefined} */
  #socket;
  #options;
  /** The limit is counted in ticks, because a handler that blocks the event loop also delays the other slots' responses. */
  #ticksLeft = Infinity;

  /** @param {Options} options */
  constructor(options) {
    this.#options = options;
    const config = poolOptions(options.pool);
    /** @type {pg.Client} */
    this.client = new (config.Client ?? pg.Client)({
      connectionTimeoutMillis: 10_000,
      keepAlive: true,
      keepAliveInitialDelayMillis: 15_000,
      ...config,
      pipeline: false,
      stream: (/** @type {unknown} */ given) => {
        this.#socket = typeof config.stream === "function" ? config.stream(given) : new Socket();
        return this.#socket;
      },
    });
    // If a handler has ended its transaction in a way that was not recognized, its next statement would commit by itself.
    this.client.on("drain", () => {
      if (this.attempt?.guard.isOpen && this.client.getTransactionStatus() === "I") this.cut(ENDED_TRANSACTION);
    });
    this.queue = new StatementQueue(this.client);
  }

  get isOpen() {
    return this.#session !== undefined && !this.cutReason;
  }

  get session() {
    if (!this.#session) throw new Error("the connection is not open");
    return this.#session;
  }

  get hasProxy() {
    return Number(this.session.backend) !== announcedProcessId(this.client);
  }

  /** @returns {Promise<number>} */
  async currentSession() {
    const [{ id }] = await this.run("SELECT pg_backend_pid() AS id");
    return id;
  }

  async open() {
    const { pool, routes, timeLimitMs, concurrency } = this.#options;
    this.#ticksLeft = STATEMENT_MS / TICK_MS;
    await this.client.connect();
    await poolOptions(pool).onConnect?.(this.client);
    pool.emit("connect", this.client);
    const sizes = Array.from(routes.values(), (route) => route.size);
    const values = [[...routes.keys()], sizes, timeLimitMs / 1000, concurrency];
    [this.#session] = await this.run(`SELECT * FROM ${this.#options.functions}_open($1, $2, $3, $4)`, values);
  }

  /** @param {() => void} onEvents */
  async listen(onEvents) {
    // LISTEN may not work through a proxy.
    if (this.hasProxy) return;
    this.client.on("notification", onEvents);
    await this.run("LISTEN received_events");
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
      return lastRows(await this.queue.query(sql, values));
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

  /** @returns {Promise<Row[] | undefined>} Nothing if the take has met another transaction, and must be repeated. */
  async take() {
    try {
      return await this.run(`BEGIN; ${this.session.take_sql}`);
    } catch (error) {
      if (!sqlState(error)?.startsWith("40")) throw error;
      await this.run("ROLLBACK");
      return undefined;
    }
  }

  /**
   * @param {{ resets: boolean, takesNext: boolean }} options
   * @returns {Promise<Row[] | undefined>} The next take's rows, if that has shared the commit's round trip.
   */
  async commit({ resets, takesNext }) {
    const { finish_sql, finish_with_reset_sql, take_sql } = this.session;
    const commit = `${resets ? finish_with_reset_sql : finish_sql}; COMMIT`;
    try {
      const results = await this.queue.query(takesNext ? `${commit}; BEGIN; ${take_sql}` : commit);
      return takesNext ? lastRows(results) : undefined;
    } catch (error) {
      if (sqlState(error) === "25P02") throw new Error("the handler ignored an SQL error", { cause: error });
      if (!Object(error).where?.includes("received_events_start")) throw error;
      // An error of the take comes after the commit. The next take reports it again.
      await this.rollBack();
      return undefined;
    }
  }

  async rollBack() {
    // A handler cannot release a session's advisory lock after an SQL error.
    await this.run("ROLLBACK; SELECT pg_advisory_unlock_all()").catch((error) => {
      this.attempt = undefined;
      this.cut(describe(error));
    });
  }

  tick() {
    if (--this.#ticksLeft < 0) this.cut(`the database has not responded for ${STATEMENT_MS / 1000} s`);
    else if (this.attempt?.isOverdue) this.cut(this.attempt.overdueReason);
  }

  /**
   * Ends the connection at once, even if a statement is running, so that it can send no commit.
   * @param {string} reason
   */
  cut(reason) {
    this.cutReason ??= reason;
    this.#socket?.destroy();
    this.attempt?.abort(new Error(this.cutReason));
  }

  async close() {
    this.cutReason ??= "the connection is closed";
    await within(1000, this.client.end());
    this.#socket?.destroy();
  }
}

/**
 * @param {unknown} error
 * @returns {string | undefined}
 */
export function sqlState(error) {
  return Object(error).code?.toString();
}

/** @param {pg.QueryResult | pg.QueryResult[]} results */
function lastRows(results) {
  return (Array.isArray(results) ? results[results.length - 1] : results).rows;
}
