// A connector's scheduled events and its recurring events.

import { notices } from "./command.js";
import { Table, Tiles, breakable, facts, h, setChildren, tag } from "./dom.js";
import { count, duration, time } from "./format.js";
import { pagedTable } from "./paging.js";
import { keyLink, shorteningNote, typeName, waitingList } from "./waiting.js";

const STALE = "The table cannot be read at the moment, so its events are not counted or listed.";

function distance(atMs, nowMs) {
  const text = duration(Math.abs(atMs - nowMs) / 1000);
  return atMs > nowMs ? `in ${text}` : tag(`${text} ago`, "warn");
}

function details(timer) {
  const note = shorteningNote(timer);
  return [
    facts([["ID", timer.id], ["Topic", timer.topic], ["Due at", time(timer.dueMs)], ["Table", timer.table]]),
    timer.error && h("pre", {}, timer.error),
    note && h("p", { class: "more" }, note),
  ];
}

function timerTable() {
  const due = ({ dueMs, nowMs, error }) => (error == null ? distance(dueMs, nowMs) : tag("rejected", "bad"));
  return new Table([
    { title: "Key", update: (cell, timer) => setChildren(cell, [keyLink(timer)]) },
    { title: "Type", update: (cell, timer) => setChildren(cell, [typeName(timer)]) },
    { title: "Topic", class: "optional", text: (timer) => timer.topic },
    { title: "Due", class: "words", update: (cell, timer) => setChildren(cell, [due(timer)]) },
  ], { key: (timer) => `${timer.table} ${timer.seq}`, label: "Scheduled events", details });
}

function recurringTable() {
  const nextRun = ({ nextRunMs, error }) => {
    if (error != null) return [tag("failing", "bad")];
    return nextRunMs == null ? ["unknown"] : [time(nextRunMs).slice(0, 16), nextRunMs < Date.now() - 60_000 ? tag("overdue", "warn") : ""];
  };
  const recurringDetails = ({ cron, timeZone, error }) => [facts([["Cron", cron], ["Time zone", timeZone]]), error && h("pre", {}, error)];
  return new Table([
    { title: "Name", node: (event) => breakable(event.name) },
    { title: "Type", node: typeName },
    { title: "Cron", class: "optional", text: (event) => `${event.cron} (${event.timeZone})` },
    { title: "Next run", hint: "In your time zone", class: "words", update: (cell, event) => setChildren(cell, nextRun(event)) },
  ], { key: (event) => event.name, label: "Recurring events", details: recurringDetails });
}

export function scheduledEvents(name, { user }) {
  const tiles = new Tiles(["Waiting", "Released", "Overdue by", "Rejected"]);
  const problems = h("div");
  const list = waitingList({ path: "api/connector/timers", name, view: timerTable(), empty: "No event is scheduled." });
  const mayList = user?.isAdministrator ?? true;
  const recurring = pagedTable(recurringTable(), "Search recurring events", (event) => `${event.name} ${event.type}`);
  const recurringSection = h("div", { id: "recurring", class: "spaced", hidden: true }, h("h2", {}, "Recurring events"), recurring.element);
  const element = h("div", { id: "timers", class: "spaced", hidden: true }, h("h2", {}, "Scheduled events"), problems, tiles.element,
    mayList ? list.element : h("p", { class: "more" }, "Seeing the events requires the Alter permission on the cluster."), recurringSection);

  async function update(schedule) {
    element.hidden = !schedule;
    if (!schedule) return;
    const { waiting, failed, overdueSeconds } = schedule.isStale ? {} : schedule;
    setChildren(problems, [...notices(schedule.problems), ...(schedule.isStale ? [h("p", { class: "notice" }, STALE)] : [])]);
    tiles.set("Waiting", count(waiting), waiting >= 1_000 ? "estimated" : "");
    tiles.set("Released", count(schedule.released), "since startup");
    tiles.set("Overdue by", duration(overdueSeconds || null));
    tiles.set("Rejected", count(failed), "by the outbox", failed ? "bad" : "");
    recurringSection.hidden = schedule.recurring.length === 0;
    await recurring.update(schedule.recurring);
    list.element.hidden = schedule.isStale;
    if (mayList && !schedule.isStale) await list.update(`${waiting} ${failed}`);
  }
  return { element, update };
}
