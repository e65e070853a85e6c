// The form that produces one message.

import { field, openForm, pairs } from "./dialog.js";
import { h } from "./dom.js";
import { post, refresh } from "./server.js";

export function openProduceForm(topic) {
  const partition = h("input", { type: "number", min: "0", placeholder: "Chosen by key" });
  const key = h("input", { type: "text", placeholder: "None", autocomplete: "off" });
  const value = h("textarea", { rows: "8", spellcheck: "false" });
  const headers = h("textarea", { rows: "2", placeholder: "name: value, one per line", spellcheck: "false" });
  openForm({
    title: `Produce to ${topic}`,
    content: [field("Key", key), field("Value", value), field("Headers", headers), field("Partition", partition)],
    action: "Produce",
    async submit() {
      const sent = await post("api/messages", {
        topic,
        partition: partition.value === "" ? null : Number(partition.value),
        key: key.value === "" ? null : { text: key.value },
        value: { text: value.value },
        headers: pairs(headers.value, ":").map(([name, text]) => [name, { text }]),
      });
      refresh();
      return `Produced to partition ${sent.partition} at offset ${sent.offset}.`;
    },
  });
}
