// Connectors: a list, and one of them with its slot, its tables, its lag over time and its dead letters.

import { Chart, rates } from "./chart.js";
import { withCode } from "./command.js";
import { deadLetters } from "./deadletters.js";
import { button, openForm, readOnly } from "./dialog.js";
import { Table, Tiles, breakable, facts, h, heading, link, nameLink, setChildren, setText } from "./dom.js";
import { bytes, count, lagTime, rate, retainedWal, several, stateOf, time } from "./format.js";
import { connectorTable } from "./overview.js";
import { pagedList, pagedTable } from "./paging.js";
import { Refusal, fetchJson, refresh } from "./server.js";
import { scheduledEvents } from "./timers.js";

// Reading the health queries PostgreSQL and the brokers.
const HEALTH_MAX_AGE_MS = 10_000;

export function connectors() {
  const table = pagedTable(connectorTable(), "Search connectors", (one) => one.name);
  async function update() {
    await table.update((await fetchJson("api/connectors")).connectors);
  }
  return { title: "Connectors", element: h("div", {}, heading("Connectors"), table.element), update, every: 2_000 };
}

export function connector(name, settings) {
  const tiles = new Tiles(["State", "Published", "Lag", "Retained WAL", "Dead letters", "Sessions"]);
  const charts = h("div", { class: "charts" });
  const published = new Chart("Published", ["Events/s"], rate);
  const lag = new Chart("Lag", ["Unconfirmed WAL"], bytes, 1024);
  const kept = new Chart("Retained WAL", ["Slot"], bytes, 1024);
  const [notice, parts] = [h("p", { class: "notice bad", hidden: true }), h("div", { class: "columns" })];
  const letters = deadLetters({ connector: name }, settings);
  const captured = capturedTables(name);
  const scheduled = scheduledEvents(name, settings);
  const pause = button("Pause", () => openPauseForm(name));
  const resume = button("Resume", () => openResumeForm(name), "main");
  pause.hidden = resume.hidden = true;
  const mayPause = settings.allowWrites && (settings.user?.isAdministrator ?? true);
  const actions = mayPause ? h("div", { class: "actions" }, pause, resume) : settings.allowWrites || settings.allowEventActions ? null : readOnly();
  const element = h("div", {}, heading(name, { parent: link("Connectors", "connectors"), actions }), notice, tiles.element,
    captured.element, charts, parts, h("h2", { id: "letters" }, "Dead letters"), letters.element, scheduled.element);
  const own = [];
  let health = null;
  // The time at which the health was read, and the connector's state then.
  let healthRead = { atMs: -Infinity, state: null };
  let letterCounts = null;

  async function updateHealth(seen) {
    const state = `${seen.state} ${seen.sessions}`;
    if (state !== healthRead.state || performance.now() - healthRead.atMs > HEALTH_MAX_AGE_MS) {
      health = (await fetchJson("api/connector", { name })).health;
      healthRead = { atMs: performance.now(), state };
      if (!seen.isPolling) tiles.set("Retained WAL", retainedWal(seen), limit(health.slot));
    }
    setChildren(parts, sections({ ...seen, health }));
  }

  function updateLetters(seen) {
    const counts = `${seen.deadLetters} ${seen.openDeadLetters}`;
    if (counts !== letterCounts) letters.invalidate();
    letterCounts = counts;
    return letters.update();
  }

  async function update() {
    const [all, samples] = await Promise.all([fetchJson("api/connectors"), fetchJson("api/history")]);
    const seen = all.connectors.find((one) => one.name === name);
    if (!seen) throw new Refusal(404, "The connector does not exist.");
    const [state, kind] = stateOf(seen);
    // One that polls keeps no WAL: what is behind are rows of the table.
    if (!charts.firstChild) charts.append(published.element, ...(seen.isPolling ? [] : [lag.element, kept.element]));
    const waiting = health?.polling?.rowsWaiting;
    const isSuspended = seen.suspendedSinceMs != null;
    [pause.hidden, resume.hidden] = [isSuspended, !isSuspended];
    const failure = seen.paused ? `Failed at ${time(seen.paused.sinceMs)} and is being retried: ${seen.paused.reason}` : seen.lastError;
    const problem = isSuspended ? `Paused since ${time(seen.suspendedSinceMs)}. New events wait in PostgreSQL until the connector is resumed.` : failure;
    notice.classList.toggle("bad", !isSuspended);
    notice.hidden = !problem;
    setChildren(notice, withCode(problem ?? ""));
    tiles.set("State", state, seen.paused ? several(seen.paused.attempts, "failed attempt") : "", kind);
    tiles.set("Published", count(seen.published), "since startup");
    const unconfirmed = seen.lagBytes == null ? "" : `${bytes(seen.lagBytes)} of WAL`;
    tiles.set("Lag", lagTime(seen.lagMs), !seen.isPolling ? unconfirmed : waiting == null ? "" : `${several(waiting, "row")} waiting`);
    tiles.set("Retained WAL", retainedWal(seen), seen.isPolling ? "polling mode" : limit(health?.slot));
    tiles.set("Dead letters", count(seen.openDeadLetters), seen.skipped ? `open; ${count(seen.skipped)} skipped` : "open", seen.openDeadLetters ? "warn" : "");
    tiles.set("Sessions", count(seen.sessions), seen.sessions > 1 ? several(seen.sessions - 1, "reconnection") : "");
    own.push({ atMs: Date.now(), ...seen });
    if (own.length > 900) own.shift();
    const before = samples.filter((sample) => Object.hasOwn(sample.connectors, name) && sample.atMs < own[0].atMs);
    const live = [...before.map((sample) => ({ atMs: sample.atMs, ...sample.connectors[name] })), ...own];
    published.update(rates(live, (sample) => sample.published));
    lag.update(live.map((sample) => [sample.atMs, sample.lagBytes]));
    kept.update(live.map((sample) => [sample.atMs, sample.retainedBytes]));
    // A part that fails or waits must not keep the others from being updated.
    const results = await Promise.allSettled([
      scheduled.update(seen.schedule), seen.capture === "tables" && captured.update(), updateHealth(seen), updateLetters(seen),
    ]);
    const failed = results.find(({ status, reason }) => status === "rejected" && reason.name !== "AbortError");
    if (failed) throw failed.reason;
  }
  return { title: name, element, update, every: 2_000 };
}

function capturedTables(connector) {
  const changes = (title, operation) => ({ title, class: "number optional", hint: "Since startup", text: (one) => count(one.changes[operation]) });
  const table = new Table([
    { title: "Table", node: (one) => breakable(one.table) },
    { title: "Topic", class: "optional", node: (one) => nameLink("topic", one.topic) },
    changes("Inserts", "create"), changes("Updates", "update"), changes("Deletes", "delete"), changes("Truncates", "truncate"),
    { title: "Changes", class: "number phone", text: ({ changes }) => count(changes.create + changes.update + changes.delete + changes.truncate) },
    { title: "Snapshot", class: "words", text: (one) => snapshotText(one.snapshot) },
  ], { key: (one) => one.table, label: "Captured tables", empty: "" });
  const staleTable = new Table([
    { title: "Table", node: (one) => breakable(one.table) },
    { title: "State", class: "nowrap", text: (one) => one.stale.state.replace("_", " ") },
    { title: "Reason", text: (one) => one.stale.reason },
  ], { key: (one) => one.table, label: "Stale tables", empty: "" });
  const warning = h("p", { class: "notice" });
  const more = h("p", { class: "more" });
  const staleTables = h("div", {}, warning, staleTable.element);
  const list = pagedList({ path: "api/captured-tables", parameters: () => ({ connector }), items: "tables", search: "Search tables", show, clear: () => table.update([], " ") });
  const element = h("section", { class: "captured", hidden: true },
    staleTables, h("h2", {}, "Captured tables"), h("div", { class: "bar" }, list.search), table.element, list.pager, more);

  function show(tables, { stale, hidden }, empty) {
    element.hidden = false;
    staleTables.hidden = stale === 0;
    setText(warning, `The records of ${several(stale, "table")} may differ from the database.`);
    staleTable.update(tables.filter((one) => one.stale));
    table.update(tables, empty ?? "Tables are listed once the connector streams, if you may describe their topics.");
    more.hidden = hidden === 0;
    setText(more, `The ACLs hide ${several(hidden, "table")}.`);
  }
  return { element, update: list.update };
}

function snapshotText({ state, rowsRead, rowsEstimated }) {
  if (state === "running" && rowsEstimated > rowsRead) return `running, ${count(rowsRead)} of about ${several(rowsEstimated, "row")}`;
  return rowsRead > 0 ? `${state}, ${several(rowsRead, "row")}` : state;
}

const limit = (slot) => (slot == null ? "" : slot.retainedBytesMax == null ? "no limit" : `limit ${bytes(slot.retainedBytesMax)}`);

function openPauseForm(name) {
  const text = "The connector stops publishing until you resume it or restart pillion, and PostgreSQL keeps the unpublished events. A standby in another process takes over unless it is paused too.";
  openForm({ title: `Pause ${name}`, content: h("p", {}, text), action: "Pause connector", submit: (send) => send("api/connector/pause", { name }).then(() => { refresh(); }) });
}

function openResumeForm(name) {
  const text = "The connector continues after the last event that it published.";
  openForm({ title: `Resume ${name}`, content: h("p", {}, text), action: "Resume connector", submit: (send) => send("api/connector/resume", { name }).then(() => { refresh(); }) });
}

function sections(seen) {
  const { health } = seen;
  const section = (title, ...content) => h("section", { class: "card" }, h("h2", {}, title), ...content);
  const source = section("Source", facts([
    ["Database", seen.database], ["Tables", seen.tableNames.join(", ")], ["Publication", seen.isPolling ? null : seen.publication],
    ["Last event", seen.lastEventId], ["Last commit", seen.lastCommitMs ? time(seen.lastCommitMs) : null],
  ]));
  if (health.error) return [source, section("PostgreSQL", h("p", { class: "notice bad" }, health.error))];
  const slot = health.polling
    ? facts([
      ["Name", seen.slotName], ["Held by", health.polling.holder ?? "no process"],
      ["Unpublished rows", health.polling.rowsWaiting ?? "unknown"],
    ])
    : health.slot
    ? facts([
      ["Slot", seen.slotName], ["Held by", health.slot.holder ?? "no process"], ["WAL status", health.slot.isLost ? withCode("lost; run `pillion doctor` for the recovery steps") : health.slot.walStatus],
      ["Confirmed LSN", health.slot.confirmedLsn], ["Server LSN", health.serverLsn], ["Retained WAL", `${bytes(seen.retainedBytes ?? health.slot.retainedBytes)}, ${limit(health.slot)}`],
    ])
    : h("p", { class: "notice bad" }, `Replication slot ${seen.slotName} does not exist. `, withCode("Run `pillion doctor` for the fix."));
  const tables = health.tables.length
    ? facts(health.tables.map((table) => [table.name, `${table.rows == null ? "no row estimate yet" : `about ${several(table.rows, "row")}`}, ${bytes(table.bytes)}`]))
    : h("p", { class: "empty" }, "None of the outbox tables exists.");
  return [source, section(health.polling ? "Polling" : "Replication slot", slot), ...(seen.capture === "tables" ? [] : [section("Tables", tables)])];
}
