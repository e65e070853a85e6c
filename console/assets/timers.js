// A connector's scheduled events: their numbers, and those that are due first.

import { notices } from "./command.js";
import { Table, Tiles, breakable, facts, h, setChildren, tag } from "./dom.js";
import { count, duration, time } from "./format.js";
import { keyLink, waitingList } from "./waiting.js";

function due({ dueMs, nowMs, error }) {
  if (error != null) return tag("rejected", "bad");
  const distance = duration(Math.abs(dueMs - nowMs) / 1000);
  return dueMs > nowMs ? `in ${distance}` : tag(`${distance} ago`, "warn");
}

const details = (timer) => [facts([["ID", timer.id], ["Topic", timer.topic], ["Due at", time(timer.dueMs)], ["Table", timer.table]]), timer.error && h("pre", {}, timer.error)];

export function scheduledEvents(name, { user }) {
  const tiles = new Tiles(["Waiting", "Released", "Overdue by", "Rejected"]);
  const problems = h("div");
  const table = new Table([
    { title: "Key", update: (cell, timer) => setChildren(cell, [keyLink(timer)]) },
    { title: "Type", update: (cell, timer) => setChildren(cell, [breakable(timer.type ?? "–")]) },
    { title: "Topic", class: "optional", text: (timer) => timer.topic },
    { title: "Due", class: "words", update: (cell, timer) => setChildren(cell, [due(timer)]) },
  ], { key: (timer) => `${timer.table} ${timer.seq}`, label: "Scheduled events", details });
  const list = waitingList({ path: "api/connector/timers", name, table, order: "that are due first", empty: "No event is scheduled." });
  const mayList = user?.isAdministrator ?? true;
  const element = h("div", { id: "timers", class: "spaced", hidden: true }, h("h2", {}, "Scheduled events"), problems, tiles.element,
    mayList ? list.element : h("p", { class: "more" }, "Seeing the events requires the Alter permission on the cluster."));

  async function update(schedule) {
    element.hidden = !schedule;
    if (!schedule) return;
    setChildren(problems, notices(schedule.problems));
    tiles.set("Waiting", count(schedule.waiting), schedule.waiting >= 1_000 ? "estimated" : "");
    tiles.set("Released", count(schedule.released), "since startup");
    tiles.set("Overdue by", duration(schedule.overdueSeconds || null));
    tiles.set("Rejected", count(schedule.failed), "by the outbox", schedule.failed ? "bad" : "");
    if (mayList) await list.update(`${schedule.waiting} ${schedule.failed}`);
  }
  return { element, update };
}
