// Subscriptions: a list, and one of them with its failing and pending events.

import { command, notices, operand } from "./command.js";
import { NO_EVENT_ACTIONS, button, openForm, readOnly } from "./dialog.js";
import { Table, Tiles, breakable, facts, h, heading, isSelected, keyedList, link, setChildren, setText, tag } from "./dom.js";
import { typeTable } from "./eventtypes.js";
import { count, duration, several, subscriptionState } from "./format.js";
import { fetchJson, post, refresh } from "./server.js";
import { keyLink, waitingList } from "./waiting.js";

const age = (ms) => (ms == null ? "–" : duration(ms / 1000));

export function subscriptionTable() {
  return new Table([
    { title: "Subscription", node: (one) => link(one.name, "subscription", one.name) },
    { title: "State", class: "words", update: (cell, one) => setChildren(cell, [tag(...subscriptionState(one))]) },
    { title: "Delivered", class: "number optional", text: (one) => count(one.delivered) },
    { title: "Pending", class: "number", text: (one) => count(one.pending) },
    { title: "In topics", class: "number optional", text: (one) => count(one.inTopics) },
    { title: "Failing", class: "number", text: (one) => count(one.failing) },
    { title: "Oldest", class: "number optional", text: (one) => age(one.oldestAgeMs) },
  ], { key: (one) => one.name, label: "Subscriptions", empty: "No subscription runs in this process." });
}

export function subscriptions() {
  const table = subscriptionTable();
  const update = async () => table.update((await fetchJson("api/subscriptions")).subscriptions);
  return { title: "Subscriptions", element: h("div", {}, heading("Subscriptions"), table.element), update, every: 2_000 };
}

export function subscription(name, { allowEventActions }) {
  const tiles = new Tiles(["State", "Delivered", "Pending", "Failing"]);
  const [problems, source, more] = [h("div"), h("div", { class: "card" }), h("p", { class: "more" })];
  const send = async (action, seq) => {
    const changed = await post(`api/subscription/${action}`, { name, seq });
    pending.read();
    refresh();
    if (changed.count === 0) return "Nothing was changed: already taken, handled or discarded.";
  };
  const failing = h("ol", { class: "story", "aria-label": "Failing events" });
  const showFailing = keyedList(failing, (item) => failingEvent(item.event, allowEventActions && send));
  const none = h("p", { class: "empty" });
  const table = pendingTable(allowEventActions && send);
  const pending = waitingList({ path: "api/subscription/events", name, table, order: "oldest", empty: "No event is pending." });
  const retryAll = button("Retry all", () => openRetryForm(send));
  retryAll.hidden = true;
  const types = typeTable();
  const typeSection = h("div", { hidden: true }, h("h2", { id: "types" }, "Event types"), types.element);
  const events = h("div", { class: "events spaced", hidden: true }, h("h2", {}, "Failing events"), failing, none, more, h("h2", { id: "pending" }, "Pending events"), pending.element);
  const element = h("div", {}, heading(name, { parent: link("Subscriptions", "subscriptions"), actions: allowEventActions ? retryAll : readOnly(NO_EVENT_ACTIONS) }),
    problems, tiles.element, events, typeSection, h("h2", {}, "Delivery"), source);

  async function update() {
    const seen = await fetchJson("api/subscription", { name });
    const notes = [
      seen.state === "full" && "The table has reached max.pending or max.table.bytes. New events stay in their topics until workers take some.",
      seen.state === "standby" && "Another process, or the replica set's leader, delivers the events.",
      seen.missingTopics?.length && `These topics do not exist: ${seen.missingTopics.join(", ")}`,
      seen.hasDeniedTopics && "The topics that an ACL denies you, and their events, are not shown.",
      !seen.failingEvents && "Seeing the events requires the Alter permission on the cluster.",
    ];
    setChildren(problems, [...notices(seen.problems), ...notes.filter(Boolean).map((note) => h("p", { class: "notice" }, note))]);
    const [state, tone] = subscriptionState(seen);
    tiles.set("State", state, "", tone);
    tiles.set("Delivered", count(seen.delivered), `${several(seen.duplicates, "duplicate")} skipped`);
    tiles.set("Pending", count(seen.pending), seen.inTopics ? `and ${count(seen.inTopics)} in the topics` : `limit ${count(seen.pendingMax)}`);
    tiles.set("Failing", count(seen.failing), seen.postponed ? `and ${count(seen.postponed)} postponed` : "", seen.failing ? "bad" : "");
    setChildren(source, [facts([["Topics", seen.topics?.join(", ")], ["Topic pattern", seen.topicsPattern], ["Database", seen.database],
      ["Table", seen.table], ["Lag", link(seen.group, "group", seen.group)]])]);
    typeSection.hidden = !seen.types?.length;
    types.update(seen.types ?? []);
    const listed = seen.failingEvents ?? [];
    events.hidden = !seen.failingEvents || seen.pending == null;
    retryAll.hidden = listed.length === 0;
    none.hidden = listed.length > 0;
    setText(none, seen.hasDeniedTopics ? "There is none that you may see." : "No event is failing.");
    showFailing(listed.map((event) => ({ key: event.seq, event })));
    more.hidden = seen.failing <= listed.length;
    setChildren(more, [`Showing the ${listed.length} with the longest backlogs. For more, run `, command(`pillion subscription failing ${operand(name)}`)]);
    if (!events.hidden) await pending.update(`${seen.pending} ${seen.failing} ${seen.postponed}`);
  }
  return { title: name, element, update, every: 2_000 };
}

const recordLink = ({ topic, partition, offset }) => link(`${topic}, partition ${partition}, offset ${offset}`, "topic", topic, "message", partition, offset);

const eventFacts = (event) => facts([
  ["Key", event.key], ["Type", event.type], ["ID", event.id], ["Seq", String(event.seq)],
  ["Record", recordLink(event)],
]);

const actions = (event, send) => send && h("div", { class: "actions" },
  (event.isFailing || (event.postponedForMs > 0 && event.retryInMs > 0)) && button("Retry", () => openRetryForm(send, event)), button("Discard", () => openDiscardForm(send, event)));

function failingEvent(first, send) {
  const progress = h("span");
  const error = h("pre");
  const element = h("li", { class: "card" }, h("div", {}, h("b", {}, keyLink(first)), h("span", {}, first.type), actions(first, send)), error, h("div", { class: "soft" }, progress, recordLink(first)));
  function update({ event }) {
    const retry = event.retryInMs ? `is retried in ${age(event.retryInMs)}` : "is ready for a worker";
    setText(progress, `Event ${event.seq} has failed ${several(event.attempts, "time")} in ${age(event.ageMs)}, holds up ${several(event.backlog, "later event")}, and ${retry}.`);
    if (!isSelected(error)) setText(error, event.error ?? "The handler reported no error.");
  }
  return { element, update };
}

function pendingState({ isFailing, blockedBy, postponedForMs }) {
  if (isFailing) return tag("failing", "bad");
  if (blockedBy != null) return tag("blocked", "warn");
  return tag(postponedForMs > 0 ? `postponed for ${age(postponedForMs)}` : "pending");
}

function pendingTable(send) {
  const details = (event) => [
    event.blockedBy != null && h("p", {}, `It waits for event ${event.blockedBy}, which has the same key and is failing.`),
    eventFacts(event), event.error && h("pre", {}, event.error), actions(event, send),
  ];
  return new Table([
    { title: "Key", node: keyLink },
    { title: "Type", node: (event) => breakable(event.type ?? "–") },
    { title: "Topic", class: "optional", text: (event) => event.topic },
    { title: "State", class: "nowrap", update: (cell, event) => setChildren(cell, [pendingState(event)]) },
    { title: "Age", class: "number optional", text: (event) => age(event.ageMs) },
  ], { key: (event) => event.seq, label: "Pending events", details });
}

function openRetryForm(send, event) {
  const content = [h("p", {}, "This ends the delay and wakes the workers."), event && eventFacts(event)];
  openForm({ title: event ? "Retry this event" : "Retry all failing events", content, action: "Retry now", submit: () => send("retry", event?.seq) });
}

function openDiscardForm(send, event) {
  const content = [h("p", {}, "The event is deleted without being handled, and later events with its key proceed. Its timeline can redeliver it while the topic has its record."), eventFacts(event)];
  openForm({ title: "Discard this event", content, action: "Discard event", isDangerous: true, submit: () => send("discard", event.seq) });
}
