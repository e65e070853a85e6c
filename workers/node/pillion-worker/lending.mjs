// The clients and the pool that a handler gets. They pass each statement through the guard of one attempt.
import process from "node:process";
import pg from "pg";
import { attempts } from "./current.mjs";
import { lateStatement } from "./guard.mjs";
import { withinStream } from "./internals.mjs";
import { callbackOf } from "./queue.mjs";

/** @import { Connection } from "./connection.mjs" */
/** @import { Guard } from "./guard.mjs" */

/** One attempt's use of a connection. */
export class Lease {
  #connection;
  #guard;
  /** @type {pg.PoolClient[]} An ORM prepares each client that it has not seen before, so released ones are reused. */
  #released = [];

  /**
   * @param {Connection} connection
   * @param {Guard} guard
   */
  constructor(connection, guard) {
    this.#connection = connection;
    this.#guard = guard;
    this.client = this.#createClient();
  }

  /**
   * Returns a client with inner transactions of its own, as a pool does.
   * @param {pg.Pool} [pool] It announces each new client, because an ORM may keep records of them.
   */
  checkOut(pool) {
    const released = this.#released.pop();
    if (released) return released;
    const client = this.#createClient();
    // An ORM listens for errors during each transaction, and the listeners must not collect on the connection.
    client.on = client.once = client.off = client.removeListener = () => client;
    client.release = (isBroken) => {
      if (!isBroken && !this.#released.includes(client)) this.#released.push(client);
    };
    pool?.emit("connect", client);
    return client;
  }

  /** @returns {pg.PoolClient} */
  #createClient() {
    const client = Object.create(this.#connection.client);
    client.query = (/** @type {any[]} */ ...parameters) => this.#query(client, parameters);
    client.connect = async () => this.checkOut();
    // An ORM destroys the socket of a client that it takes for broken, but a later attempt may be using that.
    client.connection = undefined;
    client.end = client.release = async () => {};
    return client;
  }

  /**
   * @param {object} owner
   * @param {any[]} parameters The arguments of node-postgres's `query`.
   */
  #query(owner, parameters) {
    const { queue } = this.#connection;
    const [config] = parameters;
    const sql = typeof config === "string" ? config : (withinStream(config)?.text ?? "");
    let text;
    try {
      text = this.#guard.translate(sql, owner, queue.isBusy);
    } catch (error) {
      return refuse(error, parameters);
    }
    return text === sql ? queue.query(...parameters) : queue.query(withText(config, text), ...parameters.slice(1));
  }
}

/** The pool for a slot's ORM. It opens no connection, and passes each statement to the attempt whose handler has caused it. */
export class HandlerPool extends pg.Pool {
  /**
   * @param {(error: Error | undefined, client: any, release: any) => void} [callback]
   * @returns {any}
   */
  connect(callback) {
    const client = this.#lease()?.checkOut(this);
    if (!client) return refuse(lateStatement(), [callback]);
    return callback ? process.nextTick(callback, undefined, client, client.release) : Promise.resolve(client);
  }

  /**
   * @param {any[]} parameters
   * @returns {any}
   */
  query(...parameters) {
    const client = this.#lease()?.client;
    return client ? Reflect.apply(client.query, client, parameters) : refuse(lateStatement(), parameters);
  }

  #lease() {
    const attempt = attempts.getStore();
    return attempt?.pool === this ? attempt.lease : undefined;
  }
}

/**
 * @param {any} config
 * @param {string} text
 */
function withText(config, text) {
  if (typeof config === "string") return text;
  // A prepared statement's name belongs to its original text. The values of a tagged template may have a getter.
  if (!config.submit) return { ...config, text, values: config.values, name: undefined };
  withinStream(config).text = text;
  return config;
}

/**
 * Returns an error in the way that the caller of node-postgres expects.
 * @param {unknown} error
 * @param {any[]} parameters
 */
function refuse(error, parameters) {
  const callback = callbackOf(parameters);
  if (callback) return process.nextTick(callback, error);
  if (parameters[0]?.submit) throw error;
  const refusal = Promise.reject(error);
  // A statement that nobody awaits must not end the process.
  refusal.catch(() => {});
  return refusal;
}
