// Makes one attempt after another. A worker has one slot for each concurrent key, and a slot outlasts its connections.
import console from "node:console";
import { adapterFor, isOrm } from "./adapters/index.mjs";
import { Attempt } from "./attempt.mjs";
import { toEvent } from "./event.mjs";
import { HandlerPool } from "./lending.mjs";
import { outcomeOf } from "./outcomes.mjs";
import { Measurement } from "./telemetry.mjs";
import { traceContext, untraced } from "./trace-context.mjs";
import { noteProgress } from "./watchdog.mjs";

/** @import { Connection } from "./connection.mjs" */
/** @import { Row } from "./event.mjs" */
/** @import { Route } from "./handlers.mjs" */
/** @import { Outcome } from "./outcomes.mjs" */
/** @import { Supervisor } from "./supervisor.mjs" */

let hasWarnedOfReplacements = false;

export class Slot {
  /** @type {unknown[] | undefined} The arguments of the SQL function `_report`, until the database has recorded them. */
  report;
  #supervisor;
  #options;
  /** @type {{ pool?: HandlerPool, orm?: unknown }} */
  #library = {};

  /** @param {Supervisor} supervisor */
  constructor(supervisor) {
    this.#supervisor = supervisor;
    this.#options = supervisor.options;
  }

  /**
   * Returns when the worker stops, or the connection must be replaced.
   * @param {Connection} connection
   */
  async work(connection) {
    const supervisor = this.#supervisor;
    if (this.#options.orm && !this.#library.pool) await this.#createOrm(connection);
    await supervisor.noteOpenSlot(connection);
    while (connection.isOpen) {
      if (this.report) {
        await connection.runAlone(`SELECT ${this.#options.functions}_report($1, $2, $3, $4, $5)`, this.report);
        this.report = undefined;
      }
      if (supervisor.isStopping) return;

      let { wakeCount } = supervisor.idle;
      let rows = await connection.take();
      if (rows?.length) supervisor.idle.wakeAnother();
      while (rows?.length) {
        wakeCount = supervisor.idle.wakeCount;
        rows = await this.#attempt(connection, rows);
      }
      if (rows) {
        // A take that finds nothing may have recorded the failures of dead workers.
        await connection.run("COMMIT");
        if (!supervisor.isStopping) await supervisor.idle.enter(wakeCount);
      }
    }
  }

  /**
   * An ORM with connections of its own would commit each statement by itself, so a first one must arrive in the pool.
   * @param {Connection} connection
   */
  async #createOrm(connection) {
    const pool = new HandlerPool();
    let orm;
    try {
      orm = await this.#options.orm?.(pool);
    } catch (error) {
      return this.#supervisor.fail(error);
    }
    if (isOrm(orm)) {
      await connection.run("BEGIN");
      const probe = new Attempt(connection, { ...this.#options, timeLimitMs: 30_000 }, { pool, orm }, []);
      connection.attempt = probe;
      const query = probe.call((db) => adapterFor(db).query(db, "SELECT ''::text AS result", []));
      const cause = await probe.unlessAborted(query).catch((error) => error);
      connection.attempt = undefined;
      probe.guard.isOpen = false;
      if (probe.guard.statementCount === 0) return this.#supervisor.fail(ignoredPool(cause));
      await connection.run("ROLLBACK");
    }
    this.#library = { pool, orm };
  }

  /**
   * Handles the events that the connection has taken, and commits or rolls back.
   * @param {Connection} connection
   * @param {Row[]} rows
   * @returns {Promise<Row[] | undefined>} The next take's rows, if that has shared the commit's round trip.
   */
  async #attempt(connection, rows) {
    const supervisor = this.#supervisor;
    const route = /** @type {Route} */ (this.#options.routes.get(rows[0].type || rows[0].topic));
    const attempt = new Attempt(connection, this.#options, this.#library, rows);
    const events = rows.map((row) => toEvent(row, attempt.controller.signal));
    const source = { isBatch: route.isBatch, host: connection.client.host, subscription: connection.session.subscription };
    const measurement = supervisor.telemetry && new Measurement(supervisor.telemetry, events, source);

    let isSpent = false;
    const handleAndCommit = async () => {
      if (measurement?.hasNewContext) {
        const values = [traceContext()];
        await untraced(() => connection.run("SELECT set_config('pillion.taken_context', $1, true)", values));
      }
      noteProgress();
      await attempt.call((db) => route.call(db, events));
      noteProgress();
      attempt.finish();
      isSpent = attempt.guard.mayHaveChangedSession && !supervisor.resetsSessions;
      // A pooler may give the session of a replaced connection to another client.
      const resets = isSpent || supervisor.resetsSessions;
      return untraced(() => connection.commit({ resets, takesNext: !isSpent && !supervisor.isStopping }));
    };
    connection.attempt = attempt;
    const handling = measurement ? measurement.run(handleAndCommit) : handleAndCommit();
    try {
      const next = await attempt.unlessAborted(handling);
      connection.attempt = undefined;
      measurement?.end();
      if (isSpent) {
        warnOfReplacements();
        await connection.close();
      }
      return next;
    } catch (thrown) {
      attempt.guard.isOpen = false;
      const error = attempt.guard.violation ?? thrown;
      const outcome = outcomeOf(error, rows.length);
      const terminated = attempt.isCommitting ? null : attempt.id;
      this.report = [rows.map((row) => row.seq), terminated, outcome.name, outcome.reason, outcome.delaySeconds];
      logOutcome(rows, outcome, error);
      measurement?.end(outcome, error);
      if (connection.isOpen) await connection.rollBack();
      else void supervisor.abandonUnlessEnding(handling);
      connection.attempt = undefined;
      return undefined;
    }
  }
}

/** @param {unknown} cause */
function ignoredPool(cause) {
  return new Error(
    "the worker cannot start, because the option `orm` returns a client that ignores the pool it is given. Its statements " +
      "would commit by themselves. For Drizzle, write (pool) => drizzle({ client: pool })",
    cause ? { cause } : undefined,
  );
}

/**
 * @param {Row[]} rows
 * @param {Outcome} outcome
 * @param {unknown} error
 */
function logOutcome(rows, outcome, error) {
  const name = JSON.stringify(rows[0].type || rows[0].topic);
  const subject =
    rows.length > 1 ? `for a batch of ${rows.length} events, so each is tried alone` : `for the key ${JSON.stringify(rows[0].key)}`;
  if (outcome.name === "paused") console.warn(`${name} is paused for ${outcome.delaySeconds} s`);
  if (outcome.name === "discarded") console.warn(`${name} is discarded ${subject}: ${JSON.stringify(outcome.reason)}`);
  if (outcome.name === "failed") console.error("%s", `${name} failed ${subject}:`, error);
}

function warnOfReplacements() {
  if (hasWarnedOfReplacements) return;
  hasWarnedOfReplacements = true;
  console.warn(
    "a handler's statement may have changed a setting for the whole session, so its connection is replaced each time, " +
      "which is slow. Use SET LOCAL instead",
  );
}
