// One call of a handler, and the limits of its transaction.
import { performance } from "node:perf_hooks";
import { attempts } from "./current.mjs";
import { Guard } from "./guard.mjs";
import { Lease } from "./lending.mjs";
import { UnfinishedSendings } from "./unfinished.mjs";

/** @import { Connection } from "./connection.mjs" */
/** @import { Row } from "./event.mjs" */
/** @import { Options } from "./options.mjs" */

/** A commit waits for a synchronous standby for as long as that is unreachable. */
const COMMIT_MS = 600_000;

export class Attempt {
  guard = new Guard();
  sendings = new UnfinishedSendings();
  controller = new globalThis.AbortController();
  /** Its session must not be terminated now, because that would make the commit visible before a synchronous standby has it. */
  isCommitting = false;
  /** @type {PromiseWithResolvers<never>} */
  #aborted = Promise.withResolvers();
  #isCalled = false;
  #connection;
  #timeLimitMs;
  #deadline;

  /**
   * @param {Connection} connection
   * @param {Options} options
   * @param {{ pool?: object, orm?: unknown }} library The slot's ORM and its pool.
   * @param {Row[]} rows
   */
  constructor(connection, options, library, rows) {
    this.#connection = connection;
    this.#timeLimitMs = options.timeLimitMs;
    this.#deadline = performance.now() + options.timeLimitMs;
    this.schema = options.schema;
    this.id = rows[0]?.attempt;
    this.traceContext = rows.length === 1 ? rows[0].tracingspancontext : null;
    this.lease = new Lease(connection, this.guard);
    this.pool = library.pool;
    /** The handler's first argument. */
    this.db = library.orm ?? this.lease.client;
  }

  /** A handler can outlast its attempt, and so can a timer that it has started. */
  get isHandling() {
    return this.guard.isOpen || this.#isCalled;
  }

  get isOverdue() {
    return performance.now() > this.#deadline;
  }

  get overdueReason() {
    if (this.isCommitting) return `the commit has not ended within ${COMMIT_MS / 1000} s`;
    return `the handler exceeded its time limit of ${this.#timeLimitMs / 1000} s`;
  }

  /** The statement that fails in any other transaction of this database. */
  get sendingCheckSql() {
    return this.#connection.session.sending_check_sql.replace("ATTEMPT_ID", this.id);
  }

  /**
   * Calls the handler, and waits for the events and statements that it has begun.
   * @param {(db: unknown) => unknown} handler
   */
  async call(handler) {
    // An ORM's query starts only when it is awaited, which must happen inside `run`.
    this.#isCalled = true;
    try {
      await attempts.run(this, async () => handler(this.db));
    } finally {
      this.#isCalled = false;
    }
    await this.sendings.finish();
    await this.#connection.queue.idle();
  }

  /** Throws unless the attempt may commit. */
  finish() {
    // A handler that blocks the event loop also delays the check of its time limit.
    if (this.isOverdue) this.guard.violation ??= new Error(this.overdueReason);
    this.guard.finish();
    this.isCommitting = true;
    this.#deadline = performance.now() + COMMIT_MS;
  }

  /**
   * Rejects as soon as the attempt is aborted, even if the work continues.
   * @template T
   * @param {Promise<T>} work
   */
  unlessAborted(work) {
    return Promise.race([work, this.#aborted.promise]);
  }

  /** @param {Error} error */
  abort(error) {
    this.guard.isOpen = false;
    this.guard.violation ??= error;
    this.#aborted.reject(error);
    this.controller.abort(error);
  }
}
