// Sends heartbeats on one connection, runs a slot on each of the others, and enforces their time limits.
import console from "node:console";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { Connection, TICK_MS, sqlState } from "./connection.mjs";
import { IdleSlots } from "./idle.mjs";
import { describe } from "./outcomes.mjs";
import { sharesSessions } from "./pooler.mjs";
import { Slot } from "./slot.mjs";
import { Telemetry } from "./telemetry.mjs";
import { within } from "./timing.mjs";
import { otel, untraced } from "./trace-context.mjs";

/** @import { Options } from "./options.mjs" */

const VERSION = 4;
export const HEARTBEAT_MS = 5000;
/** The number of hanging handlers at which a worker ends. */
const ABANDONED_MAX = 10;

export class Supervisor {
  idle = new IdleSlots();
  /** @type {Telemetry | undefined} */
  telemetry = otel && new Telemetry();
  /** @type {Set<Promise<unknown>>} The handlers that still run after their attempt was aborted. */
  abandoned = new Set();
  /** @type {Error | undefined} */
  error;
  /** @type {PromiseWithResolvers<void>} It resolves once a slot can take events, or the worker stops. */
  ready = Promise.withResolvers();
  /** @type {PromiseWithResolvers<void>} */
  #firstHeartbeat = Promise.withResolvers();
  #stopping = new globalThis.AbortController();
  #hasEnded = false;
  /** @type {Set<Connection>} */
  #connections = new Set();
  /** @type {Connection | undefined} */
  #heartbeats;
  #sharesSessions = false;
  /** @type {Promise<boolean> | undefined} */
  #poolerProbe;

  /** @param {Options} options */
  constructor(options) {
    this.options = options;
    this.done = untraced(() => this.#run());
  }

  get isStopping() {
    return this.#stopping.signal.aborted;
  }

  /** Whether each attempt resets its session, which also removes the settings that the guard cannot see. */
  get resetsSessions() {
    return !this.options.hasHooks || this.#sharesSessions;
  }

  beginStop() {
    this.#stopping.abort();
    this.#firstHeartbeat.resolve();
    this.ready.resolve();
    this.idle.wakeAll();
  }

  /** @param {unknown} error */
  fail(error) {
    this.error ??= error instanceof Error ? error : new Error(String(error));
    this.beginStop();
  }

  /**
   * The slot must wait for the result before its first take.
   * @param {Connection} connection
   */
  async noteOpenSlot(connection) {
    if (connection.hasProxy && !this.resetsSessions && this.#heartbeats) {
      try {
        this.#poolerProbe ??= sharesSessions(connection, this.#heartbeats);
        if (await this.#poolerProbe) this.#sharesSessions = true;
      } catch (error) {
        this.#poolerProbe = undefined;
        throw error;
      }
    }
    this.ready.resolve();
  }

  /** @param {Promise<unknown>} handling */
  async abandonUnlessEnding(handling) {
    this.abandoned.add(handling);
    const forget = () => this.abandoned.delete(handling);
    await within(200, handling.then(forget, forget));
    if (this.abandoned.size >= ABANDONED_MAX && !this.isStopping) {
      this.fail(new Error(`${ABANDONED_MAX} handlers hang. Give their calls the event's signal or a timeout, and restart`));
    }
  }

  async #run() {
    const stopped = new Promise((resolve) => this.#stopping.signal.addEventListener("abort", resolve));
    const ticks = setInterval(() => {
      for (const connection of this.#connections) connection.tick();
      // A retry sends no notification, and neither does a pooler pass any on.
      this.idle.wake();
    }, TICK_MS);
    const heartbeats = this.#keepConnected({ work: (connection) => this.#sendHeartbeats(connection) });
    await this.#firstHeartbeat.promise;
    const slots = Array.from({ length: this.options.concurrency }, () => this.#keepConnected(new Slot(this)));
    const all = Promise.all([heartbeats, ...slots]);

    await stopped;
    await within(this.options.stopTimeoutMs, all);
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
   * Gives the slot a new connection whenever its work has ended. After a stop, it does so only to report an outcome.
   * @param {{ work(connection: Connection): Promise<void>, report?: unknown }} slot
   */
  async #keepConnected(slot) {
    while (!this.#hasEnded && (!this.isStopping || slot.report)) {
      let connection;
      try {
        connection = new Connection(this.options);
      } catch (error) {
        return this.fail(new Error(`the worker cannot start: ${describe(error)}`));
      }
      this.#connections.add(connection);
      let hasFailed = false;
      try {
        await connection.open();
        await slot.work(connection);
      } catch (error) {
        hasFailed = true;
        this.#explain(error, connection);
      }
      await connection.close();
      this.#connections.delete(connection);
      if (hasFailed && !this.error) await sleep(1000);
    }
  }

  /**
   * @param {unknown} error
   * @param {Connection} connection
   */
  #explain(error, connection) {
    const code = sqlState(error);
    if (code === "0A000" && !connection.isOpen) return this.fail(new Error(`the worker cannot start: ${describe(error)}`));
    const isMissing = code === "42883" || code === "3F000";
    const advice = isMissing ? "check EVENTS_SCHEMA, upgrade pillion, or run `pillion setup --apply`" : "reconnecting in a second";
    console.error(`${advice}: ${connection.cutReason ?? describe(error)}`);
    if (code === "25006") this.#leaveServersExcept(undefined);
  }

  /**
   * A connection to a replaced server may never report an error, so it is cut even if a handler is using it.
   * @param {string | undefined} server
   */
  #leaveServersExcept(server) {
    for (const connection of this.#connections) {
      if (connection.isOpen && connection.session.server !== server) {
        connection.cut("the database's server has been replaced, or has become read-only");
      }
    }
  }

  /**
   * Requests the handlers' event types, and wakes an idle slot when events arrive.
   * @param {Connection} connection
   */
  async #sendHeartbeats(connection) {
    const { functions, routes, givenUp } = this.options;
    this.#heartbeats = connection;
    this.#leaveServersExcept(connection.session.server);
    await connection.listen(() => this.idle.wake());
    const sql = `SELECT pg_backend_pid() AS backend, ARRAY(SELECT ${functions}_heartbeat($1, $2, $3)) AS lines`;
    for (let isFirst = true; !this.isStopping; isFirst = false) {
      const [{ backend, lines }] = await connection.runAlone(sql, [[...routes.keys()], VERSION, givenUp]);
      // A connection that changes its session has a pooler in transaction mode.
      this.#sharesSessions ||= backend !== connection.session.backend;
      if (isFirst) for (const line of lines) console.warn("%s", line);
      this.#firstHeartbeat.resolve();
      await sleep(HEARTBEAT_MS, undefined, { signal: this.#stopping.signal }).catch(() => {});
    }
  }
}
