// Everything that this package uses of other libraries without their documentation. The tests named `internals` fail if a
// release changes one of these. The rest of the package uses only public APIs.

/** The description of the context key of `suppressTracing` in @opentelemetry/core. With it, the API alone is enough. */
export const SUPPRESS_TRACING = "OpenTelemetry SDK Context Key SUPPRESS_TRACING";

/**
 * Returns the options with which a pool of node-postgres was created. The pool hides the password from a spread.
 * @param {any} pool
 * @returns {any}
 */
export function poolOptions(pool) {
  return { ...pool.options, password: pool.options.password };
}

/**
 * Returns the process id that the server, or a proxy before it, has announced to a client of node-postgres.
 * @param {any} client
 * @returns {number}
 */
export function announcedProcessId(client) {
  return client.processID;
}

/**
 * Whether a client of node-postgres is known to have no running statement, so that its transaction status is current.
 * @param {any} client
 */
export function isIdle(client) {
  return client.readyForQuery === true && !client.pipeline;
}

/**
 * Drizzle's transaction object still runs statements after its end, and has no hook. This wraps the callback of each
 * transaction that objects of one of its classes begin.
 * @param {any} prototype That of the session's class, or of the transaction's for nested ones.
 * @param {(callback: (tx: any) => any) => (tx: any) => any} wrap
 */
export function wrapDrizzleCallbacks(prototype, wrap) {
  const { transaction } = prototype;
  prototype.transaction = function (/** @type {any} */ callback, /** @type {unknown[]} */ ...options) {
    return transaction.call(this, wrap(callback), ...options);
  };
}

/**
 * Returns those two prototypes for the build of Drizzle from which a transaction comes.
 * @param {any} tx
 * @returns {object[]}
 */
export function drizzlePrototypes(tx) {
  return [Object.getPrototypeOf(tx.session), Object.getPrototypeOf(tx)];
}

/**
 * Returns the id and the engine of a transaction of Prisma 7, or nothing for a client outside a transaction.
 * @param {any} db
 * @returns {{ id: string, engine: object } | undefined}
 */
export function prismaTransaction(db) {
  const id = db[Symbol.for("prisma.client.transaction.scope_context")]?.txId;
  return id === undefined ? undefined : { id, engine: db._engine };
}

/**
 * Makes each commit of an engine of Prisma 7 wait for a promise. If that rejects, Prisma rolls back.
 * @param {any} engine
 * @param {(transactionId: string) => Promise<void> | undefined} wait
 */
export function delayPrismaCommits(engine, wait) {
  const { transaction } = engine;
  engine.transaction = async (/** @type {string} */ action, /** @type {unknown} */ headers, /** @type {any} */ info) => {
    if (action === "commit") await wait(info.id);
    return transaction.call(engine, action, headers, info);
  };
}

/**
 * A stream of pg-query-stream keeps its statement in a cursor.
 * @param {any} query
 */
export function withinStream(query) {
  return query?.cursor?.submit ? query.cursor : query;
}
