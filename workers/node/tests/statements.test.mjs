import assert from "node:assert/strict";
import { test } from "node:test";
import { Guard } from "../pillion-worker/guard.mjs";
import { classify } from "../pillion-worker/statements.mjs";
import cases from "../../statements.json" with { type: "json" };

for (const kind of Object.keys(cases).filter((name) => name !== "description")) {
  test(`statements of the kind ${kind} are classified as in the other languages`, () => {
    for (const entry of cases[kind]) {
      const [sql, rewritten] = Array.isArray(entry) ? entry : [entry, entry];
      const statement = classify(sql);
      assert.equal(statement.kind, kind, sql);
      if (kind === "plain" || kind === "session") assert.equal(statement.text, rewritten);
    }
  });
}

const [first, second] = [{}, {}];

test("inner transactions become savepoints", () => {
  const guard = new Guard();
  const texts = ["BEGIN", "BEGIN READ ONLY", "ROLLBACK", "COMMIT"].map((sql) => guard.translate(sql, first, false));
  assert.deepEqual(texts, [
    "SAVEPOINT pillion_1",
    "SAVEPOINT pillion_2; SET TRANSACTION READ ONLY",
    "ROLLBACK TO pillion_2; RELEASE pillion_2",
    "RELEASE pillion_1",
  ]);
  guard.finish();
});

test("a refused statement fails the attempt even if it is caught", () => {
  const guard = new Guard();
  assert.throws(() => guard.translate("COMMIT", first, false), /must not commit/);
  assert.throws(() => guard.translate("SELECT 1", first, false), /must not commit/);
  assert.throws(() => guard.finish(), /must not commit/);
});

test("a rollback that undoes another client's statement fails the attempt", () => {
  const guard = new Guard();
  guard.translate("BEGIN", first, false);
  guard.translate("SELECT 1", second, false);
  guard.translate("ROLLBACK", first, false);
  assert.throws(() => guard.finish(), /ran beside it/);
});
