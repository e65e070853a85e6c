// The form that gives one event to one subscription again.

import { openForm } from "./dialog.js";
import { facts } from "./dom.js";

/**
 * Opens the form for one record that a subscription has received.
 * @param {{ name: string, topic: string, partition: number, offset: number }} record `name` is the subscription's.
 * @returns {Promise<void>}
 */
export async function openRedeliverForm({ name, topic, partition, offset }) {
  async function submit(send) {
    await send("api/subscription/redeliver", { name, topic, partition, offset });
  }
  const content = facts([["Subscription", name], ["Record", `${topic} ${partition}:${offset}`]]);
  openForm({ title: "Redeliver this event", content, action: "Redeliver event", submit });
}
