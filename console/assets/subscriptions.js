// Subscriptions: a list, and one of them with its failing events.

import { button, openForm, readOnly } from "./dialog.js";
import { Table, Tiles, facts, h, heading, link, notices, setChildren, setText, tag } from "./dom.js";
import { count, duration, several } from "./format.js";
import { fetchJson, post, refresh } from "./server.js";

const kinds = { delivering: "good", starting: "warn", full: "warn", degraded: "warn", waiting: "bad", paused: "bad" };
const stateText = ({ state }) => (state === "paused" ? "failed, retrying" : state);
const age = (ms) => (ms == null ? "–" : duration(ms / 1000));

export function subscriptionTable() {
  return new Table([
    { title: "Subscription", node: (one) => link(one.name, "subscription", one.name) },
    { title: "State", class: "words", update: (cell, one) => setChildren(cell, [tag(stateText(one), kinds[one.state])]) },
    { title: "Delivered", class: "number optional", text: (one) => count(one.delivered) },
    { title: "Pending", class: "number", text: (one) => count(one.pending) },
    { title: "Failing", class: "number", text: (one) => count(one.failing) },
    { title: "Oldest", class: "number optional", text: (one) => age(one.oldestAgeMs) },
  ], { key: (one) => one.name, label: "Subscriptions", empty: "No subscription runs in this process." });
}

export function subscriptions() {
  const table = subscriptionTable();
  const update = async () => table.update((await fetchJson("api/subscriptions")).subscriptions);
  return { title: "Subscriptions", element: h("div", {}, heading("Subscriptions"), table.element), update, every: 2_000 };
}

export function subscription(name, { allowWrites }) {
  const tiles = new Tiles(["State", "Delivered", "Pending", "Failing"]);
  const [problems, source, more] = [h("div"), h("div", { class: "card" }), h("p", { class: "more" })];
  const send = async (action, seq) => {
    const changed = await post(`api/subscription/${action}`, { name, seq });
    refresh();
    if (changed.count === 0) return "Nothing was changed: already taken, handled or discarded.";
  };
  const failing = eventTable("Failing events", "No event is failing.", allowWrites && send);
  const oldest = eventTable("Oldest event", "No event is pending.", allowWrites && send);
  const retryAll = button("Retry all", () => openRetryForm(send));
  retryAll.hidden = true;
  const events = h("div", { class: "events spaced", hidden: true }, h("h2", {}, "Failing events"), failing.element, more, h("h2", {}, "Oldest event"), oldest.element);
  const element = h("div", {}, heading(name, { parent: link("Subscriptions", "subscriptions"), actions: allowWrites ? retryAll : readOnly() }),
    problems, tiles.element, events, h("h2", {}, "Delivery"), source);

  async function update() {
    const seen = await fetchJson("api/subscription", { name });
    const notes = [
      seen.state === "full" && "The table has reached max.pending. New events stay in their topics until workers take some.",
      seen.state === "standby" && "Another process, or the replica set's leader, delivers the events.",
      seen.missingTopics?.length && `These topics do not exist: ${seen.missingTopics.join(", ")}`,
      seen.hasDeniedTopics && "The topics that an ACL denies you, and their events, are not shown.",
      !seen.failingEvents && "Seeing the events requires the Alter permission on the cluster.",
    ];
    setChildren(problems, [...notices(seen.problems), ...notes.filter(Boolean).map((note) => h("p", { class: "notice" }, note))]);
    tiles.set("State", stateText(seen), "", kinds[seen.state]);
    tiles.set("Delivered", count(seen.delivered), `${several(seen.duplicates, "duplicate")} skipped`);
    tiles.set("Pending", count(seen.pending), `limit ${count(seen.pendingMax)}`);
    tiles.set("Failing", count(seen.failing), "", seen.failing ? "bad" : "");
    setChildren(source, [facts([["Topics", seen.topics?.join(", ")], ["Topic pattern", seen.topicsPattern], ["Database", seen.database],
      ["Table", seen.table], ["Lag", link(seen.group, "group", seen.group)]])]);
    const listed = seen.failingEvents ?? [];
    events.hidden = !seen.failingEvents || seen.pending == null;
    retryAll.hidden = listed.length === 0;
    const none = seen.hasDeniedTopics && "There is none that you may see.";
    failing.update(listed, none);
    oldest.update(seen.oldest ? [seen.oldest] : [], none);
    more.hidden = seen.failing <= listed.length;
    setText(more, `Showing the ${listed.length} with the longest backlogs. For more, run: pillion subscription failing ${name}`);
  }
  return { title: name, element, update, every: 2_000 };
}

const eventFacts = (event) => facts([
  ["Key", event.key], ["Type", event.type], ["ID", event.id], ["Seq", String(event.seq)],
  ["Record", link(`${event.topic}, partition ${event.partition}, offset ${event.offset}`, "topic", event.topic, "message", event.partition, event.offset)],
]);

function eventTable(label, empty, send) {
  return new Table([
    { title: "Key", text: (event) => event.key },
    { title: "Backlog", class: "number", hint: "Later events with this key", text: (event) => count(event.backlog) },
    { title: "Attempts", class: "number optional", text: (event) => count(event.attempts) },
    { title: "Age", class: "number nowrap optional", text: (event) => age(event.ageMs) },
    { title: "Retry in", class: "number nowrap optional", text: (event) => age(event.retryInMs || null) },
    { title: "Error", class: "clip optional", text: (event) => event.error },
    send && { title: "Actions", update: (cell, event) => setChildren(cell, [h("div", { class: "actions" },
      event.attempts > 0 && button("Retry", () => openRetryForm(send, event)), button("Discard", () => openDiscardForm(send, event)))]) },
  ].filter(Boolean), { key: (event) => event.seq, label, empty, details: (event) => [eventFacts(event), event.error && h("pre", {}, event.error)] });
}

function openRetryForm(send, event) {
  const content = [h("p", {}, "This ends the backoff and wakes the workers."), event && eventFacts(event)];
  openForm({ title: event ? "Retry this event" : "Retry all failing events", content, action: "Retry now", submit: () => send("retry", event?.seq) });
}

function openDiscardForm(send, event) {
  const content = [h("p", {}, "The event is deleted without being handled, and later events with its key proceed. Its record stays in the topic."), eventFacts(event)];
  openForm({ title: "Discard this event", content, action: "Discard event", isDangerous: true, submit: () => send("discard", event.seq) });
}
