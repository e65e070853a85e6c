// The service's handlers, and the payload types that they declare.

/** @import { Event, StandardSchema } from "../worker.mjs" */

/**
 * @typedef {object} Route One handler, and the form in which it gets its events.
 * @property {(db: any, argument: any) => unknown} handler
 * @property {number} size
 * @property {boolean} isBatch
 * @property {StandardSchema} [schema]
 */

/** @type {typeof import("../worker.mjs").batch} */
export const batch = (/** @type {any} */ handler, /** @type {any} */ { size = 100, schema } = {}) => {
  if (!(Number.isInteger(size) && size > 0 && size <= 10_000)) {
    throw new RangeError("the size of a batch must be between 1 and 10000");
  }
  if (schema !== undefined) requireSchema(schema);
  return { handler, size, schema };
};

/** @type {typeof import("../worker.mjs").typed} */
export const typed = (schema, handler) => {
  requireSchema(schema);
  return async (db, event) => handler(db, withData(event, await validated(schema, event.data)));
};

/**
 * @param {object} handlers
 * @returns {Map<string, Route>}
 */
export function routesOf(handlers) {
  const entries = Object.entries(handlers);
  if (entries.length === 0 || !entries.every(([, entry]) => typeof entry === "function" || entry?.size)) {
    throw new TypeError("expected a plain object of handlers, such as { OrderPlaced: handler }");
  }
  const route = (/** @type {any} */ entry) =>
    typeof entry === "function" ? { handler: entry, size: 1, isBatch: false } : { ...entry, isBatch: true };
  return new Map(entries.map(([type, entry]) => [type, route(entry)]));
}

/**
 * @param {Route} route
 * @param {unknown} db
 * @param {Event[]} events
 */
export async function callHandler({ handler, isBatch, schema }, db, events) {
  if (schema) {
    for (const event of events) event.data = await validated(schema, event.data);
  }
  return handler(db, isBatch ? events : events[0]);
}

export class InvalidPayload extends Error {
  name = "InvalidPayload";
}

/**
 * @template Output
 * @param {StandardSchema<Output>} schema
 * @param {unknown} data
 * @returns {Promise<Output>}
 */
async function validated(schema, data) {
  const result = await schema["~standard"].validate(data);
  if (!result.issues) return result.value;
  const [{ path = [], message }] = result.issues;
  const field = Array.from(path, (part) => String(typeof part === "object" ? part.key : part)).join(".");
  throw new InvalidPayload(`${field && `the field ${field} of `}the payload is invalid: ${message}`);
}

/** @param {any} schema */
function requireSchema(schema) {
  if (typeof schema?.["~standard"]?.validate !== "function") {
    throw new TypeError("expected a Standard Schema, such as one of Zod, Valibot or ArkType");
  }
}

/**
 * Copies an event, whose `signal` a spread would lose.
 * @template Data
 * @param {Event} event
 * @param {Data} data
 * @returns {Event<Data>}
 */
function withData(event, data) {
  return Object.defineProperty({ ...event, data }, "signal", { value: event.signal });
}
