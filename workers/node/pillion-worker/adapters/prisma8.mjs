// A client or transaction of Prisma 8.
import { asTemplate, sendIfInTransaction } from "./shared.mjs";

/** @type {import("./shared.mjs").Adapter} */
export const prisma8 = {
  accepts: (db) => typeof db.raw?.sql === "function" && typeof db.query === "function",

  async query(db, sql, values) {
    const statement = db.raw.sql(...asTemplate(sql, values));
    return db.query(statement.returnsRow({ result: "pg/text@1" }).build());
  },

  /** A transaction lacks `close`, and refuses each statement after its end. */
  send(db, sending) {
    const isTransaction = typeof db.close !== "function" && typeof db.transaction === "function";
    return isTransaction ? this.query(db, sending.sql("true"), sending.values) : sendIfInTransaction(this, db, sending);
  },
};
