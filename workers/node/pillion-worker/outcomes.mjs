// The ways in which an attempt can end without a commit.
import { inspect } from "node:util";

export class RetryAfter extends Error {
  name = "RetryAfter";

  /** @param {{ seconds: number, wholeType?: boolean }} options */
  constructor({ seconds, wholeType = false }) {
    if (!Number.isFinite(seconds)) throw new TypeError("expected a number of seconds, as in new RetryAfter({ seconds: 30 })");
    super(`retry after ${seconds} s`);
    this.seconds = seconds;
    this.wholeType = wholeType;
  }
}

export class Discard extends Error {
  name = "Discard";
}

/**
 * @typedef {object} Outcome The last three arguments of the SQL function `_report`.
 * @property {"failed" | "postponed" | "paused" | "discarded"} name
 * @property {string} reason
 * @property {number | null} delaySeconds
 */

/**
 * @param {unknown} error
 * @param {number} eventCount
 * @returns {Outcome}
 */
export function outcomeOf(error, eventCount) {
  if (error instanceof RetryAfter) {
    return { name: error.wholeType ? "paused" : "postponed", reason: "", delaySeconds: error.seconds };
  }
  if (error instanceof Discard && eventCount === 1) {
    return { name: "discarded", reason: error.message.replaceAll("\0", ""), delaySeconds: null };
  }
  return { name: "failed", reason: describe(error), delaySeconds: null };
}

/**
 * An ORM's error often has PostgreSQL's as its cause. PostgreSQL rejects NUL in text.
 * @param {unknown} error
 */
export function describe(error) {
  const cause = error instanceof AggregateError ? error.errors[0] : error instanceof Error && error.cause;
  const description = cause ? `${text(error).slice(0, 1000)}\nCause: ${text(cause)}` : text(error);
  return description.replaceAll("\0", "");
}

/** @param {unknown} value */
function text(value) {
  return value instanceof Error || typeof value === "string" ? String(value) : inspect(value);
}
