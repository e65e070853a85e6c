// Subscriptions: a list, and the page of one of them.

import { notices } from "./command.js";
import { NO_EVENT_ACTIONS, button, readOnly } from "./dialog.js";
import { Table, Tiles, facts, h, heading, link, setChildren, tag } from "./dom.js";
import { typeList } from "./eventtypes.js";
import { count, duration, several, subscriptionState } from "./format.js";
import { pagedTable } from "./paging.js";
import { fetchJson } from "./server.js";
import { subscriptionEvents } from "./subscriptionevents.js";

const WORKER_NOTES = {
  stopped: "No worker is running, so events wait until one starts.",
  "never-started": "No worker has started yet, so events wait until one does.",
  unknown: "Pillion cannot tell whether a worker is running, because none has sent a heartbeat.",
};

const age = (ms) => (ms == null ? "–" : duration(ms / 1000));

export function subscriptionTable() {
  return new Table([
    { title: "Subscription", node: (one) => link(one.name, "subscription", one.name) },
    { title: "State", class: "words", update: (cell, one) => setChildren(cell, [tag(...subscriptionState(one))]) },
    { title: "Delivered", hint: "Since startup", class: "number optional", text: (one) => count(one.delivered) },
    { title: "Pending", class: "number", text: (one) => count(one.pending) },
    { title: "In topics", class: "number optional", text: (one) => count(one.inTopics) },
    { title: "Failing", class: "number", text: (one) => count(one.failing) },
    { title: "Discarded", class: "number optional", text: (one) => count(one.discarded) },
    { title: "Oldest", class: "number optional", text: (one) => age(one.oldestAgeMs) },
  ], { key: (one) => one.name, label: "Subscriptions", empty: "No subscription runs in this process." });
}

export function subscriptions() {
  const table = pagedTable(subscriptionTable(), "Search subscriptions", (one) => one.name);
  const update = async () => table.update((await fetchJson("api/subscriptions")).subscriptions);
  return { title: "Subscriptions", element: h("div", {}, heading("Subscriptions"), table.element), update, every: 2_000 };
}

export function subscription(name, { allowEventActions }) {
  const tiles = new Tiles(["State", "Delivered", "Pending", "In topics", "Failing", "Discarded"]);
  const problems = h("div");
  const source = h("div", { class: "card" });
  const events = subscriptionEvents(name, allowEventActions);
  const retryAll = button("Retry all", events.retryAll);
  retryAll.hidden = true;
  const types = typeList(name);
  const typeSection = h("div", { class: "spaced", hidden: true }, h("h2", { id: "types" }, "Event types"), types.element);
  const figures = h("div", {}, tiles.element, events.element, typeSection);
  const title = heading(name, { parent: link("Subscriptions", "subscriptions"), actions: allowEventActions ? retryAll : readOnly(NO_EVENT_ACTIONS) });
  const element = h("div", {}, title, problems, figures, h("h2", {}, "Delivery"), source);

  async function update() {
    const seen = await fetchJson("api/subscription", { name });
    const isStale = seen.staleForMs != null;
    setChildren(problems, [...notices(seen.problems), ...notes(seen).map((note) => h("p", { class: "notice" }, note))]);
    showTiles(tiles, seen);
    figures.classList.toggle("stale", isStale);
    setChildren(source, [facts([["Topics", seen.topics?.join(", ")], ["Topic pattern", seen.topicsPattern], ["Database", seen.database],
      ["Table", seen.table], ["Offsets", link(seen.group, "group", seen.group)]])]);
    retryAll.hidden = !seen.failing || !seen.showsEvents;
    typeSection.hidden = seen.types.length === 0;
    await Promise.all([events.update(seen), !typeSection.hidden && !isStale && types.update(seen)]);
  }
  return { title: name, element, update, every: 2_000 };
}

function notes(seen) {
  return [
    seen.staleForMs != null && `The database has not responded for ${age(seen.staleForMs)}, so the figures and lists below are stale.`,
    seen.staleForMs == null && WORKER_NOTES[seen.workers],
    seen.state === "full" && "The table has reached max.pending or max.table.bytes. New events stay in their topics until workers take some.",
    seen.standbyReason && `It is on standby: ${seen.standbyReason}.`,
    seen.missingTopics?.length && `These topics do not exist: ${seen.missingTopics.join(", ")}`,
    seen.hasDeniedTopics && "The topics that an ACL denies you, and their events, are not shown.",
    !seen.showsEvents && "Seeing the events requires the Alter permission on the cluster.",
  ].filter(Boolean);
}

function showTiles(tiles, seen) {
  const [state, tone] = subscriptionState(seen);
  tiles.set("State", state, "", tone);
  tiles.set("Delivered", count(seen.delivered), `since startup; ${several(seen.duplicates, "duplicate")} skipped`);
  tiles.set("Pending", count(seen.pending), seen.postponed ? `${count(seen.postponed)} of them postponed` : `limit ${count(seen.pendingMax)}`);
  tiles.set("In topics", count(seen.inTopics), "not yet in the table");
  tiles.set("Failing", count(seen.failing), "", seen.failing ? "bad" : "");
  tiles.set("Discarded", count(seen.discarded));
}
