// The statements that send, schedule and cancel events. Pillion's own schemas have SQL functions for that, and any other
// schema has only the tables.
import process from "node:process";

/** @typedef {(string | null)[]} Values */

/**
 * @typedef {object} Sending
 * @property {(condition: string) => string} sql If the condition holds, the statement returns one row with the text `result`.
 *   Otherwise, it has no effect.
 * @property {Values} values
 */

const COLUMNS = "id, aggregatetype, aggregateid, type, payload";
const EVENT = "$1::text, $2::text, $3::text, $4::text::jsonb";
const CONTEXT = "coalesce($5::text, nullif(current_setting('pillion.taken_context', true), ''))";
const DUE = "coalesce($6::text::timestamptz, now() + $7::text::interval)";

/**
 * @param {string} schema
 * @param {Values} event The aggregate, the key, the type, the payload and the trace context.
 * @returns {Sending}
 */
export function emit(schema, event) {
  const name = quotedSchema(schema);
  const sql = (/** @type {string} */ condition) =>
    hasFunctions(schema)
      ? `SELECT ${name}.emit(${EVENT}, $5::text)::text AS result WHERE ${condition}`
      : `INSERT INTO ${name}.outbox (${COLUMNS}, tracingspancontext)
         SELECT gen_random_uuid(), ${EVENT}, ${CONTEXT} WHERE ${condition} RETURNING ''::text AS result`;
  return { sql, values: event };
}

/**
 * @param {string} schema
 * @param {Values} event As for `emit`.
 * @param {unknown} when
 * @returns {Sending}
 */
export function schedule(schema, event, when) {
  if (typeof when !== "string" && !(when instanceof Date)) throw new TypeError('expected a Date, or a delay such as "15 minutes"');
  const timeAndDelay = typeof when === "string" ? [null, when] : [when.toISOString(), null];
  const name = quotedSchema(schema);
  const sql = (/** @type {string} */ condition) =>
    hasFunctions(schema)
      ? `SELECT ${name}.schedule(${EVENT}, ${DUE}, $5::text)::text AS result WHERE ${condition}`
      : `INSERT INTO ${name}.scheduled_events (${COLUMNS}, tracingspancontext, deliver_at)
         SELECT gen_random_uuid(), ${EVENT}, ${CONTEXT}, ${DUE} WHERE ${condition} RETURNING ''::text AS result`;
  return { sql, values: [...event, ...timeAndDelay] };
}

/**
 * Its result is `true` if it has deleted an event.
 * @param {string} schema
 * @param {Values} selector The aggregate, the key and the type.
 * @returns {Sending}
 */
export function cancel(schema, selector) {
  const name = quotedSchema(schema);
  const sql = (/** @type {string} */ condition) =>
    hasFunctions(schema)
      ? `SELECT ${name}.cancel($1::text, $2::text, $3::text)::text AS result WHERE ${condition}`
      : `WITH allowed AS MATERIALIZED (SELECT WHERE ${condition}), deleted AS (
           DELETE FROM ${name}.scheduled_events USING allowed
           WHERE aggregatetype = $1::text AND aggregateid = $2::text AND type = $3::text RETURNING 1)
         SELECT EXISTS (TABLE deleted)::text AS result FROM allowed`;
  return { sql, values: selector };
}

export function defaultSchema() {
  return process.env.EVENTS_SCHEMA || "pillion";
}

/** @param {string} schema */
export function quotedSchema(schema) {
  if (!/^[\p{L}\p{N}_-]+$/u.test(schema)) throw new TypeError("the name of a schema can have only letters, digits, _ and -");
  return `"${schema}"`;
}

/** @param {string} schema */
function hasFunctions(schema) {
  return /^pillion(_[a-z0-9_]*)?$/.test(schema);
}
