// The parts of a group's page that only a share group has.

import { Table, facts, h, link, nameLink, setChildren, setText, tag } from "./dom.js";
import { count, several } from "./format.js";
import { pagedTable } from "./paging.js";
import { fetchJson } from "./server.js";
import { settingColumns } from "./settings.js";

const states = {
  acquired: ["processing", "good"],
  available: ["to retry", "warn"],
  delayed: ["in backoff", "warn"],
  rejected: ["rejected", "bad"],
  exhausted: ["given up", "bad"],
};

export function shareGroup(name) {
  const offsets = ({ first, last }) => (first === last ? count(first) : `${count(first)} to ${count(last)}`);
  const records = new Table([
    { title: "Topic", node: (one) => nameLink("topic", one.topic) },
    { title: "Partition", class: "number optional", text: (one) => String(one.partition) },
    { title: "Offsets", class: "words", node: (one) => link(offsets(one), "topic", one.topic, "message", one.partition, one.first) },
    { title: "State", update: (cell, one) => setChildren(cell, [tag(...states[one.state])]) },
    { title: "Attempts", class: "number", text: (one) => count(one.attempts) },
  ], { key: (one) => `${one.topic} ${one.partition} ${offsets(one)}`, label: "Records in flight" });
  const list = pagedTable(records, "Search topics, offsets and states", (one) => `${one.topic} ${one.first} ${one.last} ${states[one.state][0]}`);
  const configs = new Table(settingColumns, { key: (one) => one.name, label: "Settings", empty: "The settings require the DescribeConfigs permission on the group." });
  const [policy, total] = [h("div", { class: "card spaced" }), h("p", { class: "more" })];
  const deliveries = h("section", { hidden: true }, policy, h("h2", {}, "Records in flight"), list.element, total);
  const settings = h("section", { class: "spaced", hidden: true }, h("h2", {}, "Settings"), configs.element);
  let isDenied = false;

  async function update() {
    // The broker counts each denial, and repeated ones raise an alert.
    const seen = await fetchJson("api/share-group", { name, omitConfigs: isDenied });
    policy.hidden = isDenied = seen.configs.length === 0;
    deliveries.hidden = settings.hidden = false;
    const value = (key) => seen.configs.find((one) => one.name === key)?.value;
    const topic = value("errors.deadletterqueue.topic.name");
    setChildren(policy, [facts([
      ["Attempts per record", seen.givesUp === false ? "No limit" : value("share.delivery.count.limit")],
      ["Dead-letter topic", topic ? link(topic, "topic", topic, "dead-letters") : `None. A record is dropped when it is rejected${seen.givesUp === false ? "" : " or its last attempt fails"}.`],
    ])]);
    await list.update(seen.records, seen.inFlight == null ? "Only the console of the group's own broker, or of its leader, shows records in flight." : "No record is being processed or waiting for a retry.");
    const shown = seen.records.reduce((sum, one) => sum + one.last - one.first + 1, 0);
    total.hidden = !(shown < seen.inFlight);
    setText(total, `Showing the ${count(shown)} of ${several(seen.inFlight, "record")} with the most attempts.`);
    configs.update(seen.configs);
  }
  return { deliveries, settings, update };
}
