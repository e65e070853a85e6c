// Records of a topic: searched, followed, shown whole, and, where it is allowed, produced.

import { Table, facts, h, heading, link, setText, tag } from "./dom.js";
import { bytes, count, several, time } from "./format.js";
import { show, short } from "./payload.js";
import { fetchJson, refresh } from "./server.js";
import { topicPage } from "./topic.js";
import { traceLink } from "./traces.js";

const [TAIL_INTERVAL, DESCRIBE_INTERVAL] = [1_000, 5_000];

const endings = {
  end: "There are no more.",
  tail: "To see older messages, start from the oldest, an offset or a time.",
  limit: "There may be more.",
  bound: "The search reached its time or size limit; there may be more.",
};

export function messages(name, query, settings) {
  const fields = form(query);
  const status = h("span", { role: "status" });
  const on = h("button", { type: "button", hidden: true }, "Next page");
  const recordLink = (text, record) => link(text, "topic", name, "message", String(record.partition), String(record.offset));
  const table = new Table([
    { title: "Timestamp", class: "nowrap optional", text: (record) => time(record.timestampMs) },
    { title: "Partition", class: "number optional", text: (record) => String(record.partition) },
    { title: "Offset", class: "number", node: (record) => recordLink(String(record.offset), record) },
    { title: "Event type", class: "nowrap", node: (record) => (record.eventType ? tag(record.eventType, "event") : h("span", { class: "soft" }, "–")) },
    { title: "Key", class: "clip narrow optional", text: (record) => short(record.key) },
    { title: "Value", class: "clip", text: (record) => short(record.value) },
    { title: "Trace", class: "nowrap optional", node: (record) => traceLink(record.traceId, settings, 8) },
  ], {
    key: (record) => `${record.partition}-${record.offset}-${record.timestampMs}`,
    label: "Messages",
    empty: "",
    details: (record) => h("div", { class: "columns" },
      h("section", {}, show(record.value), record.value?.cut && h("p", { class: "more" }, recordLink(`Show the whole value (${bytes(record.value.bytes)})`, record))),
      h("section", {}, h("h3", {}, "Record"), recordFacts(record, settings), record.headers.length > 0 && [h("h3", {}, "Headers"), headerFacts(record)])),
  });
  const { element, describe } = topicPage(name, "messages", settings, fields.element, table.element, h("div", { class: "more" }, on, status));
  const view = { title: name, element, update, every: null };
  let [asked, next, running, describedAt, partitionCount] = [0, null, null, -Infinity, 0];

  async function update() {
    const mine = ++asked;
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
    const found = await fetchJson("api/messages", { topic: name, ...wanted }, signal);
    if (mine !== asked) return;
    const records = wanted.from ? found.records : found.records.reverse();
    const isFiltered = wanted.key || wanted.value || wanted.header;
    table.update(records, found.tooLarge.length ? "No other record can be shown." : isFiltered ? `No match in ${several(found.scanned, "message")}. ${endings[found.ended]}` : emptiness(wanted, name));
    table.highlightsNewRows = fields.live.checked;
    const ending = fields.live.checked ? "Live: new messages appear at the top." : found.tooLarge.length ? "" : endings[found.ended];
    setText(status, records.length ? `Showing ${several(records.length, "message")}${isFiltered ? ` of ${count(found.scanned)} searched` : ""}. ${ending}` : "");
    // One partition can be gone on in; of several each would have its own place.
    next = wanted.partition !== "" && wanted.from && found.ended !== "end" ? found.next[0]?.[1] : null;
    on.hidden = next == null;
  }

  function search() {
    table.highlightsNewRows = false;
    history.replaceState(null, "", `#/topic/${encodeURIComponent(name)}/messages${fields.query()}`);
    refresh();
  }
  fields.element.addEventListener("submit", (event) => { event.preventDefault(); search(); });
  fields.element.addEventListener("change", search);
  on.addEventListener("click", () => { fields.goOn(next); search(); });
  return view;
}

function emptiness(wanted, name) {
  if (wanted.from === "time" || wanted.from === "offset") return "There are no messages from this position on.";
  return ["The topic has no committed messages. Produce one with ", h("code", {}, `echo hello | pillion produce ${name}`)];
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
  const key = text("key", "Contains…");
  const value = h("input", { name: "value", type: "search", value: query.get("value") ?? "", placeholder: "Contains…", autocomplete: "off" });
  const header = text("header", "name or name=value");
  const live = h("input", { name: "live", type: "checkbox" });
  live.checked = query.has("live");
  [partition.value, from.value, limit.value] = [query.get("partition") ?? "", query.get("from") ?? "", query.get("limit") ?? "50"];
  const [offsetField, atField] = [field("Offset", offset), field("Time", at)];
  const element = h("form", { class: "bar" }, field("Start from", from), offsetField, atField, field("Partition", partition), field("Limit", limit),
    field("Key", key, "grow"), field("Value", value, "grow"), field("Header", header, "grow"),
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
    goOn: (at) => { from.value = "offset"; offset.value = String(at); arrange(); },
    values: () => ({
      partition: partition.value, from: from.value, limit: limit.value, key: key.value, value: value.value, header: header.value,
      offset: from.value === "offset" ? offset.value : "",
      time: from.value === "time" ? String(new Date(at.value).getTime() || 0) : "",
    }),
    query: () => {
      const pairs = Object.entries(said).filter(([name, input]) => input.value !== "" && !(name === "limit" && input.value === "50")
        && !(name === "offset" && from.value !== "offset") && !(name === "at" && from.value !== "time"));
      const search = new URLSearchParams(pairs.map(([name, input]) => [name, input.value]));
      if (live.checked) search.set("live", "1");
      return search.size ? `?${search}` : "";
    },
  };
}

const recordFacts = (record, settings) => facts([
  ["Key", h("code", {}, short(record.key))],
  ["Position", `Partition ${record.partition}, offset ${record.offset}`],
  ["Timestamp", `${time(record.timestampMs)} (${record.timestampMs})`],
  ["Value size", record.value == null ? "null (a tombstone in a compacted topic)" : bytes(record.value.bytes)],
  ["Trace", traceLink(record.traceId, settings)],
]);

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
      h("h2", {}, record.value?.cut ? "Value (truncated)" : "Value"), show(record.value), h("h2", {}, "Key"), show(record.key));
  }
  return { title: `${name} ${partition}:${offset}`, element, update, every: null };
}
