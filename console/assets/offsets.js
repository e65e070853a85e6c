// The form that resets a consumer group's offsets, with a preview.

import { field, openForm } from "./dialog.js";
import { Table, h } from "./dom.js";
import { count } from "./format.js";
import { post, refresh } from "./server.js";

export function openResetForm(group, topics) {
  const option = (value, text) => h("option", { value }, text);
  const topic = h("select", { name: "topic" }, topics.map((name) => option(name, name)));
  const partition = h("input", { name: "partition", type: "number", min: "0", placeholder: "All partitions" });
  const to = h("select", { name: "to" }, option("earliest", "Earliest offset"), option("latest", "Latest offset"), option("offset", "Specific offset"), option("time", "Point in time"));
  const inputs = {
    offset: h("input", { name: "offset", type: "number", min: "0", value: "0", required: true }),
    time: h("input", { name: "time", type: "datetime-local", step: "1", required: true }),
  };
  const table = new Table([
    { title: "Partition", text: (one) => String(one.partition) },
    { title: "Current offset", class: "number", text: (one) => count(one.committed) },
    { title: "New offset", class: "number", text: (one) => count(one.offset) },
  ], { key: (one) => one.partition, label: "Preview", empty: "No preview is available." });
  const send = (dryRun) => post("api/group/reset-offsets", {
    group,
    topic: topic.value,
    partition: partition.value === "" ? null : Number(partition.value),
    to: { offset: { offset: Number(inputs.offset.value) }, time: { time: Date.parse(inputs.time.value) } }[to.value] ?? to.value,
    dryRun,
  });
  const { form, report } = openForm({
    title: `Reset the offsets of ${group}`,
    content: [field("Topic", topic), field("Partition", partition), field("Reset to", to), field("Offset", inputs.offset), field("Local time", inputs.time), table.element],
    action: "Reset offsets",
    isDangerous: true,
    async submit() {
      await send(false);
      refresh();
    },
  });
  let latest = 0;
  async function preview() {
    for (const [name, input] of Object.entries(inputs)) input.parentElement.hidden = input.disabled = to.value !== name;
    const mine = ++latest;
    const { partitions = [], error } = form.checkValidity() ? await send(true).catch((error) => ({ error })) : {};
    if (mine !== latest) return;
    table.update(partitions);
    report(error?.message ?? "", "bad");
  }
  form.addEventListener("input", preview);
  preview();
}
