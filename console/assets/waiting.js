// A list of the events that wait in a service's database, with a search for one key.

import { withCode } from "./command.js";
import { h, link, setChildren } from "./dom.js";
import { fetchJson } from "./server.js";

// Each read connects to the database, so an unchanged list is read less often than the page refreshes.
const READ_AGAIN_MS = 10_000;

export const keyLink = ({ key }) => (key ? link(key, "timeline", key) : "–");

// `order` describes the events of a list that is cut off, as in "the 50 oldest".
export function waitingList({ path, name, table, order, empty }) {
  const search = h("input", { type: "search", placeholder: "Find an exact key", "aria-label": "Find an exact key", maxlength: 256 });
  const note = h("p", { class: "more", role: "status" });
  let last = {};
  let typing;
  search.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(read, 250);
  });

  async function read(counts = last.counts) {
    const own = { counts, atMs: Date.now(), isRunning: true };
    last = own;
    const key = search.value.trim();
    const found = await fetchJson(path, { name, key }).catch((error) => ({ error }));
    own.isRunning = false;
    if (own !== last) return;
    const { events = [], nowMs, hasMore, hasDeniedTopics, error } = found;
    const none = key ? ["No event with this key waits here. ", link(`Open the timeline of ${key}`, "timeline", key)] : empty;
    table.update(events.map((event) => ({ ...event, nowMs })), error ? withCode(`The events cannot be read: ${error.message}`) : none);
    setChildren(note, [
      hasMore ? `Showing the ${events.length} ${order}. Search for a key to find another. ` : "",
      hasDeniedTopics ? "The events of topics that an ACL denies you are not shown." : "",
    ]);
    note.hidden = !note.textContent;
  }

  async function update(counts) {
    if (!last.isRunning && (counts !== last.counts || Date.now() - last.atMs > READ_AGAIN_MS)) await read(counts);
  }
  return { element: h("div", { class: "events" }, h("div", { class: "bar" }, search), table.element, note), update, read };
}
