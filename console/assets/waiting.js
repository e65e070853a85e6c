// A list of the events in a service's database, and the texts of such an event.

import { breakable, h, link } from "./dom.js";
import { count } from "./format.js";
import { pagedList } from "./paging.js";

// Each read connects to the database, so an unchanged list is read less often than the page refreshes.
const READ_AGAIN_MS = 10_000;
const PAGE_EVENTS = 50;
// The server cuts a longer text to this many characters, and adds an ellipsis.
const NAME_CHARACTERS_MAX = 200;
const MESSAGE_CHARACTERS_MAX = 2_000;

const isShortened = (text, limit = NAME_CHARACTERS_MAX) => text != null && [...text].length > limit;

/**
 * Links to an event's timeline. A shortened key would find nothing, so its link uses the event's id or its record.
 * @param {{ key: ?string, id: ?string, topic: ?string, partition?: ?number, offset?: ?number }} event
 * @returns {HTMLElement | string}
 */
export function keyLink({ key, id, topic, partition, offset }) {
  if (!key) return "–";
  if (!isShortened(key)) return link(key, "timeline", key);
  if (id && !isShortened(id)) return link(key, "timeline", id);
  return offset == null ? key : link(key, "topic", topic, "message", partition, offset);
}

/**
 * Shows an event's type.
 * @param {{ type: ?string }} event
 * @returns {HTMLElement}
 */
export const typeName = ({ type }) => breakable(type ?? "–");

/**
 * Says which of an event's texts are shortened.
 * @param {{ key: ?string, id: ?string, type: ?string, error?: ?string, reason?: ?string }} event
 * @returns {string} It is empty if all of them are whole.
 */
export function shorteningNote(event) {
  const names = [["key", event.key], ["ID", event.id], ["type", event.type]].filter(([, text]) => isShortened(text));
  const messages = [["error", event.error], ["reason", event.reason]].filter(([, text]) => isShortened(text, MESSAGE_CHARACTERS_MAX));
  return [
    ...names.map(([name]) => `The ${name} is shortened to ${NAME_CHARACTERS_MAX} characters.`),
    ...messages.map(([name]) => `Only the first ${count(MESSAGE_CHARACTERS_MAX)} characters of the ${name} are stored.`),
  ].join(" ");
}

/**
 * Creates a list that is searched and paged in the database.
 * @param {object} options
 * @param {string} options.path The API's path.
 * @param {string} options.name The subscription's or the connector's name.
 * @param {{ element: HTMLElement, update: (events: object[], empty?: string | Array) => void }} options.view Shows a page.
 * @param {string} options.empty The text for a list without events.
 * @returns {{ element: HTMLElement, update: (counts: unknown) => Promise<void>, invalidate: () => void }}
 *   `update` reads the list at once if `counts` has changed.
 */
export function waitingList({ path, name, view, empty }) {
  const denial = h("p", { class: "more", hidden: true }, "The events of topics that an ACL denies you are not shown.");
  const list = pagedList({
    path,
    parameters: () => ({ name }),
    items: "events",
    search: "Find an exact key, ID or type",
    limit: PAGE_EVENTS,
    maxAgeMs: READ_AGAIN_MS,
    clear: () => view.update([], "The events cannot be read."),
    show,
  });
  const bar = h("div", { class: "bar", hidden: true }, list.search, list.pager);
  let lastCounts;

  function show(events, { nowMs, hasDeniedTopics }, emptyPage) {
    const search = list.search.value.trim();
    const timeline = search ? [" ", link("Open its timeline", "timeline", search)] : [];
    const emptyList = hasDeniedTopics ? "There is none that you may see." : empty;
    view.update(events.map((event) => ({ ...event, nowMs })), emptyPage ? [emptyPage, ...timeline] : emptyList);
    bar.hidden = events.length === 0 && !emptyPage && document.activeElement !== list.search;
    denial.hidden = !hasDeniedTopics;
  }

  function update(counts) {
    if (counts !== lastCounts) list.invalidate();
    lastCounts = counts;
    return list.update();
  }
  return { element: h("div", { class: "events" }, bar, view.element, denial), update, invalidate: list.invalidate };
}
