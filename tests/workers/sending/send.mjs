import assert from "node:assert/strict";
import { PrismaPg } from "@prisma/adapter-pg";
import { PrismaClient } from "@prisma/client";
import { drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";
import { DataSource } from "typeorm";
import { cancel, emit, schedule } from "./worker.mjs";

const url = process.env.DATABASE_URL;
const rollback = new Error("rollback");
const pool = new pg.Pool({ connectionString: url });
const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) });
const typeorm = await new DataSource({ type: "postgres", url }).initialize();

const transactions = {
  async "pg pool"(work) {
    const client = await pool.connect();
    await client.query("BEGIN");
    await work(client).then(() => client.query("COMMIT")).finally(() => client.release(true));
  },
  drizzle: (work) => drizzle(pool).transaction(work),
  prisma: (work) => prisma.$transaction(work),
  typeorm: (work) => typeorm.transaction(work),
};

for (const [name, transaction] of Object.entries(transactions)) {
  const send = async (db) => {
    await emit(db, "order", name, "Sent", { a: 1 });
    await schedule(db, "order", name, "Kept", { a: 1 }, new Date(Date.now() + 3_600_000));
    await schedule(db, "order", 42, "Cancelled", null, "1 hour");
    assert.deepEqual([await cancel(db, "order", 42n, "Cancelled"), await cancel(db, "order", "42", "Cancelled")], [true, false]);
  };
  await transaction(send);
  await assert.rejects(transaction((db) => send(db).then(() => Promise.reject(rollback))), rollback);
}
await Promise.all([pool.end(), prisma.$disconnect(), typeorm.destroy()]);
