// Bounded waits.
import { clearTimeout, setTimeout } from "node:timers";

const TIMER_MS_MAX = 2 ** 31 - 1;

/**
 * Waits until the promise has settled, or the time has passed.
 * @param {number} milliseconds
 * @param {Promise<unknown>} promise
 * @returns {Promise<void>}
 */
export function within(milliseconds, promise) {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, Math.min(milliseconds, TIMER_MS_MAX));
    const finish = () => resolve(clearTimeout(timer));
    promise.then(finish, finish);
  });
}
