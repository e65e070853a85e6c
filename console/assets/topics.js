// The list of topics, and the form that creates one.

import { button, field, openForm, pairs, readOnly } from "./dialog.js";
import { Table, h, heading, href, nameLink, setText, tag } from "./dom.js";
import { bytes, count, rate, several } from "./format.js";
import { pageOf, pagedList } from "./paging.js";
import { fetchJson, refresh } from "./server.js";

const REQUESTS_MAX = 20;
const ORDERS = {
  size: ["Size", (topic) => topic.counted?.logBytes],
  rate: ["Records in/s", (topic) => topic.rate],
  records: ["Offset span", (topic) => topic.records],
  out: ["Bytes out", (topic) => topic.counted?.fetchedBytes],
  partitions: ["Partitions", (topic) => topic.partitions],
};

// Only the browser knows the rates, so it reads all pages and sorts them itself.
async function allTopics(filter, signal) {
  const found = new Map();
  let page = {};
  for (let request = 0; request < REQUESTS_MAX && page.resume !== null; request++) {
    page = await fetchJson("api/topics", { ...filter, resume: page.resume, limit: 500 }, signal);
    // A topic that was created meanwhile shifts the pages.
    for (const topic of page.topics) found.set(topic.name, topic);
  }
  return { ...page, topics: [...found.values()] };
}

export function topics(query, settings) {
  let before = null;
  const total = h("span", { class: "soft" });
  const table = new Table([
    { title: "Topic", node: (topic) => [nameLink("topic", topic.name), (topic.isInternal || topic.isProgress) && tag("internal")] },
    { title: "Partitions", class: "number optional", text: (topic) => count(topic.partitions) },
    { title: "Offset span", hint: "End offset minus start offset. It includes transaction markers.", class: "number", text: (topic) => count(topic.records) },
    { title: "Size", class: "number nowrap", text: (topic) => bytes(topic.counted?.logBytes) },
    { title: "Records in/s", class: "number optional", text: (topic) => rate(topic.rate) },
    { title: "Bytes out", class: "number nowrap optional", text: (topic) => bytes(topic.counted?.fetchedBytes) },
    { title: "", class: "number", update: (cell, topic) => {
      const offline = topic.counted?.offlinePartitions ?? 0;
      if (offline && !cell.firstChild) cell.append(tag(`${offline} offline`, "bad"));
    } },
  ], { key: (topic) => topic.name, label: "Topics", empty: "" });
  const internal = h("input", { type: "checkbox", onchange: refresh });
  const create = button("Create topic", openCreateForm, "main");
  create.hidden = true;
  const actions = settings.allowWrites ? create : readOnly();
  const sort = h("select", { name: "sort", "aria-label": "Sort by", onchange: refresh }, h("option", { value: "" }, "Sort by name"),
    Object.entries(ORDERS).map(([value, [title]]) => h("option", { value, selected: value === query.get("sort") }, `Sort by ${title.toLowerCase()}`)));
  const list = pagedList({ read, parameters: () => ({ hideInternal: !internal.checked, order: sort.value }), items: "rows", show, search: "Search topics" });
  const { search } = list;
  search.value = query.get("search") ?? "";
  const bar = h("div", { class: "bar" }, search, sort, h("label", { class: "check" }, internal, "Show internal topics"), total);
  const element = h("div", {}, heading("Topics", { actions }), bar, table.element, list.pager);
  for (const input of [search, sort]) input.addEventListener("input", () => {
    const kept = new URLSearchParams([["search", search.value], ["sort", sort.value]].filter(([, value]) => value));
    history.replaceState(null, "", kept.size ? `#/topics?${kept}` : "#/topics");
  });
  if (query.has("focus")) queueMicrotask(() => search.focus());

  async function read({ order, ...request }, signal) {
    const measure = ORDERS[order]?.[1];
    const seen = await (measure ? allTopics(request, signal) : fetchJson("api/topics", request, signal));
    create.hidden = !seen.mayCreate;
    addRates(seen.topics);
    if (!measure) return { ...seen, rows: seen.topics, matches: seen.total };
    seen.topics.sort((one, other) => (measure(other) ?? 0) - (measure(one) ?? 0));
    return { ...pageOf(seen.topics, request, (topic) => topic.name), matches: seen.total };
  }

  function addRates(listed) {
    const now = performance.now();
    const records = new Map(listed.map((topic) => [topic.name, topic.counted?.appendedRecords]));
    for (const topic of listed) {
      const known = before?.records.get(topic.name);
      topic.rate = known == null ? null : Math.max(0, records.get(topic.name) - known) / ((now - before.now) / 1000);
    }
    before = { now, records };
  }

  function show(rows, page, empty) {
    const none = settings.user ? "There is no topic that you may describe." : ["There are no topics yet. Create one with ", h("code", {}, "pillion topic create orders --partitions 3")];
    table.update(rows, empty ?? none);
    setText(total, (page.total < page.matches ? `Sorted the first ${count(page.total)} of ` : "") + several(page.matches, "topic"));
  }
  return { title: "Topics", element, update: list.update, every: 3_000 };
}

function openCreateForm() {
  const name = h("input", { name: "name", type: "text", required: true, maxlength: "249", autocomplete: "off", spellcheck: "false" });
  const partitions = h("input", { name: "partitions", type: "number", min: "1", max: "2147483647", placeholder: "Broker default" });
  const configs = h("textarea", { name: "configs", rows: "3", placeholder: "retention.ms=7d\ncleanup.policy=compact", spellcheck: "false" });
  openForm({
    title: "Create topic",
    content: [field("Name", name), field("Partitions", partitions), field("Configuration (optional, one setting per line)", configs)],
    action: "Create topic",
    async submit(send) {
      const created = await send("api/topic/create", {
        name: name.value.trim(),
        partitions: partitions.value === "" ? null : Number(partitions.value),
        configs: Object.fromEntries(pairs(configs.value, "=")),
      });
      location.hash = href("topic", created.name);
    },
  });
}
