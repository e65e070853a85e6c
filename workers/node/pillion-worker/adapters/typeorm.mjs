// TypeORM's entity manager, query runner or data source.
import { nodePostgres } from "./pg.mjs";

/** @type {import("./shared.mjs").Adapter} */
export const typeorm = {
  accepts: (db) => typeof db.getRepository === "function" || "isTransactionActive" in db,

  async query(db, sql, values) {
    const runner = db.queryRunner ?? db;
    return runner.isTransactionActive ? nodePostgres.query(await runner.connect(), sql, values) : db.query(sql, values);
  },

  /** TypeORM would submit the statement only after its subscribers have run, so a commit could overtake it. */
  async send(db, sending) {
    const runner = db.queryRunner ?? db;
    return runner.isTransactionActive ? nodePostgres.send(await runner.connect(), sending) : [];
  },
};
