// The test service for Node.js. README.md describes it.
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { Discard, RetryAfter, batch, cancel, emit, schedule, serve, start, typed } from "./worker.mjs";

const { LIBRARY = "pg", CONCURRENCY = "1", TIME_LIMIT = "60", BATCH_SIZE = "10", GIVEN_UP } = process.env;
const { CONNECT_SQL, ISOLATION, DATABASE_URL, EMBEDDED_URL, TYPED, RELEASE_FILE = "" } = process.env;
const VALUES = "INSERT INTO stored VALUES ($1, $2, $3, $4, $5)";

/**
 * Only the services that use a library install it.
 * @type {(name: string) => Promise<any>}
 */
const load = (name) => import(name);

/** @typedef {{ orm?: (pool: pg.Pool) => any, sql(db: any, text: string): Promise<unknown>, store(db: any, row: any[]): Promise<unknown>, inner(db: any, work: (tx: any) => Promise<void>): Promise<unknown> }} Library */
/** @type {Record<string, () => Promise<Library>>} */
const libraries = {
  pg: async () => ({
    sql: (db, text) => db.query(text),
    store: (db, row) => db.query(VALUES, row),
    async inner(db, work) {
      await db.query("BEGIN");
      try {
        await work(db);
        await db.query("COMMIT");
      } catch (error) {
        await db.query("ROLLBACK");
        throw error;
      }
    },
  }),
  async drizzle() {
    const { drizzle } = await load("drizzle-orm/node-postgres");
    const { pgTable, text, date, timestamp, jsonb } = await load("drizzle-orm/pg-core");
    const stored = pgTable("stored", { caller: text(), dueOn: date("due_on", { mode: "date" }), dueAt: timestamp("due_at"), note: text(), details: jsonb() });
    return {
      orm: (pool) => drizzle({ client: pool }),
      sql: (db, statement) => db.execute(statement),
      store: (db, [caller, dueOn, dueAt, note, details]) => db.insert(stored).values({ caller, dueOn, dueAt, note, details }),
      inner: (db, work) => db.transaction(work),
    };
  },
  async prisma() {
    const [{ PrismaPg }, { PrismaClient }] = await Promise.all([load("@prisma/adapter-pg"), load("@prisma/client")]);
    return {
      orm: (pool) => new PrismaClient({ adapter: new PrismaPg(pool) }),
      sql: (db, text) => db.$executeRawUnsafe(text),
      store: (db, [caller, due_on, due_at, note, details]) => db.stored.create({ data: { caller, due_on, due_at, note, details } }),
      inner: (db, work) => db.$transaction(work, { maxWait: 60_000, timeout: 60_000 }),
    };
  },
  "drizzle-1": () => libraries.drizzle(),
  async "prisma-8"() {
    const [builder, runtime] = await Promise.all([load("@prisma/orm-postgres/contract-builder"), load("@prisma/orm-postgres/runtime")]);
    const contract = builder.defineContract({ requiredCapabilities: [...builder.postgres15, ...builder.postgresDriver] }, () => ({ models: {} }));
    /** @type {(db: any, strings: readonly string[], ...values: unknown[]) => Promise<unknown>} */
    const execute = (db, strings, ...values) => db.execute(db.raw.sql(Object.assign([...strings], { raw: strings }), ...values).affectedCount().build());
    return {
      orm: (pool) => runtime.default({ contract, pg: pool }),
      sql: (db, text) => execute(db, [text]),
      store: (db, [caller, dueOn, dueAt, note, details]) =>
        execute(db, ["INSERT INTO stored VALUES (", ", ", "::date, ", "::timestamptz, ", ", ", "::jsonb)"], caller, dueOn.toISOString(), dueAt.toISOString(), note, JSON.stringify(details)),
      inner: (db, work) => db.transaction(work),
    };
  },
};
const library = await libraries[LIBRARY]();

const pool = new pg.Pool({
  connectionString: EMBEDDED_URL ?? DATABASE_URL,
  allowExitOnIdle: true,
  onConnect: (client) => client.query(ISOLATION ? `SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL ${ISOLATION}` : ""),
});
pool.on("error", () => {});
pool.on("connect", (client) => CONNECT_SQL && client.query(CONNECT_SQL));

async function waitForRelease() {
  while (!existsSync(RELEASE_FILE)) await sleep(50);
}

/** @type {Record<string, (db: any, step: any, event: import("./worker.mjs").Event) => unknown>} */
const steps = {
  sql: (db, { text }) => library.sql(db, text),
  inner: (db, step, event) => library.inner(db, (tx) => run(tx, step.steps, event)),
  try: (db, step, event) => run(db, step.steps, event).catch(() => {}),
  fail: () => Promise.reject(new Error("a\0b")),
  commit: (db) => library.sql(db, "COMMIT"),
  rollback: (db) => library.sql(db, "ROLLBACK"),
  later: (_, { seconds, wholeType }) => Promise.reject(new RetryAfter({ seconds, wholeType })),
  never: (_, { reason }) => Promise.reject(new Discard(reason)),
  late(db, { text }) {
    setTimeout(() => library.sql(db, text).then(() => console.error("accepted"), () => console.error("refused")), 300);
  },
  async hang(db, { text }, { signal }) {
    await waitForRelease();
    await library.sql(db, text).catch(() => {});
    if (signal?.aborted) console.error("released");
  },
  freeze() {
    while (!existsSync(RELEASE_FILE));
  },
  block: (_, { seconds }) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, seconds * 1000),
  exit: () => process.exit(0),
  async elsewhere(_, { url }) {
    const other = new pg.Client(url);
    await other.connect();
    try {
      await other.query("BEGIN");
      await emit(other, "invoice", 1, "Elsewhere", {});
      await other.query("COMMIT");
    } finally {
      await other.end();
    }
  },
  async values(db) {
    const due = new Date("2027-03-01T00:00:00+01:00");
    await library.store(library.orm?.(pool) ?? pool, ["service", due, due, "paid", { total: 30 }]);
    await library.store(db, ["handler", due, due, "paid", { total: 30 }]);
  },
  send: (db, _, event) =>
    emit(db, "invoice", 42, "Sent", { id: "00000000-0000-0000-0000-000000000007", total: 9.9, at: event.sentAt, count: 1n }),
  async remind(db, _, { key }) {
    await schedule(db, "reminder", key, "Kept", { a: 1 }, new Date(Date.now() + 3_600_000), { newTrace: true });
    await schedule(db, "reminder", key, "Cancelled", {}, "1 hour");
    await emit(db, "invoice", key, "Reminded", [await cancel(db, "reminder", key, "Cancelled"), await cancel(db, "reminder", key, "Cancelled")]);
  },
};

/** @type {(db: any, list: any[], event: import("./worker.mjs").Event) => Promise<void>} */
async function run(db, list, event) {
  for (const step of list) {
    if (!(step.once && event.attempts)) await steps[step.do](db, step, event);
  }
}

/** @type {import("./worker.mjs").Handlers<{ Run: { steps: any[] }, Batch: { steps: any[] }, OrderPlaced: unknown }, any>} */
const handlers = {
  Run: (db, event) => run(db, event.data.steps, event),
  Batch: batch(
    async (db, events) => {
      for (const event of events) await run(db, event.data.steps, event);
    },
    { size: Number(BATCH_SIZE) },
  ),
  OrderPlaced: (db, event) => emit(db, "invoice", event.key, "InvoiceCreated", event.data),
};

if (TYPED) {
  const { z } = await load("zod");
  /** @type {import("./worker.mjs").Handler<any, any>} */
  const transfer = (db, { data, isRedelivery }) =>
    library.sql(db, `INSERT INTO effects (name) VALUES ('${data.to.account}:${isRedelivery ? "redelivery" : "first"}')`);
  Object.assign(handlers, { Typed: typed(z.object({ to: z.object({ account: z.bigint().or(z.int()) }) }), transfer) });
}

/** @type {typeof library.orm} */
const orm = process.env.IGNORES_POOL ? () => library.orm?.(pool) : library.orm;
const options = {
  ...(orm ? { pool, orm } : { url: EMBEDDED_URL }),
  concurrency: Number(CONCURRENCY),
  timeLimitMs: 1000 * Number(TIME_LIMIT),
  givenUp: GIVEN_UP ? [GIVEN_UP] : [],
};
if (EMBEDDED_URL) {
  const worker = await start(handlers, { schema: "public", ...options });
  await waitForRelease();
  await worker.stop();
  console.error("stopped");
} else {
  await serve(handlers, options);
}
