// Tells the user when the view does not show the current state: pillion is unreachable or slow, or an update has failed.

import { sentence, withCode } from "./command.js";
import { h, leaderLink, setChildren, setText } from "./dom.js";
import { clock } from "./format.js";
import { Refusal, Unreachable } from "./server.js";

const main = document.getElementById("view");
const banner = document.getElementById("lost");

/**
 * @typedef {object} Freshness
 * @property {boolean} isReachable Whether pillion responded to the last probe.
 * @property {boolean} isSlow Whether the update in progress is overdue.
 * @property {number | null} shownAtMs The time of the view's last successful update.
 * @property {Error | null} error The reason why the last update failed.
 * @property {string | null} truncated The reason why the last update is incomplete.
 */

/**
 * Returns whether an update that failed with this error is tried again.
 *
 * @param {Error | null} error
 * @returns {boolean}
 */
export const isRetried = (error) => error instanceof Unreachable || (error instanceof Refusal && error.isTemporary);

/**
 * Shows or removes the notices, and dims data that is out of date.
 *
 * @param {Freshness} freshness
 * @returns {void}
 */
export function showFreshness({ isReachable, isSlow, shownAtMs, error, truncated }) {
  const isLost = !isReachable || error instanceof Unreachable;
  const age = shownAtMs == null ? "" : ` The data below is from ${clock(shownAtMs, true)}.`;
  banner.hidden = !isLost && !isSlow;
  setText(banner, isLost ? `pillion is not responding.${age} Retrying…` : `This page is waiting for pillion.${age}`);
  main.classList.toggle("stale", shownAtMs != null && (isLost || isSlow || error != null));
  if (error && !isLost) showRefusal([...reason(error), age, isRetried(error) ? " Retrying…" : ""]);
  else showRefusal(truncated ? [truncated] : []);
}

function reason(error) {
  if (!(error instanceof Refusal)) return [sentence(`This view failed: ${error.message}`)];
  return [...withCode(sentence(error.message)), ...(error.leaderHost ? [" ", leaderLink(error.leaderHost)] : [])];
}

function showRefusal(content) {
  const existing = main.querySelector(":scope > .refusal");
  if (content.length === 0) existing?.remove();
  else if (existing) setChildren(existing, content);
  else main.prepend(h("p", { class: "notice bad refusal", role: "alert" }, content));
}
