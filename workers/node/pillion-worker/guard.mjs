// Keeps a handler's statements inside the transaction of its event. Before each statement, the guard does the following:
//
// 1. It refuses the statement if the attempt or its transaction has ended.
// 2. It turns a BEGIN, and its COMMIT or ROLLBACK, into a savepoint.
// 3. It refuses any other text that may end the transaction.
// 4. It makes a plain SET local. After any other change of a setting, the worker resets the session or replaces
//    the connection.
import console from "node:console";
import { classify } from "./statements.mjs";

export const ENDED_TRANSACTION =
  "a handler must not commit or roll back the transaction of its event. For an inner transaction, send BEGIN and its " +
  "end as separate statements. If such a word is only part of a string, pass that string as a parameter";

/**
 * @typedef {object} InnerTransaction
 * @property {string} savepoint
 * @property {object} owner The client that has begun it.
 * @property {boolean} isShared Whether a statement that is not its own has run since it began.
 */

export class Guard {
  isOpen = true;
  /** @type {Error | undefined} It fails the attempt, even if the handler catches it. */
  violation;
  mayHaveChangedSession = false;
  statementCount = 0;
  /** @type {InnerTransaction[]} */
  #inner = [];
  #hasUndoneOthers = false;

  /**
   * Returns the statement to run in the place of a handler's.
   * @param {string} sql
   * @param {object} owner The client on which the handler has sent it.
   * @param {boolean} isBusy Whether an earlier statement is still running.
   */
  translate(sql, owner, isBusy) {
    if (!this.isOpen) throw lateStatement();
    if (this.violation) throw this.violation;
    this.statementCount++;
    for (const inner of this.#inner) inner.isShared ||= inner.owner !== owner;

    const { kind, text } = classify(sql);
    if (kind === "plain" || kind === "session") {
      this.mayHaveChangedSession ||= kind === "session";
      return text;
    }
    const own = this.#inner.findLast((inner) => inner.owner === owner);
    // A transaction that begins while a statement of another one is running is concurrent, and not nested.
    if (kind === "begin") return this.#begin(owner, text, own !== undefined && isBusy);
    if (kind !== "refused" && own) return this.#end(own, kind === "rollback");
    this.violation = new Error(ENDED_TRANSACTION);
    throw this.violation;
  }

  /** Refuses all further statements, and throws unless the attempt may commit. */
  finish() {
    this.isOpen = false;
    if (this.violation) throw this.violation;
    if (this.#inner.length > 0) throw new Error("the handler returned before an inner transaction had ended. Await it");
    if (this.#hasUndoneOthers) {
      throw new Error("an inner transaction has rolled back while other statements of the handler ran beside it. Run them inside it, or after it");
    }
  }

  /**
   * @param {object} owner
   * @param {string} modes
   * @param {boolean} isShared
   */
  #begin(owner, modes, isShared) {
    for (const other of this.#inner) other.isShared ||= isShared;
    const savepoint = `pillion_${this.statementCount}`;
    this.#inner.push({ savepoint, owner, isShared });
    // PostgreSQL refuses an isolation level that differs from the attempt's.
    return modes ? `SAVEPOINT ${savepoint}; SET TRANSACTION ${modes}` : `SAVEPOINT ${savepoint}`;
  }

  /**
   * @param {InnerTransaction} inner
   * @param {boolean} isRollback
   */
  #end(inner, isRollback) {
    const isInnermost = inner === this.#inner.at(-1);
    this.#inner.splice(this.#inner.indexOf(inner), 1);
    // Its savepoint may be gone, and the attempt can no longer commit.
    if (this.#hasUndoneOthers) return "";
    if (!isRollback) return isInnermost ? `RELEASE ${inner.savepoint}` : "SELECT";
    if (isInnermost && !inner.isShared) return `ROLLBACK TO ${inner.savepoint}; RELEASE ${inner.savepoint}`;
    // The handler may be passing on an error or an outcome of its own, which this must not replace.
    this.#hasUndoneOthers = true;
    return `ROLLBACK TO ${inner.savepoint}`;
  }
}

export function lateStatement() {
  const error = new Error("a statement was refused, because its handler's attempt has ended. Await each statement in its handler");
  // Nobody may be waiting for its result.
  console.error(error);
  return error;
}
