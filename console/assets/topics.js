// The list of topics, and the form that creates one.

import { button, field, openForm, pairs, readOnly } from "./dialog.js";
import { Table, h, heading, href, nameLink, setText, tag } from "./dom.js";
import { bytes, count, rate, several } from "./format.js";
import { fetchJson, post, refresh } from "./server.js";

const PAGE = 100;
const REQUESTS_MAX = 20;
const ORDERS = {
  size: ["Size", (topic) => topic.counted?.logBytes],
  rate: ["Records in/s", (topic) => topic.rate],
  records: ["Offset span", (topic) => topic.records],
  out: ["Bytes out", (topic) => topic.counted?.fetchedBytes],
  partitions: ["Partitions", (topic) => topic.partitions],
};

// Only the browser knows the rates, so it reads all pages and sorts them itself.
async function allTopics(filter) {
  const all = { topics: [], total: 1 };
  for (let request = 0; request < REQUESTS_MAX && all.topics.length < all.total; request++) {
    const page = await fetchJson("api/topics", { ...filter, skip: all.topics.length, limit: 500 });
    all.topics.push(...page.topics);
    all.total = page.total;
  }
  // A topic that was created meanwhile shifts the pages.
  return { total: all.total, topics: [...new Map(all.topics.map((topic) => [topic.name, topic])).values()] };
}

export function topics(query, settings) {
  let [skip, before] = [0, null];
  const search = h("input", { type: "search", value: query.get("search") ?? "", placeholder: "Search topics", "aria-label": "Search topics", autocomplete: "off" });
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
  const more = pager((first) => { skip = first; refresh(); });
  const internal = h("input", { type: "checkbox", onchange: () => { skip = 0; refresh(); } });
  const actions = settings.allowWrites ? button("Create topic", openCreateForm, "main") : readOnly();
  const sort = h("select", { name: "sort", "aria-label": "Sort by" }, h("option", { value: "" }, "Sort by name"),
    Object.entries(ORDERS).map(([value, [title]]) => h("option", { value, selected: value === query.get("sort") }, `Sort by ${title.toLowerCase()}`)));
  const bar = h("div", { class: "bar" }, search, sort, h("label", { class: "check" }, internal, "Show internal topics"), total);
  const element = h("div", {}, heading("Topics", { actions }), bar, table.element, more.element);
  for (const input of [search, sort]) input.addEventListener("input", () => {
    skip = 0;
    const kept = new URLSearchParams([["search", search.value], ["sort", sort.value]].filter(([, value]) => value));
    history.replaceState(null, "", kept.size ? `#/topics?${kept}` : "#/topics");
    refresh();
  });
  if (query.has("focus")) queueMicrotask(() => search.focus());
  let asked = 0;

  async function update() {
    const mine = ++asked;
    const [filter, measure] = [{ search: search.value, hideInternal: !internal.checked }, ORDERS[sort.value]?.[1]];
    const seen = await (measure ? allTopics(filter) : fetchJson("api/topics", { ...filter, skip, limit: PAGE }));
    if (mine !== asked) return;
    const now = performance.now();
    const records = new Map(seen.topics.map((topic) => [topic.name, topic.counted?.appendedRecords]));
    for (const topic of seen.topics) {
      const known = before?.records.get(topic.name);
      topic.rate = known == null ? null : Math.max(0, records.get(topic.name) - known) / ((now - before.now) / 1000);
    }
    before = { now, records };
    const none = search.value ? `No topic matches “${search.value}”.` : settings.user ? "There is no topic that you may describe." : ["There are no topics yet. Create one with ", h("code", {}, "pillion topic create orders --partitions 3")];
    const shown = measure ? seen.topics.sort((one, other) => (measure(other) ?? 0) - (measure(one) ?? 0)).slice(skip, skip + PAGE) : seen.topics;
    const listed = measure ? seen.topics.length : seen.total;
    table.update(shown, none);
    setText(total, (listed < seen.total ? `Sorted the first ${count(listed)} of ` : "") + several(seen.total, "topic"));
    more.update(skip, shown.length, listed);
  }
  return { title: "Topics", element, update, every: 3_000 };
}

export function pager(turn) {
  // A page is shorter than PAGE when it does not fit into the console's memory.
  let [earlier, current, next] = [[], 0, 0];
  const back = h("button", { type: "button", onclick: () => turn(earlier.findLast((first) => first < current) ?? Math.max(0, current - PAGE)) }, "Previous");
  const on = h("button", { type: "button", onclick: () => { earlier = [...earlier.filter((first) => first < current), current]; turn(next); } }, "Next");
  const where = h("span");
  const element = h("div", { class: "more" }, back, on, where);
  return {
    element,
    update(skip, shown, total) {
      [current, next] = [skip, skip + shown];
      element.hidden = total <= shown && skip === 0;
      [back.disabled, on.disabled] = [skip === 0, skip + shown >= total];
      setText(where, shown ? `${count(skip + 1)} to ${count(skip + shown)} of ${count(total)}` : `${count(total)} in total`);
    },
  };
}

function openCreateForm() {
  const name = h("input", { name: "name", type: "text", required: true, maxlength: "249", autocomplete: "off", spellcheck: "false" });
  const partitions = h("input", { name: "partitions", type: "number", min: "1", placeholder: "Broker default" });
  const configs = h("textarea", { name: "configs", rows: "3", placeholder: "retention.ms=86400000\ncleanup.policy=compact", spellcheck: "false" });
  openForm({
    title: "Create topic",
    content: [field("Name", name), field("Partitions", partitions), field("Configuration (optional, one setting per line)", configs)],
    action: "Create topic",
    async submit() {
      const created = await post("api/topic/create", {
        name: name.value.trim(),
        partitions: partitions.value === "" ? null : Number(partitions.value),
        configs: Object.fromEntries(pairs(configs.value, "=")),
      });
      location.hash = href("topic", created.name);
    },
  });
}
