// Wakes the slots that have found no event. One is woken at a time, so that the slots do not multiply the polls.

export class IdleSlots {
  wakeCount = 0;
  /** @type {(() => void)[]} */
  #waiting = [];

  /**
   * A slot that was polling when events arrived may have missed them. It does not wait, unless another one has been woken.
   * @param {number} wakeCount Its value before that poll.
   */
  async enter(wakeCount) {
    if (wakeCount !== this.wakeCount && this.#waiting.length === 0) return;
    await new Promise((resolve) => this.#waiting.push(() => resolve(undefined)));
  }

  wake() {
    this.wakeCount++;
    this.wakeAnother();
  }

  wakeAnother() {
    this.#waiting.pop()?.();
  }

  wakeAll() {
    for (const wake of this.#waiting.splice(0)) wake();
  }
}
