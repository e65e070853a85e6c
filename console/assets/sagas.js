// Sagas of the service that ui.sagas.url names: by state, and one of them step by step.

import { Table, Tiles, facts, h, heading, link, setText, tag } from "./dom.js";
import { count, duration, several, time } from "./format.js";
import { pagedTable } from "./paging.js";
import { fetchJson } from "./server.js";
import { traceLink } from "./traces.js";

const lists = {
  running: ["Running", "No sagas are running at the moment."],
  stuck: ["Stuck", "No sagas are waiting for an operator."],
  completed: ["Completed", "No sagas have completed yet."],
  compensated: ["Compensated", "No sagas have been compensated."],
  aborted: ["Aborted", "No sagas were aborted at their first step."],
};
const kinds = { COMPENSATING: "warn", COMPLETED: "good", COMPENSATED: "warn", SUCCEEDED: "good", FAILED: "bad", UNDOING: "warn", UNDONE: "warn" };
const ended = ["COMPLETED", "COMPENSATED", "ABORTED"];

const amount = (cents) => String(cents).replace(/\d+/, (digits) => digits.padStart(3, "0").replace(/..$/, ".$&"));

const low = (word) => (word ?? "–").toLowerCase();

// Tags that change only when their words do.
const tags = (of) => (cell, row) => {
  const words = of(row).filter(([word]) => word);
  if (cell.textContent !== words.map(([word]) => low(word)).join("")) cell.replaceChildren(...words.map(([word, kind]) => tag(low(word), kind)));
};

const stateOf = ({ state, isParked }) => [[state, kinds[state] ?? ""], [isParked && "stuck", "bad"]];

const unset = () => ["This view shows the sagas of a service that serves GET /sagas and GET /orders/{id}, like the order service in examples/saga. Set its address with ",
  h("code", {}, "ui.sagas.url")];

export function sagas(query, settings) {
  const state = Object.hasOwn(lists, query.get("state") ?? "") ? query.get("state") : "running";
  const [name, none] = lists[state];
  const tab = ([key, [text]]) => h("a", { href: `#/sagas?state=${key}`, "aria-current": key === state ? "page" : null }, text);
  const tabs = h("div", { class: "tabs" }, Object.entries(lists).map(tab));
  const search = h("input", { type: "search", placeholder: "Order ID", "aria-label": "Open the saga of an order", autocomplete: "off" });
  const total = h("span", { class: "soft" });
  const bar = h("form", { class: "bar" }, search, h("button", {}, "Open"), total);
  bar.addEventListener("submit", (event) => {
    event.preventDefault();
    if (search.value.trim()) location.hash = `#/saga/${encodeURIComponent(search.value.trim())}`;
  });
  const table = new Table([
    { title: "Order", class: "mono", node: (saga) => link(saga.orderId, "saga", saga.orderId) },
    { title: "State", class: "nowrap", update: tags(stateOf) },
    { title: "Style", class: "nowrap optional", text: (saga) => low(saga.style) },
    { title: "Retries", class: "number optional", text: (saga) => count(saga.attempts) },
    { title: "Reason", class: "optional", text: (saga) => saga.reason ?? "" },
    { title: "Trace", class: "nowrap optional", node: (saga) => traceLink(saga.traceId, settings, 8) },
  ], { key: (saga) => saga.orderId, label: `${name} sagas`, empty: "" });
  const more = h("p", { class: "more" });
  const list = pagedTable(table, "Search this list", (saga) => `${saga.orderId} ${saga.reason ?? ""}`);
  const element = h("div", {}, heading("Sagas"), tabs, bar, list.element, more);

  async function update() {
    const seen = await fetchJson("api/sagas", { state });
    tabs.hidden = bar.hidden = more.hidden = seen.url == null;
    await list.update(seen.sagas, seen.url == null ? unset() : none);
    setText(total, several(seen.sagas.length, "saga"));
    setText(more, `Source: ${seen.url}. The service may limit the length of the list.`);
  }
  return { title: "Sagas", element, update, every: 3_000 };
}

export function saga(id, settings) {
  const tiles = new Tiles(["State", "Style", "Version", "Retries", "Duration"]);
  const [stuck, reason, about] = [h("p", { class: "notice bad", hidden: true }), h("p", { class: "notice", hidden: true }), h("section", { class: "card" })];
  const steps = new Table([
    { title: "Time", class: "nowrap optional", text: (line) => (Number.isNaN(line.ms) ? line.at : time(line.ms)) },
    { title: "Elapsed", class: "number nowrap optional", text: (line) => (line.after > 0 ? `+${duration(line.after / 1000)}` : line.after === 0 ? "0 s" : "–") },
    { title: "Saga", class: "nowrap optional", update: tags((line) => [[line.saga, kinds[line.saga] ?? ""]]) },
    { title: "Step", class: "nowrap", text: (line) => line.step ?? "–" },
    { title: "State", class: "nowrap", update: tags((line) => [[line.state, kinds[line.state] ?? ""]]) },
    { title: "Detail", text: (line) => line.detail ?? "" },
  ], { key: (line) => line.place, label: "Steps", empty: "The service has recorded no steps for this saga." });
  const element = h("div", {}, heading(id, { parent: link("Sagas", "sagas") }), stuck, reason, tiles.element,
    h("h2", {}, "Steps"), steps.element, h("h2", {}, "Order"), about);
  let said = "";

  async function update() {
    const seen = await fetchJson("api/saga", { id });
    const { saga } = seen;
    const at = seen.steps.map((line) => Date.parse(line.at));
    stuck.hidden = !saga.isParked;
    setText(stuck, `This saga is stuck and needs an operator. Send POST /sagas/${seen.orderId}/resume to the service to retry it, or POST /sagas/${seen.orderId}/compensate to undo its steps.`);
    reason.hidden = !seen.reason;
    setText(reason, seen.reason ?? "");
    tiles.set("State", low(saga.state), saga.isParked ? "stuck" : "", saga.isParked ? "bad" : kinds[saga.state] ?? "");
    tiles.set("Style", low(saga.style));
    tiles.set("Version", count(saga.version), several(seen.steps.length, "log entry", "log entries"));
    tiles.set("Retries", count(saga.attempts), "since the last progress");
    tiles.set("Duration", duration((at.at(-1) - at[0]) / 1000), ended.includes(saga.state) ? "first to last step" : "so far");
    steps.update(seen.steps.map((line, place) => ({ ...line, place, ms: at[place], after: at[place] - at[0] })));
    // Made anew only where it says something else, so that a link under the finger stays.
    if (said !== (said = JSON.stringify([seen.state, seen.traceId]))) {
      about.replaceChildren(facts([
        ["State", low(seen.state)], ["Customer", seen.customer], ["Item", seen.sku], ["Quantity", seen.quantity == null ? null : count(seen.quantity)],
        ["Amount", seen.amountCents == null ? null : amount(seen.amountCents)], ["Trace", traceLink(seen.traceId, settings)],
      ]));
    }
  }
  return { title: `Saga ${id}`, element, update, every: 3_000 };
}
