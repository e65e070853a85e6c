// The test service for Node.js. README.md describes it.
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { cancel, emit, schedule, serve, start } from "./worker.mjs";

const { CONCURRENCY = "1", TIME_LIMIT = "60", EMBEDDED_URL, RELEASE_FILE = "" } = process.env;

async function waitForRelease() {
  while (!existsSync(RELEASE_FILE)) await sleep(50);
}

/** @type {(db: import("pg").Client, event: import("./worker.mjs").Event) => Promise<void>} */
const reply = (db, event) => emit(db, "invoice", event.key, "InvoiceCreated", JSON.parse(event.payload ?? "null"));

/** @type {import("./worker.mjs").Handlers} */
const handlers = {
  async OrderPlaced(db, event, ...further) {
    if (further.length > 0 || !event.signal) throw new Error("a handler gets two arguments, and the event has a signal");
    if (event.key === "1") throw new Error("a\0b");
    if (event.key === "2") return db.query("SELECT 1 / 0").catch(() => {});
    return reply(db, event);
  },
  async Hang(db, event) {
    await reply(db, event);
    await waitForRelease();
    await reply(db, event).catch(() => {});
    console.error("released");
  },
  async Block(db, event) {
    await reply(db, event);
    await db.query("SELECT pg_sleep(3600)");
  },
  async Remind(db, { key }) {
    await schedule(db, "reminder", key, "Kept", { a: 1 }, new Date(Date.now() + 3_600_000));
    await schedule(db, "reminder", key, "Cancelled", {}, "1 hour");
    await emit(db, "invoice", key, "Reminded", [await cancel(db, "reminder", key, "Cancelled"), await cancel(db, "reminder", key, "Cancelled")]);
  },
  Freeze() {
    while (!existsSync(RELEASE_FILE));
  },
  Nothing() {},
};

const options = { concurrency: Number(CONCURRENCY), timeLimitMs: 1000 * Number(TIME_LIMIT) };
if (EMBEDDED_URL) {
  const worker = await start(handlers, { url: EMBEDDED_URL, schema: "public", ...options });
  await waitForRelease();
  await worker.stop();
  console.error("stopped");
} else {
  await serve(handlers, options);
}
