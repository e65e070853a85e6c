// A database or transaction of Drizzle 0.45 or 1.
//
// Drizzle runs a late statement of a transaction on its former connection, which may belong to another request by then.
// This adapter therefore follows the callback of each transaction, and refuses to send once that has ended.
import { drizzlePrototypes, wrapDrizzleCallbacks } from "../internals.mjs";
import { UnfinishedSendings } from "../unfinished.mjs";
import { asTemplate, sendIfInTransaction } from "./shared.mjs";

/** @type {WeakMap<object, { isOpen: boolean, sendings: UnfinishedSendings }>} */
const transactions = new WeakMap();
/** @type {WeakSet<object>} */
const followed = new WeakSet();

// Only a service that uses Drizzle has installed it. The casts keep TypeScript from requiring it.
const [core, driver] = await Promise.all([
  import(/** @type {string} */ ("drizzle-orm")).catch(() => undefined),
  import(/** @type {string} */ ("drizzle-orm/node-postgres")).catch(() => undefined),
]);
if (driver) [driver.NodePgSession.prototype, driver.NodePgTransaction.prototype].forEach(follow);

/** @type {import("./shared.mjs").Adapter} */
export const drizzle = {
  accepts: (db) => typeof db.execute === "function" && typeof db.selectDistinctOn === "function",

  async query(db, sql, values) {
    if (!core) throw new Error("the worker cannot import drizzle-orm. Install both in the same project");
    try {
      const result = await db.execute(core.sql(...asTemplate(sql, values)));
      return Array.isArray(result) ? result : result.rows;
    } catch (error) {
      // Drizzle's own error quotes the payload, and lacks the SQLSTATE.
      throw Object(error).cause ?? error;
    }
  },

  send(db, sending) {
    if (transactions.has(db)) return this.query(db, sending.sql("true"), sending.values);
    // The transaction may come from another build, such as the one for CommonJS. Its later ones are followed.
    if (typeof db.rollback === "function") drizzlePrototypes(db).forEach(follow);
    return sendIfInTransaction(this, db, sending);
  },

  keepOpen(db, work) {
    const transaction = transactions.get(db);
    if (!transaction || transaction.isOpen) return transaction?.sendings.add(work());
    return Promise.reject(new Error("emit, schedule and cancel need a transaction, but this one has ended. Await each call in its callback"));
  },
};

/** @param {object} prototype */
function follow(prototype) {
  if (followed.has(prototype)) return;
  followed.add(prototype);
  wrapDrizzleCallbacks(prototype, (callback) => async (tx) => {
    const transaction = { isOpen: true, sendings: new UnfinishedSendings() };
    transactions.set(tx, transaction);
    const outcome = Promise.try(callback, tx);
    await outcome.catch(() => {});
    transaction.isOpen = false;
    const sent = transaction.sendings.finish();
    await sent.catch(() => {});
    // The callback's own error comes first.
    const result = await outcome;
    await sent;
    return result;
  });
}
