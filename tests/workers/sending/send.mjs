import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";
import { DataSource } from "typeorm";
import { cancel, emit, schedule } from "./worker.mjs";

const url = process.env.DATABASE_URL;
const rollback = new Error("rollback");
const pool = new pg.Pool({ connectionString: url });
const isNewest = process.env.RELEASE === "newest";
const prisma = await (isNewest ? prisma8 : prisma7)(new pg.Pool({ connectionString: url, allowExitOnIdle: true }));
const typeorm = await new DataSource({ type: "postgres", url }).initialize();

async function prisma7(pool) {
  const [{ PrismaPg }, { PrismaClient }] = await Promise.all([import("@prisma/adapter-pg"), import("@prisma/client")]);
  const db = new PrismaClient({ adapter: new PrismaPg(pool) });
  return { db, transaction: (work) => db.$transaction(work), other: (work) => db.$extends({ name: "extension" }).$transaction(work) };
}

async function prisma8(pool) {
  const [builder, runtime] = await Promise.all([import("@prisma/orm-postgres/contract-builder"), import("@prisma/orm-postgres/runtime")]);
  const contract = builder.defineContract({ requiredCapabilities: [...builder.postgres15, ...builder.postgresDriver] }, () => ({ models: {} }));
  const db = runtime.default({ contract, pg: pool });
  return { db, transaction: (work) => db.transaction(work), other: (work) => db.transaction((tx) => tx.transaction(work)) };
}

/** A service's own layer, which hides its driver's state. */
const wrap = (db) => ({ query: (sql, values) => db.query(sql, values) });

async function inTransaction(work, { awaitsBegin = true } = {}) {
  const client = await pool.connect();
  const begin = client.query("BEGIN");
  if (awaitsBegin) await begin;
  try {
    await work(client);
    await client.query("COMMIT");
  } catch (error) {
    await client.query("ROLLBACK");
    throw error;
  } finally {
    client.release(true);
  }
}

const transactions = {
  "pg pool": inTransaction,
  "pg queued BEGIN": (work) => inTransaction(work, { awaitsBegin: false }),
  wrapper: (work) => inTransaction((client) => work(wrap(client))),
  "drizzle nested": (work) => drizzle({ client: pool }).transaction((tx) => tx.transaction(work)),
  "prisma extended or nested": prisma.other,
  drizzle: (work) => drizzle({ client: pool }).transaction(work),
  prisma: prisma.transaction,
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

/** Prints the case if the call fails with such an error. */
async function attempt(name, call, pattern) {
  await Promise.try(call).catch((error) => {
    assert.match(error.message, pattern);
    console.log(`refused: ${name}`);
  });
}

const idleClient = await pool.connect();
const outside = {
  "pg pool": pool,
  "pg client": idleClient,
  wrapper: wrap(pool),
  drizzle: drizzle({ client: pool }),
  "drizzle ended": await drizzle({ client: pool }).transaction(async (tx) => tx),
  prisma: prisma.db,
  typeorm,
  "typeorm manager": typeorm.manager,
};
for (const [name, db] of Object.entries(outside)) {
  await attempt(`emit with ${name}`, () => emit(db, "order", "refused", "Sent", {}), /need a transaction/);
  await attempt(`schedule with ${name}`, () => schedule(db, "order", "refused", "Scheduled", {}, "1 hour"), /need a transaction/);
  await attempt(`cancel with ${name}`, () => cancel(db, "order", "refused", "Kept"), /need a transaction/);
}

// A rollback that is queued beside a call ends the transaction while the call is still running.
for (const checks of [0, 1, 2]) {
  await idleClient.query("BEGIN");
  const sending = emit(wrap(idleClient), "order", "refused", "Sent", {}).catch((error) => assert.match(error.message, /need a transaction/));
  for (let check = 0; check < checks; check++) await idleClient.query("SELECT");
  await Promise.all([sending, idleClient.query("ROLLBACK")]);
}
assert.equal((await idleClient.query("SELECT FROM pillion.outbox WHERE aggregateid = 'refused'")).rowCount, 0);
idleClient.release();

// One branch of Promise.all fails while the other one is about to send. Each delay lets the rollback begin at another point.
const leaks = new Set();
for (const [name, transaction] of Object.entries(transactions)) {
  for (const ticks of [0, 1, 2, 4, 8, 16, 32, 64]) {
    let sending;
    const sendLater = async (db) => {
      for (let tick = 0; tick < ticks; tick++) await undefined;
      await emit(db, "order", "rolled back", "Sent", {});
    };
    await assert.rejects(transaction((db) => Promise.all([(sending = sendLater(db)), Promise.reject(rollback)])), rollback);
    await Promise.allSettled([sending]);
    if ((await pool.query("DELETE FROM pillion.outbox WHERE aggregateid = 'rolled back'")).rowCount > 0) leaks.add(name);
  }
}
assert.deepEqual([...leaks], []);

// A call that nobody awaits is part of its transaction. Prisma 8 has no way to delay its commit, so there the call rejects.
for (const name of Object.keys(transactions).filter((name) => name !== "wrapper")) {
  let sending;
  await transactions[name](async (db) => {
    sending = emit(db, "order", "unawaited", "Sent", {}).then(() => "sent", () => "rejected");
  });
  const outcome = [await sending, (await pool.query("DELETE FROM pillion.outbox WHERE aggregateid = 'unawaited'")).rowCount];
  assert.deepEqual(outcome, isNewest && name.startsWith("prisma") ? ["rejected", 0] : ["sent", 1], name);
}

// A late call must not join the next transaction of the same connection. The build for CommonJS has its own classes.
const single = new pg.Pool({ connectionString: url, max: 1 });
for (const create of [drizzle, createRequire(import.meta.url)("drizzle-orm/node-postgres").drizzle]) {
  const db = create({ client: single });
  await assert.rejects(db.transaction((tx) => emit(tx, "order", "refused", "Sent", {}).then(() => Promise.reject(rollback))), rollback);
  const ended = await db.transaction(async (tx) => tx);
  await db.transaction(() => assert.rejects(emit(ended, "order", "refused", "Sent", {}), /has ended/));
}
await single.end();

const invalidValues = {
  NaN: NaN,
  infinity: [-Infinity],
  "invalid Date": new Date("never"),
  "undefined in an array": [undefined],
  hole: new Array(1),
  "function in an array": [() => 1],
  symbol: Symbol("total"),
  Map: new Map([["a", 1]]),
  Set: new Set([1]),
  Error: new Error("declined"),
  Promise: Promise.resolve(1),
  "typed array": Uint8Array.of(1),
};
await inTransaction(async (db) => {
  for (const [name, total] of Object.entries(invalidValues)) {
    await attempt(name, () => emit(db, "order", "refused", "Sent", { total }), /at "(total|0)", which JSON cannot represent/);
  }
  await attempt("object as a key", () => emit(db, "order", { id: 1 }, "Sent", {}), /cannot be a key/);
});

const half = "😀".slice(0, 1);
const invalidTexts = {
  aggregate: [half, "refused", "Sent", {}],
  key: ["order", half, "Sent", {}],
  type: ["order", "refused", half, {}],
  payload: ["order", "refused", "Sent", { note: half }],
  "property name": ["order", "refused", "Sent", { [half]: 1 }],
};
await inTransaction(async (db) => {
  for (const [part, event] of Object.entries(invalidTexts)) {
    await attempt(`emit with invalid Unicode in the ${part}`, () => emit(db, ...event), /invalid Unicode/);
    await attempt(`schedule with invalid Unicode in the ${part}`, () => schedule(db, ...event, "1 hour"), /invalid Unicode/);
  }
});

class Line {
  price = { toJSON: () => "9.90" };
  describe = () => "a method";
}
const ordinaryValues = { at: new Date(0), count: 2n ** 64n, line: new Line(), list: [null, 0.5, "😀"], absent: undefined, map: Object.create(null) };
const checkOrdinaryValues = async (db) => {
  await emit(db, "order", "values", "Sent", ordinaryValues);
  await emit(db, "order", "values", "Sent", undefined);
  const { rows } = await db.query("SELECT payload FROM pillion.outbox WHERE aggregateid = 'values' ORDER BY seq");
  const payload = { at: "1970-01-01T00:00:00.000Z", count: "18446744073709551616", line: { price: "9.90" }, list: [null, 0.5, "😀"], map: {} };
  assert.deepEqual(rows, [{ payload }, { payload: null }]);
  throw rollback;
};
await assert.rejects(inTransaction(checkOrdinaryValues), rollback);

await Promise.all([pool.end(), typeorm.destroy()]);
