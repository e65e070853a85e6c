// Each test fails if a library's release changes something that internals.mjs uses. DATABASE_URL must name a database.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { ROOT_CONTEXT, createContextKey } from "@opentelemetry/api";
import { isTracingSuppressed } from "@opentelemetry/core";
import { NodePgSession, NodePgTransaction, drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";
import QueryStream from "pg-query-stream";
import * as internals from "../pillion-worker/internals.mjs";

async function connect(t) {
  const client = new pg.Client(process.env.DATABASE_URL);
  t.after(() => client.end());
  await client.connect();
  return client;
}

test("tracing can be suppressed", () => {
  assert.ok(isTracingSuppressed(ROOT_CONTEXT.setValue(createContextKey(internals.SUPPRESS_TRACING), true)));
});

test("a pool has the options with which it was created", () => {
  const given = { host: "127.0.0.1", password: "secret", onConnect() {} };
  assert.partialDeepStrictEqual(internals.poolOptions(new pg.Pool(given)), given);
});

test("a client knows the id of its server process", async (t) => {
  const client = await connect(t);
  const { rows } = await client.query("SELECT pg_backend_pid() AS id");
  assert.equal(internals.announcedProcessId(client), rows[0].id);
});

test("a stream runs the text of its cursor", async (t) => {
  const client = await connect(t);
  const stream = new QueryStream("SELECT 1 AS number");
  internals.withinStream(stream).text = "SELECT 2 AS number";
  assert.deepEqual(await client.query(stream).toArray(), [{ number: 2 }]);
});

test("a client shows whether a statement is running", async (t) => {
  const client = await connect(t);
  const running = client.query("BEGIN");
  assert.equal(internals.isIdle(client), false);
  await running;
  assert.deepEqual([internals.isIdle(client), client.getTransactionStatus()], [true, "T"]);
});

test("the callback of each transaction of Drizzle can be wrapped", async (t) => {
  const db = drizzle({ client: await connect(t) });
  const seen = [];
  const prototypes = [NodePgSession.prototype, NodePgTransaction.prototype];
  for (const prototype of prototypes) {
    internals.wrapDrizzleCallbacks(prototype, (callback) => (tx) => callback(tx).finally(() => seen.push(tx)));
  }
  const transactions = await db.transaction(async (outer) => [await outer.transaction(async (inner) => inner), outer]);
  assert.ok(seen.length === 2 && seen.every((tx, index) => tx === transactions[index]));
  assert.ok(internals.drizzlePrototypes(seen[0]).every((prototype, index) => prototype === prototypes[index]));
});

test("a transaction of Drizzle leads to the classes of its own build", async (t) => {
  const common = createRequire(import.meta.url)("drizzle-orm/node-postgres");
  const found = await common.drizzle({ client: await connect(t) }).transaction(async (tx) => internals.drizzlePrototypes(tx));
  assert.ok(found[0] === common.NodePgSession.prototype && found[1] === common.NodePgTransaction.prototype);
});
