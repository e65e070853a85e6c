import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { parsePayload } from "../pillion-worker/event.mjs";
import { routesOf } from "../pillion-worker/handlers.mjs";
import { batch, emit, typed } from "../worker.mjs";

test("an integer that a number would round becomes a bigint", () => {
  const payload = '[1970670598291982290, -9007199254740993, 9007199254740992.00, 9007199254740991, "1970670598291982290", 0.1234567890123456, 1e21]';
  const expected = [1970670598291982290n, -9007199254740993n, 9007199254740992n, 9007199254740991, "1970670598291982290", 0.1234567890123456, 1e21];
  assert.deepEqual(parsePayload(payload), expected);
});

test("a payload need not be JSON", () => {
  assert.deepEqual([parsePayload(null), parsePayload("plain text")], [null, undefined]);
});

test("an invalid argument throws before the caller can commit", () => {
  const db = { query: () => assert.fail("nothing may be sent") };
  assert.throws(() => emit(db, "order", 2 ** 60, "Placed", {}), /cannot represent exactly/);
  assert.throws(() => emit(db, "order", 1, "Placed", { total: NaN }), /NaN at "total"/);
  assert.throws(() => emit(db, "order", "Placed", {}), /an aggregate, a key and a type/);
  assert.throws(() => emit(db, "order", undefined, "Placed", {}), /an aggregate, a key and a type/);
  assert.throws(() => emit({}, "order", 1, "Placed", {}), /Prisma 7 or 8/);
});

const Order = z.object({ lines: z.array(z.object({ due: z.coerce.date() })) });
const routes = routesOf({
  single: typed(Order, (db, event) => [event]),
  batch: batch((db, events) => events, { schema: Order }),
});

for (const [name, route] of routes) {
  test(`a typed ${name} handler gets the schema's output`, async () => {
    const given = Object.defineProperty({ data: { lines: [{ due: "2027-03-01" }] } }, "signal", { value: "signal" });
    const [event] = await route.call({}, [given]);
    assert.deepEqual([event.data, event.signal], [{ lines: [{ due: new Date("2027-03-01") }] }, "signal"]);
  });

  test(`a payload that does not fit a typed ${name} handler names its field`, async () => {
    await assert.rejects(route.call({}, [{ data: { lines: [{ due: "never" }] } }]), /the field lines.0.due of the payload/);
    await assert.rejects(route.call({}, [{ data: null }]), /InvalidPayload: the payload is invalid/);
  });
}
