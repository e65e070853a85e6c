// The form that replays a dead letter. It shows the values that will be sent, and reports what became of the event.

import { field, openForm } from "./dialog.js";
import { h, link, setChildren } from "./dom.js";
import { bytes, several } from "./format.js";
import { short } from "./payload.js";
import { fetchJson } from "./server.js";

const LATER_EVENTS_SHOWN = 3;
const BLOCKING = "Pillion refuses an event that it knows would fail again. If the event fails for another reason, the connector stops at it, and all its later events wait. You cannot undo that in the console.";

/**
 * Reads the letter's current values and the later events of its key, and then opens the form.
 *
 * @param {object} letter A row of `api/dead-letters`.
 * @param {{ connector?: string, topic?: string, partition: number, offset: number, letter: string, state: string | null }} seen
 *   The letter's address and state, as the requests take them.
 * @param {() => void} onSent Is called after each attempt, whatever its result.
 * @returns {Promise<void>}
 */
export async function openReplayForm(letter, seen, onSent) {
  const page = location.hash;
  const { values, roles, destination, failureBlocks } = await fetchJson("api/dead-letter", seen);
  const editors = values.columns.map((column) => editor(column, roles));
  const editorOf = (role) => editors.find(({ name }) => name === roles[role]);
  const main = new Set(["route", "key", "type", "payload"].map(editorOf).filter(Boolean));
  const others = editors.filter((one) => !main.has(one));
  const topic = seen.connector ? null : h("input", { name: "topic", placeholder: destination });
  const later = h("p", { class: "notice" });
  const key = editorOf("key");
  const route = editorOf("route")?.input ?? topic;
  const initialRoute = route?.value;
  // The row may have been given another key since it failed.
  const currentKey = () => key?.input.value || letter.key;

  async function checkLaterEvents() {
    const wanted = currentKey();
    // The topic of an edited route is unknown here, so every topic counts.
    const warning = await laterEvents(letter, wanted, route?.value === initialRoute ? destination : null);
    if (wanted === currentKey()) setChildren(later, warning);
  }
  await checkLaterEvents();
  if (location.hash !== page) return;
  key?.input.addEventListener("change", checkLaterEvents);
  route?.addEventListener("change", checkLaterEvents);

  async function submit(send) {
    const edits = editors.filter((one) => one.isEdited()).map(({ name, input }) => [name, input.value]);
    const correction = seen.connector ? { columns: edits, version: values.version } : { ...Object.fromEntries(edits), topic: topic.value || null };
    return resultText(await send("api/dead-letters/replay", { ...seen, correction }).finally(onSent), letter);
  }

  const content = [
    h("p", { class: "notice" }, `It failed because: ${letter.reason}`),
    later,
    h("p", {}, effect(letter, seen, values)),
    failureBlocks && h("p", {}, BLOCKING),
    topic && field("topic", topic),
    ...[...main].map((one) => one.element),
    others.length > 0 && h("details", { open: others.some((one) => one.input.required) }, h("summary", {}, "Other columns"), others.map((one) => one.element)),
  ];
  openForm({ title: `Replay ${letter.eventType ?? "dead letter"}`, content, action: "Replay now", submit });
}

function effect(letter, seen, values) {
  if (!seen.connector) return "The record is produced again with these values, which you can correct first.";
  if (values.isStored) return `These are the current values of the event's row in ${letter.origin}. The row is written again with them, and you can correct them first.`;
  return `These values come from the dead letter, because the outbox has no row for the event. They are sent through ${letter.origin} again, and you can correct them first.`;
}

function editor(column, roles) {
  const { name, text, isLost } = column;
  const isWhole = !isLost && (column.bytes == null || (text != null && new TextEncoder().encode(text).length === column.bytes));
  const isMultiline = name === roles.payload || /[\r\n]/.test(text ?? "");
  const placeholder = !isWhole ? !isLost && "Unchanged" : column.bytes == null && "NULL";
  const input = h(isMultiline ? "textarea" : "input", { name, placeholder, required: isLost, readonly: name === roles.id });
  input.value = isWhole ? text ?? "" : "";
  // The browser normalizes line ends, which must not count as an edit.
  const initial = input.value;
  const note = explanation(column, isWhole, name === roles.payload);
  return { name, input, element: field(name, [input, note && h("small", {}, note)]), isEdited: () => input.value !== initial };
}

function explanation({ text, bytes: length, isLost }, isWhole, isPayload) {
  if (isLost) return "The dead letter does not have this value in full, and its original is gone. Enter the value to replay the event.";
  if (isWhole) return isPayload && length == null ? "The event has no payload." : null;
  const unchanged = "It is sent unchanged unless you enter a replacement.";
  if (text == null) return `The value has ${bytes(length)} of binary data. ${unchanged}`;
  return `The value has ${bytes(length)}, which is too large to edit here. ${unchanged} It begins with ${short({ text, bytes: length, cut: true })}`;
}

// Returns the content of a warning, which is empty if the key is known to have no later events.
async function laterEvents(letter, key, topic) {
  if (!key) return [];
  const unknown = "Later events with this key may have been published";
  if (key.endsWith("…")) return [`${unknown}. The key is too long to look up.`];
  const timelineLink = link("See the timeline.", "timeline", key);
  let timeline;
  try {
    timeline = await fetchJson("api/timeline", { q: key });
  } catch (error) {
    return [`${unknown}, and they could not be looked up (${error.message}). `, timelineLink];
  }
  // The events of one transaction share their time, so those count too.
  const sinceMs = (letter.first ?? letter).timestampMs;
  const hasKey = (event) => event.key === key || (event.key?.endsWith("…") && key.startsWith(event.key.slice(0, -1)));
  const isOther = (event) => event.kind === "record" && (event.id == null || event.id !== letter.id);
  const events = timeline.events.filter((event) => isOther(event) && hasKey(event) && event.timestampMs >= sinceMs && (topic == null || event.source === topic));
  const isComplete = timeline.completeTopics === timeline.topics && timeline.omitted === 0;
  if (events.length === 0) return isComplete ? [] : [`${unknown}, because not all topics could be searched. `, timelineLink];
  const named = events.slice(0, LATER_EVENTS_SHOWN).map(describe).join("; ") + (events.length > LATER_EVENTS_SHOWN ? "; and more" : "");
  const overtaken = h("b", {}, `The event will arrive after ${several(events.length, "later event")} with its key: `);
  return [overtaken, `${named}. Check that it still makes sense. `, timelineLink];
}

function describe({ eventType, source, consumers }) {
  const handlers = consumers.filter((consumer) => consumer.outcome === "handled").map((consumer) => consumer.name);
  return `${eventType ?? "a record"} in ${source}${handlers.length > 0 ? `, handled by ${handlers.join(" and ")}` : ""}`;
}

// Only a published event is a success.
function resultText({ result, connectorFailure, warning }, letter) {
  const note = warning ? ` Warning: ${warning}` : "";
  if (result.kind === "published") return `The event was published to ${result.topic}.${note}`;
  if (result.kind === "failed-again") {
    throw new Error(`The event failed again, and is now dead letter ${result.partition}:${result.offset}: ${result.reason}.${note}`);
  }
  const next = connectorFailure ? `The connector has failed: ${connectorFailure}.` : "Its timeline will show the result.";
  throw new Error(`The event was written to ${letter.origin} again, but has not been seen in its topic yet. ${next}${note}`);
}
