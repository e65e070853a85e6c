// Lets a transaction wait for the events that its code has begun to send, so that a missing `await` loses none.

export class UnfinishedSendings {
  /** @type {Set<Promise<unknown>>} */
  #promises = new Set();
  #onEmpty;

  /** @param {() => void} [onEmpty] It is called whenever the last one has ended. */
  constructor(onEmpty) {
    this.#onEmpty = onEmpty;
  }

  /**
   * Returns the promise for the caller. Node.js still reports its rejection if nobody handles that.
   * @template T
   * @param {Promise<T>} sending
   * @returns {Promise<T>}
   */
  add(sending) {
    const result = sending.finally(() => {
      this.#promises.delete(result);
      if (this.#promises.size === 0) this.#onEmpty?.();
    });
    this.#promises.add(result);
    return result;
  }

  /** Waits for all of them, and rejects if one fails. */
  async finish() {
    if (this.#promises.size === 0) return;
    for (const result of await Promise.allSettled(this.#promises)) {
      if (result.status === "rejected") throw result.reason;
    }
  }
}
