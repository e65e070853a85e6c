// The form that gives one event to one subscription again. It shows the event's current state, and sends that state's version.

import { openForm } from "./dialog.js";
import { facts, h } from "./dom.js";
import { time } from "./format.js";
import { short, show } from "./payload.js";
import { Refusal, fetchJson, refresh } from "./server.js";

const TITLE = "Redeliver this event";
const ACTION = "Redeliver event";

// A second click must not open a second form while the first one is being read.
let isOpening = false;

/**
 * Reads the state of a record's event in a subscription, and opens the form. A failure is shown in the form's place.
 *
 * @param {{ name: string, topic: string, partition: number, offset: number | string }} record `name` is the subscription's.
 * @returns {Promise<void>}
 */
export async function openRedeliverForm({ name, topic, partition, offset }) {
  if (isOpening) return;
  const record = { name, topic, partition, offset };
  const view = location.hash;
  const opener = document.activeElement;
  isOpening = true;
  opener?.setAttribute("aria-busy", "true");
  const { event, error } = await fetchJson("api/subscription/redelivery", record).then((found) => ({ event: found }), (reason) => ({ error: reason }));
  opener?.removeAttribute("aria-busy");
  isOpening = false;
  if (location.hash !== view) return;
  if (error) openRefusal([], error.message);
  else if (!event.canRedeliver) openRefusal(eventFacts(record, event), event.standing);
  else openConfirmation(record, event);
}

function openConfirmation(record, event) {
  const standing = h("p", { class: event.mayRepeat ? "notice standing" : "standing" }, event.standing);
  const content = [
    h("p", {}, `Only ${record.name} gets this event again.`),
    standing,
    event.laterEvents && h("p", { class: "notice later-events" }, event.laterEvents),
    ...eventFacts(record, event),
  ];
  async function submit(send) {
    // The sentence stays only as long as it is known to be true.
    standing.hidden = true;
    const { wasHeld } = await send("api/subscription/redeliver", { ...record, version: event.version }).catch((error) => {
      standing.hidden = !(error instanceof Refusal) || error.status === 409;
      throw error;
    });
    refresh();
    const order = wasHeld ? " A handler is still running for its key, so it may run after further events of that key." : "";
    return `The event was added to the queue of ${record.name}.${order} Its timeline shows the outcome.`;
  }
  openForm({ title: TITLE, content, action: ACTION, isDangerous: event.mayRepeat || event.laterEvents != null, submit });
}

// The page that has offered the redelivery may be out of date, so it is read again.
function openRefusal(content, reason) {
  const { form, report } = openForm({ title: TITLE, content, action: ACTION, submit: async () => {} });
  form.querySelector("button.main").disabled = true;
  report(reason, "bad");
  refresh();
}

function eventFacts({ topic, partition, offset }, event) {
  const list = facts([
    ["Type", event.type],
    ["Key", event.key && short(event.key)],
    ["ID", event.id],
    ["Sent", event.timestampMs == null ? null : time(event.timestampMs)],
    ["Record", `${topic} ${partition}:${offset}`],
  ]);
  const download = event.mayDownload ? `api/message/download?${new URLSearchParams({ topic, partition, offset, field: "value" })}` : undefined;
  return [list, show(event.payload, { download })];
}
