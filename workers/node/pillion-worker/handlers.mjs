// The service's handlers, and the payload types that they declare.

/** @import { Event, StandardSchema } from "../worker.mjs" */

/**
 * @typedef {object} Route One handler, and the form in which it gets its events.
 * @property {(db: any, events: Event[]) => unknown} call
 * @property {number} size
 * @property {boolean} isBatch
 */

/** @type {typeof import("../worker.mjs").batch} */
export const batch = (handler, { size = 100, schema } = {}) => {
  if (!(Number.isInteger(size) && size > 0 && size <= 10_000)) {
    throw new RangeError("the size of a batch must be between 1 and 10000");
  }
  if (schema !== undefined) requireSchema(schema);
  /** @type {typeof handler} */
  const call = async (db, events) => handler(db, schema ? await Promise.all(events.map((event) => validated(schema, event))) : events);
  return Object.assign(call, { handler: call, size });
};

/** @type {typeof import("../worker.mjs").typed} */
export const typed = (schema, handler) => {
  requireSchema(schema);
  return async (db, event) => handler(db, await validated(schema, event));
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
  return new Map(entries.map(([type, entry]) => [type, routeOf(entry)]));
}

/**
 * @param {any} entry
 * @returns {Route}
 */
function routeOf(entry) {
  if (entry.size) return { call: entry.handler, size: entry.size, isBatch: true };
  return { call: (db, [event]) => entry(db, event), size: 1, isBatch: false };
}

export class InvalidPayload extends Error {
  name = "InvalidPayload";
}

/**
 * Returns a copy of the event with the schema's output as its data.
 * @template Output
 * @param {StandardSchema<Output>} schema
 * @param {Event} event
 * @returns {Promise<Event<Output>>}
 */
async function validated(schema, event) {
  const result = await schema["~standard"].validate(event.data);
  // A spread would lose the signal.
  if (!result.issues) return Object.defineProperty({ ...event, data: result.value }, "signal", { value: event.signal });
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
