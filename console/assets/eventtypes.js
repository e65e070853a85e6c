// Event types: the services that handle each one, and its events that are set aside or ignored.

import { Table, breakable, h, setChildren, tag } from "./dom.js";
import { count, duration } from "./format.js";
import { pagedList, pagedTable } from "./paging.js";

const STATES = {
  handled: ["handled", "good"],
  "no-worker": ["no worker", "warn"],
  "handler-missing": ["handler missing", "warn"],
  "no-handler": ["no handler", ""],
  ignored: ["ignored", ""],
  "ignored-by-command": ["given up", ""],
};
// The counts of more services are added up.
const NAMED_SERVICES_MAX = 3;
const TYPES_WITHOUT_SEARCH = 10;
// The server reads a long list from the database.
const READ_AGAIN_MS = 10_000;

const typeName = ({ name }) => breakable(name || "(other types)");
const stateTag = ({ state, pausedForMs }) =>
  (state === "handled" && pausedForMs ? tag(`paused for ${duration(pausedForMs / 1000)}`, "warn") : tag(...(STATES[state] ?? [state])));

// The types of one subscription. `update` takes the response of /api/subscription.
export function typeList(name) {
  const table = typeTable();
  const list = pagedList({
    path: "api/subscription/types",
    parameters: () => ({ name }),
    items: "types",
    search: "Search event types",
    maxAgeMs: READ_AGAIN_MS,
    show: (types, _, empty) => table.update(types, empty),
  });
  const bar = h("div", { class: "bar", hidden: true }, list.search);
  let lastSummary;

  function update({ types }) {
    const summary = JSON.stringify(types.map((type) => [type.name, type.state, type.setAside, type.ignored, type.pausedForMs != null]));
    if (summary !== lastSummary) list.invalidate();
    lastSummary = summary;
    bar.hidden = types.length <= TYPES_WITHOUT_SEARCH && list.search.value === "";
    return list.update();
  }
  return { element: h("div", {}, bar, table.element, list.pager), update };
}

function typeTable() {
  return new Table([
    { title: "Type", node: typeName },
    { title: "State", class: "words", update: (cell, type) => setChildren(cell, [stateTag(type)]) },
    { title: "Set aside", class: "number", text: (type) => count(type.setAside) },
    { title: "Ignored", class: "number", text: (type) => count(type.ignored) },
  ], { key: (type) => type.name, label: "Event types", empty: "No worker has requested a type." });
}

// The types of all subscriptions, for the rows of `typesByName`.
export function handlerTable() {
  const handler = ({ service, state }) => ({ handled: [service], "no-worker": [`${service} (no worker)`] })[state] ?? [];
  const handlers = ({ services, isComplete }) => services.flatMap(handler).join(", ") || (isComplete ? "–" : "unknown");
  const table = new Table([
    { title: "Event type", node: typeName },
    { title: "Handled by", text: handlers },
    { title: "Set aside", text: ({ services }) => counts(services, "setAside") },
    { title: "Ignored", class: "optional", text: ({ services }) => counts(services, "ignored") },
  ], { key: (row) => row.name, label: "Event types" });
  return pagedTable(table, "Search event types", (row) => row.name);
}

/**
 * The names of the subscriptions whose tables cannot be read, so that their types are unknown.
 * @param {{name: string, pending: number | null}[]} subscriptions
 * @returns {string[]}
 */
export const unreadSubscriptions = (subscriptions) => subscriptions.filter((one) => one.pending == null).map((one) => one.name);

export function typesByName(subscriptions) {
  const isComplete = unreadSubscriptions(subscriptions).length === 0;
  const all = subscriptions.flatMap(({ name, types = [] }) => types.map((type) => ({ ...type, service: name })));
  const rows = [...Map.groupBy(all, (type) => type.name)].map(([name, services]) => ({ name, services, isComplete }));
  return rows.sort((one, other) => one.name.localeCompare(other.name));
}

function counts(services, field) {
  const counted = services.filter((type) => type[field] > 0);
  if (counted.length <= NAMED_SERVICES_MAX) return counted.map((type) => `${count(type[field])} in ${type.service}`).join(", ") || "–";
  return `${count(counted.reduce((sum, type) => sum + type[field], 0))} in ${counted.length} services`;
}
