// Converts the rows of a take to events.

/** @import { Event } from "../worker.mjs" */

/**
 * @typedef {Omit<Event, "headers"> & { headers: string | null, sent_at: number, is_redelivery: boolean, attempt: string }} Row
 *   A row of the SQL function `_start`.
 */

/** A smaller integer always fits a number. */
const LONG_INTEGER = /\d{16}/;

/**
 * @param {Row} row
 * @param {AbortSignal} signal
 * @returns {Event}
 */
export function toEvent(row, signal) {
  const event = {
    seq: row.seq,
    id: row.id,
    type: row.type,
    topic: row.topic,
    key: row.key,
    data: row.encoding === "utf8" ? parsePayload(row.payload) : undefined,
    payload: row.payload,
    sentAt: new Date(row.sent_at * 1000),
    attempts: row.attempts,
    error: row.error,
    isRedelivery: row.is_redelivery,
    headers: row.headers ? JSON.parse(row.headers) : [],
    encoding: row.encoding,
    tracingspancontext: row.tracingspancontext,
    partition: row.partition,
    record_offset: row.record_offset,
  };
  // It is not enumerable, so that an event can be serialized and cloned.
  return Object.defineProperty(event, "signal", { value: signal });
}

/**
 * An integer that a number would round becomes a bigint.
 * @param {string | null} payload
 */
export function parsePayload(payload) {
  if (payload === null) return null;
  try {
    return LONG_INTEGER.test(payload) ? JSON.parse(payload, keepInteger) : JSON.parse(payload);
  } catch {
    // A Kafka producer can send any text, which the handler still gets as `payload`.
    return undefined;
  }
}

/**
 * @param {string} _name
 * @param {unknown} value
 * @param {{ source?: string }} [context]
 */
function keepInteger(_name, value, context) {
  if (typeof value !== "number" || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
  const digits = /^(-?\d+)(?:\.0+)?$/.exec(context?.source ?? "")?.[1];
  return digits ? BigInt(digits) : value;
}
