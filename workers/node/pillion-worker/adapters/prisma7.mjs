// A client or transaction of Prisma 7.
//
// Prisma's commit overtakes a statement that nobody has awaited. This adapter therefore makes each commit wait for its events.
import { delayPrismaCommits, prismaTransaction } from "../internals.mjs";
import { UnfinishedSendings } from "../unfinished.mjs";
import { sendIfInTransaction } from "./shared.mjs";

/** @type {Map<string, UnfinishedSendings>} Each transaction that is sending, by its id. */
const transactions = new Map();
/** @type {WeakSet<object>} */
const followed = new WeakSet();

/** @type {import("./shared.mjs").Adapter} */
export const prisma7 = {
  accepts: (db) => "$queryRawUnsafe" in db,

  query: async (db, sql, values) => db.$queryRawUnsafe(sql, ...values),

  /** A transaction refuses each statement after its end. */
  send(db, sending) {
    return prismaTransaction(db) ? this.query(db, sending.sql("true"), sending.values) : sendIfInTransaction(this, db, sending);
  },

  keepOpen(db, work) {
    const transaction = prismaTransaction(db);
    if (!transaction) return undefined;
    const { id, engine } = transaction;
    if (!followed.has(engine)) {
      followed.add(engine);
      delayPrismaCommits(engine, (committing) => transactions.get(committing)?.finish());
    }
    const sendings = transactions.getOrInsertComputed(id, () => new UnfinishedSendings(() => transactions.delete(id)));
    return sendings.add(work());
  },
};
