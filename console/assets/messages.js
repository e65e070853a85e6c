// Records of a topic: searched, followed, shown whole, and, where it is allowed, produced.

import { operand } from "./command.js";
import { Table, facts, h, heading, link, setText, tag } from "./dom.js";
import { bytes, count, several, time } from "./format.js";
import { show, short } from "./payload.js";
import { fetchJson, refresh } from "./server.js";
import { topicPage } from "./topic.js";
import { traceLink } from "./traces.js";

const [TAIL_INTERVAL, DESCRIBE_INTERVAL] = [1_000, 5_000];

// The rows that "Load more" keeps.
const ROWS_MAX = 1_000;

const identity = (record) => `${record.partition}-${record.offset}-${record.timestampMs}`;

export function messages(name, query, settings) {
  const fields = form(query);
  const status = h("span", { role: "status" });
  const on = h("button", { type: "button", hidden: true }, "Load more");
  const recordLink = (text, record) => link(text, "topic", name, "message", String(record.partition), String(record.offset));
  const table = new Table([
    { title: "Timestamp", class: "nowrap optional", text: (record) => time(record.timestampMs) },
    { title: "Partition", class: "number optional", text: (record) => String(record.partition) },
    { title: "Offset", class: "number", node: (record) => recordLink(String(record.offset), record) },
    { title: "Event type", class: "nowrap", node: (record) => (record.change || record.eventType ? tag(record.change?.operation ?? record.eventType, "event") : h("span", { class: "soft" }, "–")) },
    { title: "Key", class: "clip narrow", text: (record) => record.plainKey ?? short(record.key) },
    { title: "Value", class: "clip", text: (record) => record.change?.summary ?? short(record.value) },
    { title: "Trace", class: "nowrap optional", node: (record) => traceLink(record.traceId, settings, 8) },
  ], {
    key: identity,
    label: "Records",
    empty: "",
    details: (record) => h("div", { class: "columns" },
      h("section", {}, changeFacts(record), show(record.value), record.value?.cut && h("p", { class: "more" }, recordLink(`Show the whole value (${bytes(record.value.bytes)})`, record))),
      h("section", {}, h("h3", {}, "Record"), recordFacts(record, settings), record.headers.length > 0 && [h("h3", {}, "Headers"), headerFacts(record)])),
  });
  const { element, describe } = topicPage(name, "messages", settings, fields.element, table.element, h("div", { class: "more" }, on, status));
  const view = { title: name, element, update, every: null };
  let [asked, next, running, describedAt, partitionCount] = [0, null, null, -Infinity, 0];
  let [records, scanned, pages, wantsMore] = [[], 0, 0, false];

  async function update() {
    // Returning to the browser's tab must not discard the pages that were loaded.
    if (pages > 1 && !wantsMore) return;
    const [mine, resume] = [++asked, wantsMore ? next : null];
    wantsMore = false;
    const wanted = fields.values();
    setText(status, fields.live.checked ? status.textContent : "Searching…");
    view.every = fields.live.checked ? TAIL_INTERVAL : null;
    // A search holds most of the console's memory, so the previous one is cancelled.
    running?.abort();
    const { signal } = running = new AbortController();
    if (!fields.live.checked || performance.now() - describedAt > DESCRIBE_INTERVAL) {
      const topic = await describe(signal);
      if (partitionCount !== topic.partitionCount) fields.offer(partitionCount = topic.partitionCount);
      describedAt = performance.now();
    }
    const found = await fetchJson("api/messages", { topic: name, ...wanted, resume }, signal);
    if (mine !== asked) return;
    if (!resume) [records, scanned, pages] = [[], 0, 0];
    const all = [...records, ...(wanted.from ? found.records : found.records.reverse())];
    records = [...new Map(all.map((record) => [identity(record), record])).values()].slice(-ROWS_MAX);
    [scanned, pages, next] = [scanned + found.scanned, pages + 1, found.resume];
    const isFiltered = wanted.key || wanted.value || wanted.header;
    const open = found.openTransaction;
    const hidden = open && `An open transaction hides the records from offset ${open.offset} of partition ${open.partition} on.`;
    const rest = found.undecodedKeys ? `Avro keys were not compared: ${found.undecodedKeys}.` : next ? "There may be more." : hidden ?? "There are no more.";
    table.update(records, found.tooLarge.length ? "No other record can be shown." : isFiltered ? `No match in ${several(scanned, "record")}. ${rest}` : hidden ?? emptiness(wanted, name));
    table.highlightsNewRows = fields.live.checked;
    const ending = fields.live.checked ? "Live: new records appear at the top." : found.tooLarge.length ? "" : rest;
    setText(status, records.length ? `Showing ${several(records.length, "record")}${isFiltered ? ` of ${count(scanned)} searched` : ""}. ${ending}` : "");
    on.hidden = next == null || fields.live.checked;
  }

  function search() {
    [pages, on.hidden] = [0, true];
    table.highlightsNewRows = false;
    history.replaceState(null, "", `#/topic/${encodeURIComponent(name)}/messages${fields.query()}`);
    refresh();
  }
  fields.element.addEventListener("submit", (event) => { event.preventDefault(); search(); });
  fields.element.addEventListener("change", search);
  on.addEventListener("click", () => { wantsMore = true; refresh(); });
  return view;
}

function emptiness(wanted, name) {
  if (wanted.from === "time" || wanted.from === "offset") return "There are no records from this position on.";
  return ["The topic has no committed records. Produce one with ", h("code", {}, `echo hello | pillion produce ${operand(name)}`)];
}

function form(query) {
  const field = (label, input, kind) => h("label", { class: kind }, label, input);
  const option = (value, text) => h("option", { value }, text);
  const text = (name, placeholder) => h("input", { name, type: "text", value: query.get(name) ?? "", placeholder, autocomplete: "off" });
  const partition = h("select", { name: "partition" }, option("", "All"));
  if (query.get("partition")) partition.append(option(query.get("partition"), query.get("partition")));
  const from = h("select", { name: "from" }, option("", "Newest"), option("earliest", "Oldest"), option("offset", "Offset"), option("time", "Time"));
  const offset = h("input", { name: "offset", type: "number", min: "0", value: query.get("offset") ?? "0" });
  const at = h("input", { name: "at", type: "datetime-local", step: "1", value: query.get("at") ?? "" });
  const limit = h("select", { name: "limit" }, ["20", "50", "100", "200"].map((value) => option(value, value)));
  const key = text("key", "");
  const exact = h("select", { name: "exact" }, option("true", "Exact"), option("", "Contains"));
  // As in the API, a link with a key but without `exact` searches for a part of it.
  if (query.get("key") && !query.has("exact")) exact.value = "";
  const value = h("input", { name: "value", type: "search", value: query.get("value") ?? "", placeholder: "Contains…", autocomplete: "off" });
  const header = text("header", "name or name=value");
  const live = h("input", { name: "live", type: "checkbox" });
  live.checked = query.has("live");
  [partition.value, from.value, limit.value] = [query.get("partition") ?? "", query.get("from") ?? "", query.get("limit") ?? "50"];
  const [offsetField, atField] = [field("Offset", offset), field("Time", at)];
  const element = h("form", { class: "bar" }, field("Start from", from), offsetField, atField, field("Partition", partition), field("Limit", limit),
    field("Key", key, "grow"), field("Key match", exact), field("Value", value, "grow"), field("Header", header, "grow"),
    h("button", {}, "Search"), h("label", { class: "check" }, live, "Live tail"));
  const arrange = () => {
    offsetField.hidden = from.value !== "offset";
    atField.hidden = from.value !== "time";
    if (from.value !== "") live.checked = false;
  };
  arrange();
  from.addEventListener("change", arrange);
  live.addEventListener("change", () => {
    if (live.checked) from.value = "";
    arrange();
  });
  const said = { partition, from, offset, at, limit, key, value, header };
  return {
    element, partition, live,
    offer: (partitions) => {
      const chosen = partition.value;
      partition.replaceChildren(option("", "All"), ...Array.from({ length: Math.min(partitions, 1_000) }, (_, number) => option(String(number), String(number))));
      partition.value = chosen;
    },
    values: () => ({
      partition: partition.value, from: from.value, limit: limit.value, key: key.value, value: value.value, header: header.value,
      exact: key.value && exact.value,
      offset: from.value === "offset" ? offset.value : "",
      time: from.value === "time" ? String(new Date(at.value).getTime() || 0) : "",
    }),
    query: () => {
      const pairs = Object.entries(said).filter(([name, input]) => input.value !== "" && !(name === "limit" && input.value === "50")
        && !(name === "offset" && from.value !== "offset") && !(name === "at" && from.value !== "time"));
      const search = new URLSearchParams(pairs.map(([name, input]) => [name, input.value]));
      if (key.value && exact.value) search.set("exact", "true");
      if (live.checked) search.set("live", "1");
      return search.size ? `?${search}` : "";
    },
  };
}

const recordFacts = (record, settings) => facts([
  ["Key", h("span", {}, h("code", {}, short(record.key)), " ", record.plainKey && link("Timeline", "timeline", record.plainKey))],
  ["Position", `Partition ${record.partition}, offset ${record.offset}`],
  ["Timestamp", `${time(record.timestampMs)} (${record.timestampMs})`],
  ["Value size", record.value == null ? "null (a tombstone in a compacted topic)" : bytes(record.value.bytes)],
  ["Trace", traceLink(record.traceId, settings)],
]);

const changeFacts = ({ change }) => (change ? h("div", { class: "change" }, facts([
  ["Operation", tag(change.operation, "event")],
  ...change.columns.map(({ name, before, after }) => [name, h("code", {}, [before, after].filter(Boolean).join(" → "))]),
  ["…", change.omitted ? several(change.omitted, "more column") : null],
])) : "");

const headerFacts = (record) => facts(record.headers.map((header) => [header.name, h("code", {}, short(header.value))]));

export function message(name, partition, offset, settings) {
  const content = h("div");
  const step = (by) => link(by < 0 ? "← Previous offset" : "Next offset →", "topic", name, "message", partition, String(Number(offset) + by));
  const actions = h("div", { class: "bar" }, Number(offset) > 0 && step(-1), step(1));
  const element = h("div", {}, heading(`Partition ${partition}, offset ${offset}`, { parent: link(name, "topic", name), actions }), content);

  async function update() {
    const record = await fetchJson("api/message", { topic: name, partition, offset });
    const card = (title, body) => h("section", { class: "card" }, h("h2", {}, title), body);
    content.replaceChildren(
      h("div", { class: "columns" }, card("Record", recordFacts(record, settings)),
        card("Headers", record.headers.length ? headerFacts(record) : h("p", { class: "soft" }, "The record has no headers."))),
      h("h2", {}, record.value?.cut ? "Value (truncated)" : "Value"), changeFacts(record), show(record.value), h("h2", {}, "Key"), show(record.key));
  }
  return { title: `${name} ${partition}:${offset}`, element, update, every: null };
}
