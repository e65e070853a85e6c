// The form that resets a consumer group's offsets, with a preview.

import { field, openForm } from "./dialog.js";
import { Table, h } from "./dom.js";
import { count, several } from "./format.js";
import { Refusal, post, refresh } from "./server.js";

export function openResetForm(group, topics) {
  const option = (value, text) => h("option", { value }, text);
  const topic = h("select", { name: "topic" }, topics.map((name) => option(name, name)));
  const partition = h("input", { name: "partition", type: "number", min: "0", max: "2147483647", placeholder: "All partitions" });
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
  // The request that the table previews, with the preview's rows.
  let shown = null;
  let latest = 0;
  const wanted = () => ({
    group,
    topic: topic.value,
    partition: partition.value === "" ? null : Number(partition.value),
    to: { offset: { offset: Number(inputs.offset.value) }, time: { time: Date.parse(inputs.time.value) } }[to.value] ?? to.value,
  });
  const { form, report } = openForm({
    title: `Reset the offsets of ${group}`,
    content: [field("Topic", topic), field("Partition", partition), field("Reset to", to), field("Offset", inputs.offset), field("Local time", inputs.time), table.element],
    action: "Reset offsets",
    isDangerous: true,
    async submit(send) {
      if (!shown) {
        await preview();
        throw new Error("Nothing was reset, because there was no preview yet. Check it, and submit the form again.");
      }
      const done = await send("api/group/reset-offsets", shown).catch(async (error) => {
        if (error instanceof Refusal) await preview().catch(() => {});
        throw error;
      });
      refresh();
      return `Reset ${several(done.partitions.length, "partition")} of ${topic.value} to the new offsets.`;
    },
  });

  async function preview() {
    const mine = ++latest;
    const request = wanted();
    shown = null;
    table.update([]);
    if (!form.checkValidity()) return;
    const { partitions } = await post("api/group/reset-offsets", { ...request, dryRun: true });
    if (mine !== latest) return;
    shown = { ...request, previewed: partitions };
    table.update(partitions);
  }

  function edited() {
    for (const [name, input] of Object.entries(inputs)) input.parentElement.hidden = input.disabled = to.value !== name;
    const mine = latest + 1;
    report("", "");
    preview().catch((error) => mine === latest && report(error.message, "bad"));
  }
  form.addEventListener("input", edited);
  edited();
}
