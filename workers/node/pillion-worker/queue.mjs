// Runs one statement at a time on a client of node-postgres, whose own queue is deprecated.
import { AsyncResource } from "node:async_hooks";

/** @import pg from "pg" */

export class StatementQueue {
  /** Whether a statement is running. */
  isBusy = false;
  #client;
  #isLost = false;
  /** @type {(() => void)[]} */
  #waiting = [];

  /** @param {pg.Client} client */
  constructor(client) {
    this.#client = client;
    client.on("drain", () => this.#advance());
    for (const name of /** @type {const} */ (["error", "end"])) {
      // The client now rejects each statement by itself, and never drains.
      client.addListener(name, () => {
        this.#isLost = true;
        this.#advance();
      });
    }
  }

  /**
   * Takes the arguments of the client's `query`, and returns the same kind of result.
   * @param {any[]} parameters
   * @returns {any}
   */
  query(...parameters) {
    if (!this.isBusy) return this.#submit(parameters);
    const { promise, resolve } = Promise.withResolvers();
    this.#waiting.push(AsyncResource.bind(() => resolve(Promise.try(() => this.#submit(parameters)))));
    if (parameters[0]?.submit) return parameters[0];
    return callbackOf(parameters) ? undefined : promise;
  }

  /** Resolves once the earlier statements have ended. */
  async idle() {
    if (this.isBusy) await new Promise((resolve) => this.#waiting.push(() => resolve(undefined)));
  }

  /** @param {any[]} parameters */
  #submit(parameters) {
    this.isBusy = !this.#isLost;
    try {
      return Reflect.apply(this.#client.query, this.#client, parameters);
    } catch (error) {
      this.isBusy = false;
      throw error;
    }
  }

  #advance() {
    this.isBusy = false;
    while (!this.isBusy && this.#waiting.length > 0) this.#waiting.shift()?.();
  }
}

/**
 * @param {any[]} parameters The arguments of the client's `query`.
 * @returns {((error: unknown) => void) | undefined}
 */
export function callbackOf(parameters) {
  return [parameters.at(-1), parameters[0]?.callback].find((candidate) => typeof candidate === "function");
}
