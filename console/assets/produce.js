// The form that produces one record. It shows the record that it will send.

import { field, openForm } from "./dialog.js";
import { facts, h } from "./dom.js";
import { bytes } from "./format.js";
import { short } from "./payload.js";
import { refresh } from "./server.js";

export function openProduceForm(topic) {
  const key = h("input", { name: "key", type: "text", placeholder: "None", autocomplete: "off" });
  const value = h("textarea", { name: "value", rows: "6", spellcheck: "false" });
  const valueField = field("Value", value);
  const tombstone = h("input", { name: "tombstone", type: "checkbox" });
  const headers = h("textarea", { name: "headers", rows: "2", placeholder: "name: value, one per line", spellcheck: "false" });
  const partition = h("input", { name: "partition", type: "number", min: "0", max: String(2 ** 31 - 1), placeholder: "Automatic" });
  const preview = h("section", { class: "preview", "aria-label": "The record that is sent" });
  const read = () => ({
    topic,
    partition: partition.value === "" ? null : Number(partition.value),
    key: key.value === "" ? null : { text: key.value },
    value: tombstone.checked ? null : { text: value.value },
    headers: parseHeaders(headers.value),
  });

  function showPreview() {
    valueField.hidden = tombstone.checked;
    let content;
    try {
      content = recordFacts(read());
    } catch (error) {
      content = h("p", { class: "warn" }, error.message);
    }
    preview.replaceChildren(h("h3", {}, "The record that is sent"), content);
  }

  const { form, report } = openForm({
    title: `Produce to ${topic}`,
    content: [
      field("Key", key), h("label", { class: "check" }, tombstone, "Send a tombstone (a null value)"), valueField,
      field("Headers", headers), field("Partition", partition), preview,
    ],
    action: "Produce",
    async submit(send) {
      const sent = await send("api/messages", read());
      refresh();
      return `Produced to partition ${sent.partition} at offset ${sent.offset}.`;
    },
  });
  form.addEventListener("input", showPreview);
  // A refusal of a header is out of date as soon as the headers change.
  headers.addEventListener("input", () => report("", ""));
  showPreview();
}

// A name with "=" is refused, because `url=a:b` most likely means the header `url`, as it does on the command line.
function parseHeaders(text) {
  return text.split("\n").flatMap((line, index) => {
    if (line.trim() === "") return [];
    const [before, ...after] = line.split(":");
    const name = before.trim();
    const fault = name.includes("=") ? 'separates its name and value with "="' : after.length === 0 ? "has no colon" : name === "" ? "has no name" : null;
    if (fault) throw new Error(`Header line ${index + 1} ${fault}. Write a header as "name: value", such as "type: Deleted".`);
    return [[name, { text: after.join(":").trim() }]];
  });
}

function recordFacts({ key, value, headers, partition }) {
  const sized = (payload) => h("span", {}, h("code", {}, short(payload)), ` (${bytes(new Blob([payload.text]).size)})`);
  return facts([
    ["Key", key ? sized(key) : "null"],
    ["Value", value == null ? "null (a tombstone)" : value.text === "" ? "Empty (0 bytes)" : sized(value)],
    ...headers.map(([name, payload]) => [`Header ${short({ text: name })}`, sized(payload)]),
    ["Partition", partition ?? (key ? "Chosen by the key" : "Any")],
  ]);
}
