// Sends, schedules and cancels events in the caller's transaction.
//
// These functions throw at once if an argument is invalid, so that the transaction fails even if nobody awaits them.
import { adapterFor } from "./adapters/index.mjs";
import { attempts } from "./current.mjs";
import { requireUnicode, selector, toJson } from "./encoding.mjs";
import * as outbox from "./outbox.mjs";
import { baggageOnly, traceContext, untraced } from "./trace-context.mjs";

/** @import { SendOptions } from "../worker.mjs" */

/** @type {typeof import("../worker.mjs").emit} */
export function emit(db, aggregate, key, type, payload, options) {
  const event = [...selector(aggregate, key, type), toJson(payload), traceContext()];
  return send(db, outbox.emit(schemaOf(options), event), () => {});
}

/** @type {typeof import("../worker.mjs").schedule} */
export function schedule(db, aggregate, key, type, payload, when, options) {
  // Without OpenTelemetry's SDK, only the handler's event has the baggage.
  const context = options?.newTrace ? baggageOnly(traceContext() ?? attempts.getStore()?.traceContext) : traceContext();
  const event = [...selector(aggregate, key, type), toJson(payload), context];
  return send(db, outbox.schedule(schemaOf(options), event, when), () => {});
}

/** @type {typeof import("../worker.mjs").cancel} */
export function cancel(db, aggregate, key, type, options) {
  return send(db, outbox.cancel(schemaOf(options), selector(aggregate, key, type)), (result) => result === "true");
}

/** @type {typeof import("../worker.mjs").shareTraceContext} */
export async function shareTraceContext(db) {
  const lines = traceContext();
  const sql = "SELECT set_config('pillion.taken_context', $1::text, true) AS result";
  if (lines) await untraced(() => adapterFor(db).query(db, sql, [lines]));
}

/**
 * @template T
 * @param {unknown} db
 * @param {outbox.Sending} sending
 * @param {(result: string) => T} read
 * @returns {Promise<T>}
 */
function send(db, sending, read) {
  sending.values.forEach(requireUnicode);
  const adapter = adapterFor(db);
  const attempt = attempts.getStore();

  const run = async () => {
    const isOwn = attempt !== undefined && db === attempt.db;
    if (attempt?.isHandling && !isOwn) await untraced(() => adapter.query(db, attempt.sendingCheckSql, []));
    const [row] = await (isOwn ? adapter.query(db, sending.sql("true"), sending.values) : adapter.send(db, sending));
    if (!row) throw noTransaction();
    return read(row.result);
  };
  const result = adapter.keepOpen?.(db, run) ?? run();
  return attempt?.guard.isOpen ? attempt.sendings.add(result) : result;
}

function noTransaction() {
  return new Error(
    "emit, schedule and cancel need a transaction, but got a pool, a client without one, or a transaction that has ended. " +
      "Pass a handler's db, your ORM's transaction, or a client of pg after BEGIN, and await the call",
  );
}

/**
 * Returns the given schema, or else the running handler's, or else the default one.
 * @param {SendOptions} [options]
 */
function schemaOf(options) {
  return options?.schema ?? attempts.getStore()?.schema ?? outbox.defaultSchema();
}
