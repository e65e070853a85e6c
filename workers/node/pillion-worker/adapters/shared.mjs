// The interface of an adapter, and the parts that several of them use.

/** @import { Sending, Values } from "../outbox.mjs" */
/** @typedef {{ result: string }[]} Rows */

/**
 * @typedef {object} Adapter
 * @property {(db: any) => boolean} accepts
 * @property {(db: any, sql: string, values: Values) => Promise<Rows>} query
 * @property {(db: any, sending: Sending) => Promise<Rows>} send It has no effect and no row outside a transaction. The caller
 *   may roll back at any moment, as when another branch of `Promise.all` fails.
 * @property {<T>(db: any, work: () => Promise<T>) => Promise<T> | undefined} [keepOpen] Starts the work, and makes the
 *   transaction wait for it. It returns nothing if it cannot do that.
 */

export const TRANSACTION_ID = "SELECT pg_current_xact_id()::text AS result";

/**
 * Lets the server decide whether `db` has a transaction. An id outlasts its statement only inside one.
 * @param {Adapter} adapter
 * @param {unknown} db
 * @param {Sending} sending
 */
export async function sendIfInTransaction(adapter, db, { sql, values }) {
  const [{ result: id }] = await adapter.query(db, TRANSACTION_ID, []);
  return adapter.query(db, sql(`pg_current_xact_id_if_assigned()::text = $${values.length + 1}::text`), [...values, id]);
}

/**
 * Converts a statement to the arguments of a template tag. A null value becomes part of the text, because it has no type.
 * @param {string} sql
 * @param {Values} values
 * @returns {[TemplateStringsArray, ...string[]]}
 */
export function asTemplate(sql, values) {
  const parts = sql.replace(/\$(\d+)/g, (text, number) => (values[number - 1] === null ? "NULL" : text)).split(/\$(\d+)/);
  const strings = parts.filter((_, index) => index % 2 === 0);
  const used = parts.filter((_, index) => index % 2 === 1).map((number) => String(values[Number(number) - 1]));
  return [Object.assign(strings, { raw: strings }), ...used];
}
