// One record of a topic: its own page, and the details under its row in a list.

import { facts, h, heading, link, tag } from "./dom.js";
import { bytes, several, time } from "./format.js";
import { short, show } from "./payload.js";
import { fetchJson } from "./server.js";
import { traceLink } from "./traces.js";

/**
 * Returns a link to a record's page.
 *
 * @param {string} text
 * @param {string} topic
 * @param {{ partition: number | string, offset: number | string | bigint }} record
 * @returns {HTMLElement}
 */
export const recordLink = (text, topic, { partition, offset }) => link(text, "topic", topic, "message", String(partition), String(offset));

/**
 * Returns the details of a record in a list, whose response has only the beginning of each field.
 *
 * @param {string} topic
 * @param {object} record
 * @param {object} settings
 * @returns {HTMLElement}
 */
export function recordDetails(topic, record, settings) {
  const isCut = [record.key, record.value, ...record.headers.map((header) => header.value)].some((field) => field?.cut || field?.decodedCut);
  return h("div", { class: "columns record" },
    h("section", {}, changeFacts(record), showField(topic, record, "value"), isCut && h("p", { class: "more" }, recordLink("Show more on the record's page", topic, record))),
    h("section", {}, h("h3", {}, "Record"), recordFacts(topic, record, settings), record.headers.length > 0 && [h("h3", {}, "Headers"), headerFacts(topic, record)]));
}

/**
 * Returns the view of a record's page.
 *
 * @param {string} topic
 * @param {string} partition
 * @param {string} offset
 * @param {object} settings
 * @returns {{ title: string, element: HTMLElement, update: () => Promise<void>, every: null }}
 */
export function message(topic, partition, offset, settings) {
  const content = h("div", { class: "record" });
  const step = (text, by) => recordLink(text, topic, { partition, offset: Number(offset) + by });
  const actions = h("div", { class: "bar" }, Number(offset) > 0 && step("← Previous offset", -1), step("Next offset →", 1));
  const element = h("div", {}, heading(`Partition ${partition}, offset ${offset}`, { parent: link(topic, "topic", topic), actions }), content);

  async function update() {
    const record = await fetchJson("api/message", { topic, partition, offset });
    const card = (title, body) => h("section", { class: "card" }, h("h2", {}, title), body);
    const headers = record.headers.length > 0 ? headerFacts(topic, record) : h("p", { class: "soft" }, "The record has no headers.");
    content.replaceChildren(
      h("div", { class: "columns" }, card("Record", recordFacts(topic, record, settings)), card("Headers", headers)),
      h("h2", {}, "Value"), changeFacts(record), showField(topic, record, "value"),
      h("h2", {}, "Key"), showField(topic, record, "key"));
  }
  return { title: `${topic} ${partition}:${offset}`, element, update, every: null };
}

const downloadUrl = (topic, { partition, offset }, field) => `api/message/download?${new URLSearchParams({ topic, partition, offset, ...field })}`;

const showField = (topic, record, field, isCompact) => show(record[field], { download: downloadUrl(topic, record, { field }), isCompact });

const recordFacts = (topic, record, settings) => facts([
  ["Key", h("div", {}, showField(topic, record, "key", true), " ", record.plainKey && link("Timeline", "timeline", record.plainKey))],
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

function headerFacts(topic, record) {
  const omitted = record.headerCount - record.headers.length;
  const value = (header, index) => show(header.value, { download: downloadUrl(topic, record, { field: "header", index }), isCompact: true });
  return facts([
    ...record.headers.map((header, index) => [short({ text: header.name }), value(header, index)]),
    ["…", omitted > 0 ? `${several(omitted, "more header")}, which only the command line shows` : null],
  ]);
}
