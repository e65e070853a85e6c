// One trace as a tree of spans on a timeline.

import { button } from "./dialog.js";
import { facts, h, heading, href, link, setText, stats, svg, tag } from "./dom.js";
import { count, microseconds, several, time } from "./format.js";
import { fetchJson } from "./server.js";
import { serviceChips, serviceColour } from "./services.js";

// The pixels that the deepest span is indented by at most, and that one level is.
const [INDENT_MAX, STEP_MAX] = [168, 16];

export function trace(id, query) {
  const state = { open: new Set(query.getAll("span")), collapsed: new Set(), range: [0, 1], nodes: [], trace: null };
  const [title, summary, rows, ticks, matches] = [h("h1", {}, "Trace"), h("div"), h("div"), h("span", { class: "ticks" }), h("span", { class: "soft", role: "status" })];
  const search = h("input", { type: "search", placeholder: "Find in trace", "aria-label": "Find in trace", autocomplete: "off", oninput: find });
  const collapse = (nodes) => {
    state.collapsed = new Set(nodes.map((node) => node.span.spanId));
    render();
  };
  const zoomOut = button("Reset zoom", () => zoom([0, 1]));
  const map = minimap(zoom);
  const outline = h("input", { type: "checkbox", checked: query.has("outline"), onchange: arrange });
  const outlineLabel = h("label", { class: "check", title: "Show only the first span in each service, events and errors" }, outline, "Outline");
  const actions = h("div", { class: "actions" }, matches, search, zoomOut, outlineLabel, button("Expand all", () => collapse([])), button("Collapse all", () => collapse(state.nodes)));
  const waterfall = h("div", { class: "waterfall card" }, h("div", { class: "ruler" }, h("span", {}, "Service and operation"), ticks), rows);
  const body = h("div", { hidden: true }, summary, map.element, waterfall);
  actions.hidden = true;
  const element = h("div", {}, heading(title, { parent: link("Traces", "traces"), actions }), body);

  function arrange() {
    const all = tree(state.trace.all);
    state.nodes = outline.checked ? tree(outlineOf(all)) : all;
    const depth = Math.max(1, ...state.nodes.map((node) => node.depth));
    waterfall.style.setProperty("--step", `${Math.min(STEP_MAX, Math.floor(INDENT_MAX / depth) || INDENT_MAX / depth)}px`);
    map.update(all, state.trace.durationUs || 1);
    find();
  }

  function zoom(range) {
    state.range = range;
    render();
  }

  function find() {
    const wanted = search.value.trim().toLowerCase();
    for (const node of state.nodes) node.isMatch = wanted !== "" && searchText(node.span).includes(wanted);
    const found = state.nodes.filter((node) => node.isMatch);
    for (const node of found) for (let above = node.parent; above; above = above.parent) state.collapsed.delete(above.span.spanId);
    setText(matches, wanted ? several(found.length, "match", "matches") : "");
    render();
  }

  function toggle(set, spanId) {
    if (!set.delete(spanId)) set.add(spanId);
    const opened = [...state.open].at(-1);
    const parameters = new URLSearchParams({ ...(opened && { span: opened }), ...(outline.checked && { outline: "1" }) });
    history.replaceState(null, "", href("traces", id) + (parameters.size ? `?${parameters}` : ""));
    render();
  }

  function render() {
    const [from, to] = state.range.map((share) => share * (state.trace.durationUs || 1));
    const position = (us) => (100 * (us - from)) / (to - from);
    zoomOut.hidden = state.range[0] === 0 && state.range[1] === 1;
    map.select(zoomOut.hidden ? null : state.range);
    ticks.replaceChildren(...[0, 1, 2, 3, 4].map((quarter) => h("span", {}, microseconds(from + ((to - from) * quarter) / 4))));
    const focused = rows.contains(document.activeElement) && document.activeElement.id;
    const visible = [];
    for (let index = 0; index < state.nodes.length; index++) {
      const node = state.nodes[index];
      visible.push(spanRow(node, state, position, toggle));
      if (state.open.has(node.span.spanId)) visible.push(spanDetails(node.span.original ?? node.span));
      if (state.collapsed.has(node.span.spanId)) index += node.descendants;
    }
    rows.replaceChildren(...visible);
    if (focused) document.getElementById(focused)?.focus({ preventScroll: true });
  }

  let shown = "";
  async function update() {
    const seen = await fetchJson("api/trace", { id });
    const isFirst = shown === "";
    if (shown === (shown = JSON.stringify(seen))) return;
    state.trace = seen;
    body.hidden = actions.hidden = false;
    setText(title, `${seen.rootService}: ${seen.rootName}`);
    summary.replaceChildren(...traceSummary(seen));
    arrange();
    if (isFirst) rows.querySelector(".open")?.scrollIntoView({ block: "center" });
  }
  return { title: `Trace ${id.slice(0, 8)}`, element, update, every: 2_000 };
}

function traceSummary(seen) {
  const errors = seen.errors ? h("span", { class: "bad" }, count(seen.errors)) : "0";
  return [
    stats([["Started", time(seen.startMs)], ["Duration", microseconds(seen.durationUs)], ["Spans", count(seen.spans)], ["Errors", errors], ["Trace ID", h("code", {}, seen.traceId)]]),
    seen.leftOut ? h("p", { class: "notice" }, `The trace exceeds the size limit. Spans that are not shown: ${count(seen.leftOut)}.`) : "",
    serviceChips(seen.services),
  ];
}

// The spans in depth-first order. A span whose parent is missing, or that is part of a cycle, becomes a root.
function tree(spans) {
  const known = new Set(spans.map((span) => span.spanId));
  const children = Map.groupBy(spans, (span) => span.parentSpanId);
  const [nodes, visited] = [[], new Set()];
  for (const root of [...spans.filter((span) => !known.has(span.parentSpanId)), ...spans]) {
    const stack = [[root, null]];
    while (stack.length) {
      const [span, parent] = stack.pop();
      if (visited.has(span.spanId)) continue;
      visited.add(span.spanId);
      const node = { span, parent, depth: parent ? parent.depth + 1 : 0, descendants: 0, hasErrorBelow: false };
      nodes.push(node);
      stack.push(...(children.get(span.spanId) ?? []).map((child) => [child, node]).reverse());
    }
  }
  for (const node of nodes.toReversed().filter(({ parent }) => parent)) {
    node.parent.descendants += node.descendants + 1;
    node.parent.hasErrorBelow ||= node.hasErrorBelow || node.span.isError;
  }
  return nodes;
}

// The spans at which a request enters a service, or that have an event or an error. Each gets the nearest such
// ancestor as its parent.
function outlineOf(nodes) {
  const nearest = new Map();
  return nodes.flatMap((node) => {
    const { span, parent } = node;
    const isKept = span.service !== parent?.span.service || ["server", "consumer"].includes(span.kind) || span.eventType || span.isError;
    nearest.set(node, isKept ? span.spanId : nearest.get(parent));
    return isKept ? [{ ...span, parentSpanId: nearest.get(parent) ?? "", original: span }] : [];
  }).sort((one, other) => one.startUs - other.startUs);
}

const textOf = (value) => (typeof value === "string" ? value : JSON.stringify(value));

function searchText(span) {
  const attributes = [span, ...span.events].flatMap((owner) => Object.entries(owner.attributes).map(([key, value]) => `${key}=${textOf(value)}`));
  return [span.service, span.name, span.status, ...span.events.map((event) => event.name), ...attributes].join("\n").toLowerCase();
}

function spanRow({ span, depth, descendants, hasErrorBelow, isMatch }, state, position, toggle) {
  const [isOpen, isCollapsed] = [state.open.has(span.spanId), descendants > 0 && state.collapsed.has(span.spanId)];
  const chevron = descendants > 0 && h("button", {
    type: "button", class: "chevron", id: `children-${span.spanId}`, "aria-label": `Children of ${span.name}`, "aria-expanded": String(!isCollapsed),
    onclick: (event) => {
      event.stopPropagation();
      toggle(state.collapsed, span.spanId);
    },
  });
  const label = h("button", { type: "button", class: "label", id: `span-${span.spanId}`, title: `${span.service}: ${span.name}`, "aria-expanded": String(isOpen) },
    h("b", {}, span.service), h("span", { class: "operation" }, span.name), span.route && tag(span.route), span.eventType && tag(span.eventType, "event"),
    span.isError && tag("error", "bad"), isCollapsed && tag(`+${descendants}`, hasErrorBelow ? "bad" : ""));
  const classes = ["span", span.isError && "error", isOpen && "open", isMatch && "match"].filter(Boolean).join(" ");
  return h("div", { class: classes, "data-service": span.service, style: serviceColour(span.service), onclick: () => toggle(state.open, span.spanId) },
    h("span", { class: chevron ? "branch" : "branch leaf", style: { "--depth": depth } }, chevron, label), track(span, position));
}

function track(span, position) {
  const [start, end] = [position(span.startUs), position(span.startUs + span.durationUs)];
  if (end < 0 || start > 100) return h("span", { class: "track" });
  const [left, right] = [Math.max(0, start), Math.min(100, end)];
  const marks = span.events.map((event) => h("span", { class: event.name === "exception" ? "mark exception" : "mark", title: event.name, style: { left: `${position(event.us)}%` } }));
  // The duration goes after the bar, or before it, or on it, wherever there is room.
  const place = right < 82 ? { left: `calc(${right}% + 2px)` } : left > 18 ? { right: `calc(${100 - left}% + 2px)` } : null;
  return h("span", { class: "track" },
    h("span", { class: "extent", style: { left: `min(${left}%, 100% - 3px)`, width: `${right - left}%` } }), marks,
    h("span", { class: place ? "elapsed" : "elapsed inside", style: place ?? { right: `${100 - right}%` } }, microseconds(span.durationUs)));
}

function spanDetails(span) {
  const attributes = (owner) => facts(Object.entries(owner.attributes).map(([key, value]) => [key, textOf(value) || '""']));
  const event = (one) => h("div", { class: one.name === "exception" ? "span-event exception" : "span-event" },
    h("b", {}, one.name), h("span", { class: "soft" }, ` at ${microseconds(one.us)}`), attributes(one));
  const linked = (one) => h("div", { class: "span-event mono" }, h("a", { href: `${href("traces", one.traceId)}?span=${one.spanId}` }, `${one.traceId} / ${one.spanId}`));
  const section = (title, items) => items.length > 0 && [h("h3", {}, title), ...items];
  return h("div", { class: "span-details", id: `details-${span.spanId}`, style: serviceColour(span.service), role: "region", "aria-label": span.name },
    h("div", { class: "columns wide-end" },
      h("section", {}, h("h3", {}, "Span"), facts([
        ["Operation", span.name], ["Kind", span.kind], ["Start", microseconds(span.startUs)], ["Duration", microseconds(span.durationUs)],
        ["Error", span.isError ? h("span", { class: "bad" }, span.status || "no message") : null], ["Span ID", span.spanId], ["Parent ID", span.parentSpanId],
      ]), section("Events", span.events.map(event)), section("Links", span.links.map(linked))),
      h("section", {}, section("Attributes", Object.keys(span.attributes).length ? [attributes(span)] : []))));
}

// An overview of all spans. Dragging across it calls `zoom` with the range, as shares of the trace's duration.
function minimap(zoom) {
  const picture = svg("svg", { preserveAspectRatio: "none", role: "img", "aria-label": "Overview of the trace" });
  const selection = h("div", { class: "selection", hidden: true });
  const element = h("div", { class: "minimap card", title: "Drag to zoom" }, picture, selection);
  let anchor = null;
  const shareAt = (event) => {
    const box = element.getBoundingClientRect();
    return Math.min(1, Math.max(0, (event.clientX - box.left) / box.width));
  };
  const rangeTo = (event) => [anchor, shareAt(event)].sort((one, other) => one - other);
  function select(range) {
    selection.hidden = !range;
    if (range) Object.assign(selection.style, { left: `${100 * range[0]}%`, right: `${100 - 100 * range[1]}%` });
  }
  element.addEventListener("pointerdown", (event) => {
    anchor = shareAt(event);
    element.setPointerCapture(event.pointerId);
  });
  element.addEventListener("pointermove", (event) => anchor != null && select(rangeTo(event)));
  element.addEventListener("lostpointercapture", (event) => {
    const [from, to] = rangeTo(event);
    anchor = null;
    zoom(to - from > 0.002 ? [from, to] : [0, 1]);
  });
  function update(nodes, durationUs) {
    const height = Math.max(nodes.length, 12);
    picture.setAttribute("viewBox", `0 0 1000 ${height}`);
    picture.replaceChildren(...nodes.map(({ span }, y) => svg("rect", {
      x: (1000 * span.startUs) / durationUs, y, width: Math.max(2, (1000 * span.durationUs) / durationUs), height: Math.max(0.8, height / 24), style: serviceColour(span.service),
    })));
  }
  return { element, select, update };
}
