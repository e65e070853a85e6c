// A worker's validated options.
import process from "node:process";
import pg from "pg";
import { routesOf } from "./handlers.mjs";
import { defaultSchema, quotedSchema } from "./outbox.mjs";

/** @import { WorkerOptions } from "../worker.mjs" */
/** @typedef {ReturnType<typeof validate>} Options */

/**
 * @param {object} handlers
 * @param {WorkerOptions<unknown>} options
 */
export function validate(handlers, options = {}) {
  const { schema = defaultSchema(), concurrency = 1, timeLimitMs = 60_000, stopTimeoutMs = 8000, givenUp = [] } = options;
  const routes = routesOf(handlers);
  if (!(Number.isInteger(concurrency) && concurrency > 0 && timeLimitMs > 0 && stopTimeoutMs >= 0)) {
    throw new RangeError("concurrency and timeLimitMs must be positive, and stopTimeoutMs must not be negative");
  }
  if (!Array.isArray(givenUp) || givenUp.some((type) => routes.has(type))) {
    throw new TypeError("givenUp must be an array of event types that have no handler");
  }
  return {
    routes,
    pool: options.pool ?? poolOf(options.url ?? process.env.DATABASE_URL),
    /** Whether the service's own code may make settings on the worker's connections. */
    hasHooks: options.pool !== undefined,
    orm: options.orm,
    schema,
    /** The common beginning of the names of the subscription's SQL functions. */
    functions: `${quotedSchema(schema)}.received_events`,
    concurrency,
    timeLimitMs,
    stopTimeoutMs,
    givenUp,
  };
}

/**
 * Checks a URL without quoting it, because it may have a password. The pool only holds the URL, and never connects.
 * @param {string | undefined} url
 */
function poolOf(url) {
  // node-postgres would take any other text for the name of a database, which the server's error quotes.
  if (url && !/^(\/|[\w+]+:\/)/.test(url)) {
    throw new TypeError("expected a database URL such as postgresql://USER:PASSWORD@HOST/DATABASE");
  }
  return new pg.Pool({ connectionString: url });
}
