// One topic: its heading and tabs, and the tabs for consumers, partitions and configuration.

import { button, field, openForm, readOnly } from "./dialog.js";
import { Table, breakable, h, heading, href, link, nameLink, stats, tag } from "./dom.js";
import { bytes, count } from "./format.js";
import { stateColumn } from "./groups.js";
import { openProduceForm } from "./produce.js";
import { fetchJson, post, refresh } from "./server.js";
import { settingColumns } from "./settings.js";

const TABS = { messages: "Records", consumers: "Consumers", partitions: "Partitions", configuration: "Configuration" };

// The part that all tabs share. `describe` updates it and returns the topic.
export function topicPage(name, current, settings, ...content) {
  const [actions, summary, title] = [h("div", { class: "actions" }), h("div"), h("h1", {}, breakable(name))];
  const tabs = Object.entries(TABS).map(([tab, text]) => h("a", { href: href("topic", name, tab), "aria-current": tab === current && "page" }, text));
  const element = h("div", {}, heading(title, { parent: link("Topics", "topics"), actions }), summary, h("div", { class: "tabs" }, tabs), content);

  async function describe(signal) {
    const topic = await fetchJson("api/topic", { name }, signal);
    if (!actions.firstChild) {
      if (topic.isInternal) title.append(" ", tag("internal"));
      if (topic.configs.some((one) => one.name === "errors.deadletterqueue.group.enable" && one.value === "true")) actions.append(link("Dead letters", "topic", name, "dead-letters"));
      if (!topic.isWritable) actions.append(readOnly("Internal and progress topics cannot be changed here"));
      else if (!settings.allowWrites) actions.append(readOnly());
      else actions.append(button("Delete topic", () => openDeleteForm(name), "danger"), button("Produce record", () => openProduceForm(name), "main"));
    }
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
  ], { key: (group) => group.name, label: "Consumer groups", empty: "No consumer group has committed an offset in this topic." });
  const note = h("p", { class: "more" });
  const { element, describe } = topicPage(name, "consumers", settings, table.element, note);
  async function update() {
    await describe();
    const { groups, unchecked } = await fetchJson("api/topic/groups", { name });
    table.update(groups);
    note.textContent = unchecked ? `The list may be incomplete: ${count(unchecked)} of the cluster's groups could not be checked.` : "";
  }
  return { title: name, element, update, every: 5_000 };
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
  const { element, describe } = topicPage(name, "partitions", settings, table.element, note);
  return { title: name, element, update: async () => table.update((await describe()).partitions), every: 5_000 };
}

export function topicConfiguration(name, settings) {
  let topic = null;
  const edit = (key) => button("Edit", () => openConfigForm(name, topic.configs.find((config) => config.name === key)));
  const table = new Table([
    ...settingColumns,
    { title: "", class: "number", node: (one) => settings.allowWrites && topic.isWritable && edit(one.name) },
  ], { key: (one) => one.name, label: "Configuration", empty: "The topic's configuration could not be read." });
  const { element, describe } = topicPage(name, "configuration", settings, table.element);
  async function update() {
    topic = await describe();
    table.update(topic.configs.toSorted((one, other) => (other.source === "topic") - (one.source === "topic")));
  }
  return { title: name, element, update, every: 5_000 };
}

function openConfigForm(name, config) {
  const value = h("input", { type: "text", value: config.value ?? "", autocomplete: "off", spellcheck: "false" });
  const mode = h("select", { onchange: () => { value.disabled = mode.value === "default"; } },
    h("option", { value: "custom" }, "Set for this topic"), h("option", { value: "default" }, "Use the broker's default"));
  openForm({
    title: `Edit ${config.name}`,
    content: [field("Value", value), field("Source", mode)],
    action: "Save",
    async submit() {
      await post("api/topic/configure", { name, configs: { [config.name]: value.disabled ? null : value.value } });
      refresh();
    },
  });
}

function openDeleteForm(name) {
  const typed = h("input", { type: "text", required: true, autocomplete: "off", spellcheck: "false" });
  openForm({
    title: `Delete ${name}`,
    content: [h("p", {}, "This permanently deletes the topic and all of its records."), field("Type the topic's name to confirm", typed)],
    action: "Delete topic",
    isDangerous: true,
    async submit() {
      if (typed.value !== name) throw new Error("The name does not match.");
      await post("api/topic/delete", { name });
      location.hash = "#/topics";
    },
  });
}
