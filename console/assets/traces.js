// The list of traces, with search, filters and a plot of duration over time.

import { Axes, axisMaximum } from "./chart.js";
import { facts, h, heading, href, outside, setChildren, setText, tag } from "./dom.js";
import { clock, count, microseconds, several } from "./format.js";
import { pagedList } from "./paging.js";
import { refresh } from "./server.js";
import { serviceChips } from "./services.js";

const EVENTS_SHOWN = 4;

// A link to a trace in the viewer that ui.trace.url names, or else in this console.
export function traceLink(id, settings, length) {
  if (!id) return "";
  const text = h("code", { title: id }, length ? id.slice(0, length) : id);
  if (!/^[0-9a-f]{32}$/.test(id)) return text;
  if (settings.traceUrl) return outside(text, settings.traceUrl.replace("{traceId}", id));
  return settings.hasTraces ? h("a", { href: href("traces", id) }, text) : text;
}

export function traces(query) {
  const filters = filterForm(query);
  const axes = new Axes();
  const total = h("span", { role: "status" });
  const figure = h("figure", { hidden: true }, h("figcaption", {}, h("b", {}, "Duration"), total), axes.element);
  const list = h("ol", { class: "traces card", hidden: true });
  const empty = h("p", { class: "empty", hidden: true });
  const advice = h("div", { class: "notice", hidden: true });
  const pages = pagedList({ path: "api/traces", parameters: filters.values, items: "traces", show });
  const element = h("div", {}, heading("Traces"), advice, filters.element, figure, list, empty, pages.pager);
  let shown = "";

  function show(_, found) {
    if (shown === (shown = JSON.stringify(found))) return;
    advice.hidden = !found.advice;
    if (found.advice) setChildren(advice, [h("p", {}, found.advice.summary), facts(found.advice.fixes)]);
    filters.element.hidden = found.endpoint == null;
    filters.offer(found.services);
    figure.hidden = list.hidden = found.traces.length === 0;
    empty.hidden = !list.hidden;
    if (list.hidden) return empty.replaceChildren(...explanation(found));
    setText(total, `${found.total > found.traces.length ? `${found.traces.length} of ` : ""}${several(found.total, "matching trace")} · ${count(found.stored)} stored`);
    plot(axes, found.traces);
    const longest = Math.max(1, ...found.traces.map((trace) => trace.durationUs));
    const focused = list.contains(document.activeElement) && document.activeElement.hash;
    list.replaceChildren(...found.traces.map((trace) => listItem(trace, longest)));
    if (focused) list.querySelector(`a[href="${focused}"]`)?.focus({ preventScroll: true });
  }
  return { title: "Traces", element, update: pages.update, every: 2_000 };
}

function explanation({ endpoint, stored }) {
  const code = (text) => h("code", {}, text);
  if (endpoint == null) {
    return ["This process does not store traces. ", code("pillion dev"), " and ", code("pillion demo"), " do, unless OTEL_* variables send them elsewhere. In production, export traces to a tracing backend and set ", code("ui.trace.url"), " to link to it."];
  }
  if (stored) return ["No trace matches these filters."];
  return ["No traces have arrived yet. Start your service with ", code(`OTEL_EXPORTER_OTLP_ENDPOINT=${endpoint} OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf`)];
}

function filterForm(query) {
  const option = (value, text) => h("option", { value }, text);
  const milliseconds = (name) => h("input", { name, type: "number", min: "0", step: "any", placeholder: "ms", value: query.get(name) ?? "" });
  const inputs = {
    search: h("input", { name: "search", type: "search", value: query.get("search") ?? "", placeholder: "Span, event, trace ID or key=value", autocomplete: "off" }),
    service: h("select", { name: "service" }),
    minMs: milliseconds("minMs"),
    maxMs: milliseconds("maxMs"),
    sort: h("select", { name: "sort" }, option("", "Newest"), option("slowest", "Slowest")),
  };
  const errors = h("input", { name: "errors", type: "checkbox", checked: query.has("errors") });
  if (query.get("sort") === "slowest") inputs.sort.value = "slowest";
  let offered = null;
  function offer(services, selected = inputs.service.value) {
    if (offered === (offered = JSON.stringify(services))) return;
    const names = [...new Set([...services, selected])].filter(Boolean);
    inputs.service.replaceChildren(option("", "All"), ...names.map((name) => option(name, name)));
    inputs.service.value = selected;
  }
  offer([], query.get("service") ?? "");
  const values = () => Object.fromEntries([...Object.entries(inputs).map(([name, input]) => [name, input.value]), ["errors", errors.checked ? "true" : ""]].filter(([, value]) => value));
  function apply(event) {
    event.preventDefault();
    const search = new URLSearchParams(values());
    history.replaceState(null, "", search.size ? `#/traces?${search}` : "#/traces");
    refresh();
  }
  const field = (label, input, kind) => h("label", { class: kind }, label, input);
  const element = h("form", { class: "bar", oninput: apply, onsubmit: apply },
    field("Search", inputs.search, "grow full"), field("Service", inputs.service), field("Min duration", inputs.minMs), field("Max duration", inputs.maxMs),
    field("Sort by", inputs.sort), h("label", { class: "check" }, errors, "Errors only"));
  return { element, offer, values };
}

function plot(axes, traces) {
  const starts = traces.map((trace) => trace.startMs);
  const margin = Math.max(1_000, (Math.max(...starts) - Math.min(...starts)) / 50);
  const [first, last] = [Math.min(...starts) - margin, Math.max(...starts) + margin];
  const top = axisMaximum(Math.max(...traces.map((trace) => trace.durationUs)));
  axes.update(first, last, top, microseconds);
  axes.plot.replaceChildren(...traces.map((trace) => h("a", {
    class: trace.errors ? "dot bad" : "dot",
    href: href("traces", trace.traceId),
    title: `${trace.rootName}: ${microseconds(trace.durationUs)}`,
    tabindex: "-1",
    style: { left: `${(100 * (trace.startMs - first)) / (last - first)}%`, bottom: `${(100 * trace.durationUs) / top}%` },
  })));
}

function listItem(trace, longest) {
  const { eventTypes } = trace;
  // The first event and the last ones tell how a flow began and ended.
  const omitted = eventTypes.length > EVENTS_SHOWN + 1 ? eventTypes.slice(1, 1 - EVENTS_SHOWN) : [];
  const events = eventTypes.filter((name) => !omitted.includes(name)).map((name) => tag(name, "event"));
  if (omitted.length) events.splice(1, 0, h("span", { class: "tag", title: omitted.join(", ") }, `+${omitted.length}`));
  return h("li", {}, h("a", { href: href("traces", trace.traceId) },
    h("span", { class: "title" }, h("b", {}, `${trace.rootService}: ${trace.rootName}`), trace.isExactMatch && tag("exact match", "good"), trace.errors > 0 && tag(several(trace.errors, "error"), "bad"), events),
    h("span", { class: "meter number", style: { "--share": `${Math.max(2, (100 * trace.durationUs) / longest)}%` } }, microseconds(trace.durationUs)),
    serviceChips(trace.services),
    h("span", { class: "soft number" }, `${several(trace.spans, "span")} · ${clock(trace.startMs, true)}`)));
}
