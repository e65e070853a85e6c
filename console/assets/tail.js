// The state of a live tail: its rows, the offsets that it has reached, and the records that it has skipped.

import { count, several } from "./format.js";

const ROWS_MAX = 1_000;

/** The most records that one poll asks for. */
export const TAIL_LIMIT = 200;

/** Follows a topic from the first page of its newest records. */
export class Tail {
  #skippedAtLeast = 0;
  #skippedAtMost = 0;
  #hasDroppedRows = false;

  /** @param {{ records: object[], tail: string }} page */
  constructor(page) {
    /** @type {object[]} The rows, with the latest arrival first. */
    this.records = page.records;
    /** @type {string} The `since` of the next poll. */
    this.since = page.tail;
  }

  /**
   * Adds the response of a poll.
   *
   * @param {{ records: object[], tail: string, skipped: { atLeast: number, atMost: number }, tooLarge: object[] }} response
   * @param {(record: object) => boolean} isInUse Returns whether a row must stay although it is among the oldest.
   * @returns {void}
   */
  add({ records, tail, skipped, tooLarge }, isInUse) {
    const all = [...records, ...this.records];
    this.records = all.filter((record, index) => index < ROWS_MAX || isInUse(record));
    this.since = tail;
    this.#hasDroppedRows ||= this.records.length < all.length;
    this.#skippedAtLeast += skipped.atLeast;
    this.#skippedAtMost += tooLarge.reduce((sum, range) => sum + range.lastOffset - range.offset + 1, skipped.atMost);
  }

  /** @returns {string} The sentences that name the records which the rows lack, or an empty string. */
  omissions() {
    const most = several(this.#skippedAtMost, "record");
    const skipped = this.#skippedAtLeast === this.#skippedAtMost ? most : `between ${count(this.#skippedAtLeast)} and ${most}`;
    return [
      this.#skippedAtMost > 0 && `This is a sample: the tail has skipped ${skipped}.`,
      this.#hasDroppedRows && `Only the latest ${count(ROWS_MAX)} rows are kept.`,
    ].filter(Boolean).join(" ");
  }
}
