// A subscription's failing, pending and discarded events, and the forms that retry or discard one.

import { button, openForm } from "./dialog.js";
import { Table, facts, h, isSelected, keyedList, link, setChildren, setText, tag } from "./dom.js";
import { duration, several, time } from "./format.js";
import { short } from "./payload.js";
import { openRedeliverForm } from "./redeliver.js";
import { refresh } from "./server.js";
import { keyLink, shorteningNote, typeName, waitingList } from "./waiting.js";

const age = (ms) => duration(ms / 1000);
// A restore of the tables gives numbers to other events.
const rowKey = ({ seq, topic, partition, offset }) => JSON.stringify([seq, topic, partition, offset]);

/**
 * Creates the three lists of a subscription's page.
 * @param {string} name The subscription's name.
 * @param {boolean} allowEventActions
 * @returns {{ element: HTMLElement, update: (seen: object) => Promise<void>, retryAll: () => void }}
 *   `update` takes the response of /api/subscription.
 */
export function subscriptionEvents(name, allowEventActions) {
  const forms = allowEventActions ? { retry: (event) => openRetryForm(change, event), discard: (event) => openDiscardForm(change, event), redeliver } : null;
  const failing = waitingList({ path: "api/subscription/failing", name, view: failingCards(forms), empty: "No event is failing." });
  const pending = waitingList({ path: "api/subscription/events", name, view: pendingTable(forms), empty: "No event is pending." });
  const discarded = waitingList({ path: "api/subscription/discarded", name, view: discardedTable(forms), empty: "No discarded event is listed. The list omits expired discards, and those made with pillion 0.5.0 or earlier." });
  const section = (id, title, list) => h("section", { id, class: "spaced" }, h("h2", {}, title), list.element);
  const element = h("div", { hidden: true },
    section("failing", "Failing events", failing), section("pending", "Pending events", pending), section("discarded", "Discarded events", discarded));

  // Without an event, the action applies to all failing ones. A refusal also means that the lists are out of date.
  async function change(send, action, event) {
    const record = event && { topic: event.topic, partition: event.partition, offset: event.offset };
    try {
      return await send(`api/subscription/${action}`, { name, seq: event?.seq, record });
    } finally {
      for (const list of [failing, pending, discarded]) list.invalidate();
      refresh();
    }
  }

  function redeliver({ topic, partition, offset }) {
    return openRedeliverForm({ name, topic, partition, offset });
  }

  async function update(seen) {
    element.hidden = !seen.showsEvents || seen.pending == null;
    if (element.hidden || seen.staleForMs != null) return;
    await Promise.all([failing.update(seen.failing), pending.update(`${seen.pending} ${seen.failing} ${seen.postponed}`), discarded.update(seen.discarded)]);
  }
  return { element, update, retryAll: () => openRetryForm(change) };
}

const recordLink = ({ topic, partition, offset }) => link(`${topic}, partition ${partition}, offset ${offset}`, "topic", topic, "message", partition, offset);

function eventFacts(event) {
  const note = shorteningNote(event);
  const record = event.offset == null ? event.topic : recordLink(event);
  const list = facts([
    ["Key", event.key], ["Type", event.type], ["ID", event.id], ["Seq", event.seq?.toString()], ["Record", record],
    ["Discarded", event.discardedAtMs && time(event.discardedAtMs)],
  ]);
  return h("div", {}, list, note && h("p", { class: "more" }, note));
}

function actions(event, forms) {
  const isDelayed = event.isFailing || (event.postponedForMs > 0 && event.retryInMs > 0);
  return forms && h("div", { class: "actions" }, isDelayed && button("Retry", () => forms.retry(event)), button("Discard", () => forms.discard(event)));
}

function failingCards(forms) {
  const cards = h("ol", { class: "story", "aria-label": "Failing events" });
  const none = h("p", { class: "empty", hidden: true });
  const show = keyedList(cards, ({ event }) => failingCard(event, forms));
  function update(events, empty) {
    show(events.map((event) => ({ key: rowKey(event), event })));
    none.hidden = events.length > 0;
    setChildren(none, [empty].flat());
  }
  return { element: h("div", {}, cards, none), update };
}

function failingCard(first, forms) {
  const progress = h("span");
  const error = h("pre");
  const note = h("span");
  const title = h("div", {}, h("b", {}, keyLink(first)), h("span", {}, first.type), actions(first, forms));
  const element = h("li", { class: "card" }, title, error, h("div", { class: "soft" }, progress, note, recordLink(first)));
  function update({ event }) {
    const retry = event.retryInMs ? `is due for a retry in ${age(event.retryInMs)}` : "is ready for a worker";
    setText(progress, `This event (seq ${event.seq}) has failed ${several(event.attempts, "time")} in ${age(event.ageMs)}, holds up ${several(event.backlog, "later event")}, and ${retry}.`);
    setText(note, shorteningNote(event));
    note.hidden = !note.textContent;
    if (!isSelected(error)) setText(error, event.error ?? "The handler reported no error.");
  }
  return { element, update };
}

function pendingState({ isFailing, blockedBy, postponedForMs }) {
  if (isFailing) return tag("failing", "bad");
  if (blockedBy != null) return tag("blocked", "warn");
  return tag(postponedForMs > 0 ? `postponed for ${age(postponedForMs)}` : "pending");
}

function pendingTable(forms) {
  const details = (event) => [
    event.blockedBy != null && h("p", {}, `It waits for the event with seq ${event.blockedBy}, which has the same key and is failing.`),
    eventFacts(event), event.error && h("pre", {}, event.error), actions(event, forms),
  ];
  return new Table([
    { title: "Key", node: keyLink },
    { title: "Type", node: typeName },
    { title: "Topic", class: "optional", text: (event) => event.topic },
    { title: "State", class: "words", update: (cell, event) => setChildren(cell, [pendingState(event)]) },
    { title: "Age", class: "number optional", text: (event) => age(event.ageMs) },
  ], { key: rowKey, label: "Pending events", details });
}

function discardedTable(forms) {
  const details = (event) => [eventFacts(event), h("pre", {}, event.reason ?? "No reason was given.")];
  const redeliver = (event) => event.offset != null && h("div", { class: "actions" }, button("Redeliver", () => forms.redeliver(event)));
  return new Table([
    { title: "Key", node: keyLink },
    { title: "Type", node: typeName },
    { title: "Topic", class: "optional", text: (event) => event.topic },
    { title: "Reason", class: "optional", text: (event) => event.reason && short({ text: event.reason }) },
    { title: "Discarded", class: "optional nowrap", text: (event) => `${age(Math.max(event.nowMs - event.discardedAtMs, 1_000))} ago` },
    ...(forms ? [{ title: "Action", class: "nowrap", node: redeliver }] : []),
  ], { key: (event) => JSON.stringify([event.topic, event.partition, event.offset, event.id, event.discardedAtMs]), label: "Discarded events", details });
}

function openRetryForm(change, event) {
  const effect = event ? "This ends the event's delay, so that a worker can take it." : "This ends the delay of every event that is failing when you confirm.";
  openForm({
    title: event ? "Retry this event" : "Retry all failing events",
    content: [h("p", {}, effect), event && eventFacts(event)],
    action: "Retry now",
    submit: async (send) => (await change(send, "retry", event)).message,
  });
}

function openDiscardForm(change, event) {
  const effect = "The event is not handled, and later events with its key proceed. You can redeliver it from the list of discarded events while its topic has the record.";
  async function submit(send) {
    await change(send, "discard", event);
  }
  openForm({ title: "Discard this event", content: [h("p", {}, effect), eventFacts(event)], action: "Discard event", isDangerous: true, submit });
}
