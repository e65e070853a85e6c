// Rows that could not be published: why, and, where it is allowed, once more.

import { readOnly } from "./dialog.js";
import { Table, h, link, setText } from "./dom.js";
import { count, time } from "./format.js";
import { fetchJson, post } from "./server.js";

const SHOWN = 20;

export function deadLetters(connector, settings) {
  const status = h("span", { role: "status" });
  const total = h("span");
  const letter = (record) => { try { return JSON.parse(record.value.text); } catch { return {}; } };
  const header = (record, name) => record.headers.find((one) => one.name === name)?.value?.text;
  const again = (record) => h("button", { type: "button", onclick: (event) => replay(event.target, record) }, "Replay");
  const table = new Table([
    { title: "Committed", class: "nowrap optional", text: (record) => time(record.timestampMs) },
    { title: "Reason", text: (record) => header(record, "pillion.dead-letter.reason") ?? letter(record).reason },
    { title: "Source", class: "optional", text: (record) => header(record, "pillion.dead-letter.source") },
    { title: "Table", class: "nowrap optional", text: (record) => header(record, "pillion.dead-letter.table") },
    { title: "Row", class: "mono", node: (record) => link(header(record, "id") ?? "View message", "topic", record.topic, "message", String(record.partition), String(record.offset)) },
    { title: "", class: "number", node: (record) => (!record.isReplayable ? null : settings.allowWrites ? again(record) : readOnly()) },
  ], { key: (record) => `${record.partition}-${record.offset}`, label: "Dead letters", empty: "" });
  const element = h("div", {}, table.element, h("div", { class: "more" }, total, status));

  async function replay(button, record) {
    button.disabled = true;
    try {
      const { table } = await post("api/dead-letters/replay", { connector, partition: record.partition, offset: record.offset });
      setText(status, `${header(record, "id") ?? "The row"} was written to ${table} again. If it is still invalid, it becomes a dead letter again.`);
    } catch (error) {
      setText(status, error.message);
    }
    button.disabled = false;
  }

  async function update({ deadLetterTopic: topic, capture, health }) {
    setText(total, health.deadLetters > SHOWN ? `Showing the latest ${SHOWN} of ${count(health.deadLetters)}.` : "");
    if (!health.deadLetters) {
      const unknown = health.clusterError ?? health.error;
      return table.update([], unknown ? `The dead-letter topic cannot be read: ${unknown}` : [`There are no dead letters in ${topic}. With `, h("code", {}, "on.error=dead-letter"), ", rows that cannot be published are sent there."]);
    }
    const { records, tooLarge } = await fetchJson("api/messages", { topic, limit: SHOWN });
    for (const record of records) Object.assign(record, { topic, isReplayable: capture !== "tables" });
    table.update(records.reverse(), tooLarge.length ? `The records of ${topic} are too large to show.` : `${topic} has no committed records.`);
  }
  return { element, update };
}
