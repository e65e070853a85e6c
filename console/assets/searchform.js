// The form of a topic's Records tab, and its values as a request and as a link.

import { h } from "./dom.js";

const LIMITS = ["20", "50", "100", "200"];
const DEFAULT_LIMIT = "50";
const PARTITIONS_OFFERED_MAX = 1_000;

/**
 * Creates the form with the values of a link.
 *
 * @param {URLSearchParams} query
 * @returns {{ element: HTMLFormElement, live: HTMLInputElement, offer: (partitions: number) => void, values: () => object, query: () => string }}
 *   `offer` lists a topic's partitions, `values` returns the request's parameters, and `query` those of a link.
 */
export function searchForm(query) {
  const field = (label, input, kind) => h("label", { class: kind }, label, input);
  const option = (value, text = value) => h("option", { value }, text);
  const input = (name, attributes) => h("input", { name, type: "text", value: query.get(name) ?? "", autocomplete: "off", ...attributes });
  const partition = select("partition", [option("", "All"), query.get("partition") && option(query.get("partition"))], "");
  const from = select("from", [option("", "Newest"), option("earliest", "Oldest"), option("offset", "Offset"), option("time", "Time")], "");
  const offset = input("offset", { type: "number", min: "0", value: query.get("offset") ?? "0" });
  const at = input("at", { type: "datetime-local", step: "1" });
  const limit = select("limit", LIMITS.map((value) => option(value)), DEFAULT_LIMIT);
  const key = input("key");
  // As in the API, a link with a key but without `exact` searches for a part of it.
  const exact = select("exact", [option("true", "Exact"), option("", "Contains")], query.get("key") ? "" : "true");
  const value = input("value", { type: "search", placeholder: "Contains…" });
  const header = input("header", { placeholder: "name or name=value" });
  const live = h("input", { name: "live", type: "checkbox", checked: query.has("live") });
  const offsetField = field("Offset", offset, "full");
  const atField = field("Time", at, "full");
  const element = h("form", { class: "bar record-search" },
    field("Start from", from), field("Partition", partition), field("Limit", limit), offsetField, atField,
    field("Key", key, "grow"), field("Key match", exact), field("Value", value, "grow"), field("Header", header, "grow"),
    h("button", {}, "Search"), h("label", { class: "check" }, live, "Live tail"));
  let offered = null;

  function select(name, options, fallback) {
    const element = h("select", { name }, options.filter(Boolean));
    element.value = query.get(name) ?? fallback;
    if (element.selectedIndex < 0) element.value = fallback;
    return element;
  }

  function arrange() {
    offsetField.hidden = from.value !== "offset";
    atField.hidden = from.value !== "time";
    if (from.value !== "") live.checked = false;
  }

  // The chosen partition stays in the list even if the topic has lost it, because the request still names it.
  function offer(partitions) {
    if (partitions === offered) return;
    offered = partitions;
    const chosen = partition.value;
    const numbers = Array.from({ length: Math.min(partitions, PARTITIONS_OFFERED_MAX) }, (_, number) => String(number));
    if (chosen !== "" && !numbers.includes(chosen)) numbers.push(chosen);
    partition.replaceChildren(option("", "All"), ...numbers.map((number) => option(number)));
    partition.value = chosen;
  }

  const values = () => ({
    from: from.value,
    partition: partition.value,
    limit: limit.value,
    offset: offsetField.hidden ? "" : offset.value,
    time: atField.hidden ? "" : String(new Date(at.value).getTime() || 0),
    key: key.value,
    exact: key.value && exact.value,
    value: value.value,
    header: header.value,
  });

  function linkQuery() {
    const all = { ...values(), time: "", at: atField.hidden ? "" : at.value, live: live.checked ? "1" : "" };
    if (all.limit === DEFAULT_LIMIT) all.limit = "";
    const search = new URLSearchParams(Object.entries(all).filter(([, text]) => text !== ""));
    return search.size > 0 ? `?${search}` : "";
  }

  arrange();
  from.addEventListener("change", arrange);
  live.addEventListener("change", () => {
    if (live.checked) from.value = "";
    arrange();
  });
  return { element, live, offer, values, query: linkQuery };
}
