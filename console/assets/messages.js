// A topic's Records tab: the pages of a search, or a live tail.

import { operand } from "./command.js";
import { Table, h, href, setText, tag } from "./dom.js";
import { clock, several, time } from "./format.js";
import { pagedList } from "./paging.js";
import { short } from "./payload.js";
import { recordDetails, recordLink } from "./record.js";
import { searchForm } from "./searchform.js";
import { fetchJson, refresh } from "./server.js";
import { TAIL_LIMIT, Tail } from "./tail.js";
import { topicPage } from "./topic.js";
import { traceLink } from "./traces.js";

const TAIL_INTERVAL_MS = 1_000;
// The live tail updates the topic's heading less often than its rows.
const DESCRIBE_INTERVAL_MS = 5_000;
const TAIL_STATES = {
  live: "Live: new records appear at the top.",
  paused: "Paused. The tail continues from here when you resume it.",
  stopped: "The live tail is off, and these are its last rows. Search shows the current records.",
};

const identity = (record) => `${record.partition}-${record.offset}-${record.timestampMs}`;

export function messages(name, query, settings) {
  const form = searchForm(query);
  const table = recordTable(name, settings);
  const status = h("span", { role: "status" });
  const pause = h("button", { type: "button", hidden: true, onclick: togglePause });
  const list = pagedList({ read: readPage, parameters: () => wanted, items: "records", show: showPage, clear: clearRows });
  const pager = h("div", {}, list.pager);
  const { element, describe } = topicPage(name, "messages", settings, form.element, h("div", { class: "more record-status" }, pause, status), table.element, pager);
  const view = { title: name, element, update, every: null };
  // The form's values as of the last search. Text that is still being typed must not change a running tail.
  let wanted = form.values();
  // A key of TAIL_STATES, or null while the pages of a search are shown.
  let tailState = null;
  // It is null until the tail's first page has arrived.
  let tail = null;
  let polling = null;
  let describedAtMs = -Infinity;

  async function update() {
    try {
      if (tail == null) await list.update();
      else if (tailState === "live") await poll();
    } catch (error) {
      // The offsets of a deleted topic mean nothing in one that is created with its name.
      if (tail != null && error.status === 404) {
        tail = null;
        clearRows();
      }
      if (error.name !== "AbortError") setText(status, tail ? `The live tail is interrupted. ${tail.omissions()}` : "");
      throw error;
    }
  }

  async function readTopic(signal) {
    form.offer((await describe(signal)).partitionCount);
    describedAtMs = performance.now();
  }

  async function readPage(request, signal) {
    setText(status, "Searching…");
    await readTopic(signal);
    return fetchJson("api/messages", { topic: name, ...request }, signal);
  }

  function showPage(records, page, empty) {
    table.highlightsNewRows = false;
    table.update(records, page.tooLarge.length > 0 ? "No other record can be shown." : empty ?? emptiness(name, wanted, page));
    // After a turn of the page, the reader continues at its first row.
    if (table.element.getBoundingClientRect().top < 0) form.element.scrollIntoView();
    if (tailState == null) return setText(status, pageStatus(page, wanted));
    tail = new Tail(page);
    showTailStatus(page);
  }

  function clearRows() {
    table.update([]);
    table.empty.hidden = true;
  }

  async function poll() {
    polling?.abort();
    polling = new AbortController();
    const { signal } = polling;
    if (performance.now() - describedAtMs > DESCRIBE_INTERVAL_MS) await readTopic(signal);
    const response = await fetchJson("api/messages", { topic: name, ...wanted, limit: TAIL_LIMIT, since: tail.since }, signal);
    signal.throwIfAborted();
    const inUse = new Map([...table.rows].filter(([, row]) => row.details || row.element.contains(document.activeElement)));
    tail.add(response, (record) => inUse.has(identity(record)));
    table.highlightsNewRows = true;
    keepingInView([...inUse.values()], () => table.update(tail.records));
    showTailStatus(response);
  }

  function showTailStatus(response = {}) {
    setText(status, [TAIL_STATES[tailState], tail?.omissions(), ...unsearched(response)].filter(Boolean).join(" "));
  }

  function setTailState(state) {
    polling?.abort();
    tailState = state;
    view.every = state === "live" ? TAIL_INTERVAL_MS : null;
    pager.hidden = state != null;
    pause.hidden = state !== "live" && state !== "paused";
    setText(pause, state === "paused" ? "Resume" : "Pause");
  }

  function togglePause() {
    setTailState(tailState === "paused" ? "live" : "paused");
    showTailStatus();
    if (tailState === "live") refresh();
  }

  function search(event) {
    event.preventDefault();
    history.replaceState(null, "", href("topic", name, "messages") + form.query());
    if (event.target === form.live && !form.live.checked && tail != null) {
      setTailState("stopped");
      return showTailStatus();
    }
    wanted = form.values();
    tail = null;
    setTailState(form.live.checked ? "live" : null);
    list.restart();
    refresh();
  }

  setTailState(form.live.checked ? "live" : null);
  form.element.addEventListener("submit", search);
  form.element.addEventListener("change", search);
  return view;
}

const recordTable = (name, settings) => new Table([
  { title: "Timestamp", class: "nowrap optional", text: (record) => time(record.timestampMs) },
  { title: "Partition", class: "number optional", text: (record) => String(record.partition) },
  { title: "Offset", class: "number", node: (record) => [recordLink(String(record.offset), name, record), h("small", { class: "phone" }, clock(record.timestampMs, true))] },
  { title: "Event type", class: "nowrap", node: (record) => (record.change || record.eventType ? tag(record.change?.operation ?? record.eventType, "event") : h("span", { class: "soft" }, "–")) },
  { title: "Key", class: "clip narrow", node: (record) => short(record.plainKey == null ? record.key : { text: record.plainKey }) },
  { title: "Value", class: "clip", node: (record) => short(record.change ? { text: record.change.summary + (record.change.omitted ? ", …" : "") } : record.value) },
  { title: "Trace", class: "nowrap optional", node: (record) => traceLink(record.traceId, settings, 8) },
], { key: identity, label: "Records", empty: "", details: (record) => recordDetails(name, record, settings) });

// Runs a change of the table, and scrolls so that the first of these rows that is on the screen stays in its place.
function keepingInView(rows, change) {
  const isOnScreen = (row) => (row.details ?? row.element).getBoundingClientRect().bottom > 0 && row.element.getBoundingClientRect().top < innerHeight;
  const anchor = rows.find(isOnScreen)?.element;
  const top = anchor?.getBoundingClientRect().top;
  change();
  if (anchor) scrollBy(0, anchor.getBoundingClientRect().top - top);
}

function pageStatus(page, wanted) {
  const notes = unsearched(page);
  const shown = page.records.length > 0 ? `Showing ${several(page.records.length, "record")}, ${wanted.from ? "oldest" : "newest"} first.` : "";
  if (page.resume == null) {
    const isComplete = shown !== "" && notes.length === 0 && page.tooLarge.length === 0;
    return [shown, isComplete && "There are no more.", ...notes].filter(Boolean).join(" ");
  }
  const reached = page.reachedMs > 0 ? ` at ${time(page.reachedMs)}` : "";
  const hasEndedEarly = page.records.length < Number(wanted.limit);
  return [shown, hasEndedEarly && `The search has stopped${reached}, and continues on the next page.`, ...notes].filter(Boolean).join(" ");
}

// Returns a sentence for each kind of record that the search could not look at.
function unsearched({ openTransaction: open, undecodedKeys }) {
  return [
    open && `An open transaction hides the records from offset ${open.offset} of partition ${open.partition} on.`,
    undecodedKeys && `Avro keys were not compared: ${undecodedKeys}.`,
  ].filter(Boolean);
}

function emptiness(name, wanted, page) {
  if (wanted.key || wanted.value || wanted.header) return unsearched(page).length > 0 ? "No match in the records that could be searched." : "No record matches.";
  if (wanted.from === "time" || wanted.from === "offset") return "There are no committed records from this position on.";
  if (wanted.partition) return "This partition has no committed records.";
  return ["The topic has no committed records. Produce one with ", h("code", {}, `echo hello | pillion produce ${operand(name)}`)];
}
