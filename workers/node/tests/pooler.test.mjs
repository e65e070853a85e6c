import assert from "node:assert/strict";
import { test } from "node:test";
import { sharesSessions } from "../pillion-worker/pooler.mjs";

/** Returns a client that gets these sessions, and then keeps the last one. */
function client(...sessions) {
  return { currentSession: async () => (sessions.length > 1 ? sessions.shift() : sessions[0]) };
}

test("clients that keep their sessions share none", async () => {
  assert.equal(await sharesSessions(client(1), client(2)), false);
});

test("sessions are shared if a client gets the other's, or a third", async () => {
  assert.equal(await sharesSessions(client(1), client(1)), true);
  assert.equal(await sharesSessions(client(1), client(2, 2, 2, 1)), true);
  assert.equal(await sharesSessions(client(1, 1, 1, 1, 3), client(2)), true);
});
