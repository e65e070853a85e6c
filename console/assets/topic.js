// One topic: its heading and tabs, and the tabs for consumers, partitions and configuration.

import { button, field, openForm, readOnly } from "./dialog.js";
import { Table, breakable, h, heading, href, link, nameLink, stats, tag } from "./dom.js";
import { bytes, count } from "./format.js";
import { stateColumn } from "./groups.js";
import { openProduceForm } from "./produce.js";
import { pagedList, pagedTable } from "./paging.js";
import { fetchJson, refresh } from "./server.js";
import { settingColumns } from "./settings.js";

const TABS = { messages: "Records", consumers: "Consumers", partitions: "Partitions", configuration: "Configuration" };

// The part that all tabs share. `describe` updates it and returns the topic.
export function topicPage(name, current, settings, ...content) {
  const [actions, summary, title] = [h("div", { class: "actions" }), h("div"), h("h1", {}, breakable(name))];
  const tabs = Object.entries(TABS).map(([tab, text]) => h("a", { href: href("topic", name, tab), "aria-current": tab === current && "page" }, text));
  const element = h("div", {}, heading(title, { parent: link("Topics", "topics"), actions }), summary, h("div", { class: "tabs" }, tabs), content);

  let offered = null;
  let topic = null;

  // Offers only the tabs and the changes that the user's permissions allow.
  function offer() {
    const { isInternal, isWritable, may } = topic;
    const hasLetters = topic.configs.some((one) => one.name === "errors.deadletterqueue.group.enable" && one.value === "true");
    const state = JSON.stringify([isWritable, may, hasLetters]);
    if (state === offered) return;
    if (offered == null && isInternal) title.append(" ", tag("internal"));
    offered = state;
    const isAllowed = { messages: may.read, configuration: may.describeConfigs };
    Object.keys(TABS).forEach((tab, index) => { tabs[index].hidden = isAllowed[tab] === false; });
    if (isAllowed[current] === false) location.replace(href("topic", name, "partitions"));
    const changes = [
      may.delete && button("Delete topic", () => openDeleteForm(topic), "danger"),
      may.write && button("Produce record", () => openProduceForm(name), "main"),
    ];
    const shown = !isWritable ? [readOnly("Internal and progress topics cannot be changed here")] : settings.allowWrites ? changes : [readOnly()];
    actions.replaceChildren(...[hasLetters && may.read && link("Dead letters", "topic", name, "dead-letters"), ...shown].filter(Boolean));
  }

  // `page` selects the partitions in the response.
  async function describe(signal, page = { limit: 1 }) {
    topic = await fetchJson("api/topic", { name, ...page }, signal);
    offer();
    summary.replaceChildren(stats([
      ["Partitions", count(topic.partitionCount)],
      ["Size", topic.counted && bytes(topic.counted.logBytes)],
      ["Records since startup", topic.counted && count(topic.counted.appendedRecords)],
      ["Cleanup policy", topic.configs.find((config) => config.name === "cleanup.policy")?.value],
    ]));
    return topic;
  }
  return { element, describe };
}

export function topicConsumers(name, settings) {
  const table = new Table([
    { title: "Consumer group", node: (group) => nameLink("group", group.name) },
    stateColumn,
    { title: "Members", class: "number optional", text: (group) => count(group.members) },
    { title: "Lag (offsets)", class: "number", text: (group) => count(group.lag) },
  ], { key: (group) => group.name, label: "Consumer groups", empty: "" });
  const list = pagedList({
    path: "api/groups",
    parameters: () => ({ topic: name }),
    items: "groups",
    search: "Search groups",
    show: (rows, _, empty) => table.update(rows, empty ?? "No consumer group reads this topic."),
  });
  const { element, describe } = topicPage(name, "consumers", settings, h("div", { class: "bar" }, list.search), table.element, list.pager);
  return { title: name, element, update: () => describe().then(list.update), every: 5_000 };
}

export function topicPartitions(name, settings) {
  const table = new Table([
    { title: "Partition", node: ({ partition }) => h("a", { href: `${href("topic", name, "messages")}?partition=${partition}` }, String(partition)) },
    { title: "Start offset", class: "number", text: (one) => count(one.start) },
    { title: "End offset", class: "number", text: (one) => count(one.end) },
    { title: "End − start", class: "number", text: (one) => (one.end == null ? "–" : count(one.end - one.start)) },
    { title: "Leader", class: "number optional", text: (one) => (one.leader == null ? "none" : String(one.leader)) },
    { title: "Replicas", class: "number optional", text: (one) => one.replicas.join(", ") },
  ], { key: (one) => one.partition, label: "Partitions", empty: "The topic has no partitions." });
  const note = h("p", { class: "more" }, "A difference of offsets is not a record count: transaction markers, aborted records and compacted records take up offsets too.");
  const list = pagedList({
    read: (page, signal) => describe(signal, page),
    items: "partitions",
    search: "Find a partition",
    show: (rows, _, empty) => table.update(rows, empty),
  });
  const { element, describe } = topicPage(name, "partitions", settings, h("div", { class: "bar" }, list.search), table.element, list.pager, note);
  return { title: name, element, update: list.update, every: 5_000 };
}

export function topicConfiguration(name, settings) {
  let topic = null;
  const edit = (key) => button("Edit", () => openConfigForm(topic, topic.configs.find((config) => config.name === key)));
  const table = new Table([
    ...settingColumns,
    { title: "", class: "number", node: (one) => settings.allowWrites && topic.isWritable && topic.may.alterConfigs && edit(one.name) },
  ], { key: (one) => one.name, label: "Configuration", empty: "The topic's configuration could not be read." });
  const list = pagedTable(table, "Search settings", (one) => one.name);
  const { element, describe } = topicPage(name, "configuration", settings, list.element);
  async function update() {
    topic = await describe();
    await list.update(topic.configs.toSorted((one, other) => (other.source === "topic") - (one.source === "topic")));
  }
  return { title: name, element, update, every: 5_000 };
}

function openConfigForm({ name, id }, config) {
  const value = h("input", { type: "text", value: config.value ?? "", autocomplete: "off", spellcheck: "false" });
  const mode = h("select", { onchange: () => { value.disabled = mode.value === "default"; } },
    h("option", { value: "custom" }, "Set for this topic"), h("option", { value: "default" }, "Use the broker's default"));
  openForm({
    title: `Edit ${config.name}`,
    content: [field("Value", value), field("Source", mode)],
    action: "Save",
    async submit(send) {
      const configs = { [config.name]: value.disabled ? null : value.value.trim() };
      await send("api/topic/configure", { name, id, configs, seen: { [config.name]: config.value } });
      refresh();
    },
  });
}

function openDeleteForm({ name, id }) {
  const typed = h("input", { type: "text", required: true, autocomplete: "off", spellcheck: "false" });
  openForm({
    title: `Delete ${name}`,
    content: [h("p", {}, "This permanently deletes the topic and all of its records."), field("Type the topic's name to confirm", typed)],
    action: "Delete topic",
    isDangerous: true,
    async submit(send) {
      if (typed.value !== name) throw new Error("The name does not match.");
      await send("api/topic/delete", { name, id });
      location.hash = "#/topics";
    },
  });
}
