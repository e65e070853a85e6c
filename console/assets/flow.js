// Draws the flow: the services that send, their topics, the receivers, and the places where events wait.

import { button } from "./dialog.js";
import { h, href, keyedList, nameLink, setChildren, setText, svg } from "./dom.js";
import { handlerTable, typesByName, unreadSubscriptions } from "./eventtypes.js";
import { flowGraph } from "./flowgraph.js";
import { fetchJson } from "./server.js";

const LINES_MAX = 1_500;
const TOPICS_NAMED = 3;
const OPEN_TYPES_MAX = 12;
// The same width as in the style sheet, which stacks the columns and names the topics in place of the lines.
const narrow = matchMedia("(max-width: 760px)");

// `onGroups` gets the consumer groups of each flow that has been read.
export function flowPicture(onGroups) {
  const columns = ["Senders", "Topics", "Receivers"].map((title) => column(title, expand));
  const canvas = svg("svg", { "aria-hidden": "true" });
  const picture = h("div", { class: "picture" }, canvas, columns.map((one) => one.element));
  const note = h("p", { class: "soft" });
  const handlers = handlerTable();
  const typesTitle = h("summary");
  const missing = h("p", { class: "notice", hidden: true });
  const types = h("details", { class: "types", hidden: true }, typesTitle, missing, handlers.element);
  const element = h("section", { class: "card flow", "aria-label": "Flow of events", hidden: true }, picture, note, types);
  const latest = { flow: null, seen: null, error: null, lines: [] };
  let isExpanded = false;
  let nextRead = 0;
  const redraw = () => drawLines(picture, canvas, latest.lines);
  new ResizeObserver(redraw).observe(picture);
  for (const name of ["pointerover", "pointerleave", "focusin", "focusout"]) picture.addEventListener(name, redraw);

  function expand() {
    isExpanded = true;
    show();
  }

  function show() {
    const { flow, seen, error } = latest;
    setText(note, error ?? remark(flow));
    element.hidden = !error && !flow?.topics.length && !seen.connectors.length && !seen.subscriptions.length;
    showTypes(seen.subscriptions);
    if (!flow) return;
    const rowsMax = narrow.matches ? 5 : 24;
    const graph = flowGraph(flow, seen, isExpanded ? Infinity : rowsMax);
    picture.classList.toggle("dense", graph.columns.some((boxes) => boxes.flatMap((one) => one.members).length > 8));
    columns.forEach((one, index) => one.update(graph.columns[index], graph.omitted[index]));
    latest.lines = graph.lines;
    redraw();
  }

  function showTypes(subscriptions) {
    const rows = typesByName(subscriptions);
    // A long table would push the rest of the overview out of sight.
    if (types.hidden) types.open = rows.length <= OPEN_TYPES_MAX;
    types.hidden = rows.length === 0;
    const isPartial = subscriptions.some((one) => one.hasMoreTypes);
    setText(typesTitle, isPartial ? "Event types (each subscription's page lists more)" : "Event types");
    const unread = unreadSubscriptions(subscriptions);
    missing.hidden = unread.length === 0;
    setText(missing, `Subscriptions whose tables cannot be read are missing here: ${unread.join(", ")}.`);
    handlers.update(rows);
  }

  async function read() {
    nextRead = Infinity;
    try {
      latest.flow = await fetchJson("api/flow");
      latest.error = null;
      onGroups(latest.flow.groups);
    } catch (error) {
      latest.error = `The flow cannot be read: ${error.message}`;
    }
    // Another cluster has to list all of its topics.
    nextRead = latest.seen.broker ? 0 : Date.now() + 10_000;
    show();
  }

  // It does not wait for the flow, because an unreachable cluster must not delay the list of problems.
  function update(seen) {
    latest.seen = seen;
    if (Date.now() >= nextRead) read();
    else show();
  }
  return { element, update };
}

function remark(flow) {
  if (flow?.isPartial) return "There are too many topics or groups to draw them all. Their own pages list the others.";
  return flow?.hasGroups === false ? "Consumer groups are drawn only in the console of the broker that serves them." : "";
}

function column(title, expand) {
  const boxes = h("div", { class: "boxes" });
  const more = button("", expand, "quiet");
  const show = keyedList(boxes, box);
  function update(items, omitted) {
    show(items);
    more.hidden = omitted === 0;
    setText(more, `Show ${omitted} more`);
  }
  return { element: h("section", { "aria-label": title }, h("h3", {}, title), boxes, more), update };
}

function receiverCaption({ kind, isInternal }, count) {
  if (isInternal) return count > 1 ? "Subscriptions that do not run here" : "Subscription that does not run here";
  return (kind === "group" ? "Consumer group" : "Subscription") + (count > 1 ? "s with the same topics" : "");
}

function box({ key, members: [{ kind }] }) {
  const rows = h("div");
  const route = h("small", { class: "route" });
  const caption = h("small");
  const show = keyedList(rows, node);
  function update({ members, topics }) {
    show(members);
    if (!topics) return;
    const isSender = kind === "connector";
    const named = topics.slice(0, TOPICS_NAMED).flatMap((name) => [", ", nameLink("topic", name)]).slice(1);
    if (topics.length > TOPICS_NAMED) named.push(` and ${topics.length - TOPICS_NAMED} more`);
    setChildren(route, topics.length ? [isSender ? "to " : "from ", ...named] : []);
    if (!isSender) setText(caption, receiverCaption(members[0], members.length));
  }
  return { element: h("div", { class: `box ${kind}`, "data-key": key }, caption, rows, route), update };
}

function node({ kind, name }) {
  const waits = h("span", { class: "waits" });
  const element = h("div", { class: "node" }, nameLink(kind, name), waits);
  const badge = ({ text, tone = "", section }) => h("a", { class: `tag ${tone}`, href: href(kind, name) + (section ? `?show=${section}` : "") }, text);
  function update({ tone, badges }) {
    element.dataset.tone = tone;
    const current = h("span", { class: "waits" }, badges.map(badge));
    if (!waits.isEqualNode(current)) waits.replaceChildren(...current.children);
  }
  return { element, update };
}

function drawLines(picture, canvas, lines) {
  const origin = picture.getBoundingClientRect();
  const places = new Map([...picture.querySelectorAll(".box")].map((one) => [one.dataset.key, one.getBoundingClientRect()]));
  const active = picture.querySelector(".box:hover, .box:focus-within")?.dataset.key;
  const middle = (place) => place.top + place.height / 2 - origin.top;
  const drawn = lines.filter(({ from, to }) => places.has(from) && places.has(to) && (!active || from === active || to === active));
  canvas.replaceChildren(...drawn.slice(0, LINES_MAX).map(({ from, to }) => {
    const start = places.get(from);
    const end = places.get(to);
    const bend = (start.right + end.left) / 2 - origin.left;
    const curve = `M${start.right - origin.left} ${middle(start)}C${bend} ${middle(start)} ${bend} ${middle(end)} ${end.left - origin.left - 7} ${middle(end)}`;
    return svg("path", { d: `${curve}h6m-5 -4l5 4l-5 4` });
  }));
}
