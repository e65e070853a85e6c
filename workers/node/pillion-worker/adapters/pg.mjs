// A client of node-postgres, or a service's own wrapper with the same method `query`.
import { isIdle } from "../internals.mjs";
import { TRANSACTION_ID, sendIfInTransaction } from "./shared.mjs";

/** @type {import("./shared.mjs").Adapter} */
export const nodePostgres = {
  accepts: (db) => typeof db.query === "function",

  async query(db, sql, values) {
    const result = await db.query(sql, values);
    return Array.isArray(result) ? result : result?.rows;
  },

  /** On a client, the statement precedes any that the caller sends afterwards. */
  async send(db, sending) {
    if (typeof db.getTransactionStatus !== "function") return sendIfInTransaction(this, db, sending);
    const { sql, values } = sending;
    if (isIdle(db)) return db.getTransactionStatus() === "I" ? [] : this.query(db, sql("true"), values);
    // The running statement may be a BEGIN or a ROLLBACK. Nothing can come between two that are queued together.
    const condition = "pg_current_xact_id_if_assigned() IS NOT NULL";
    const [, rows] = await Promise.all([this.query(db, TRANSACTION_ID, []), this.query(db, sql(condition), values)]);
    return rows;
  },
};
