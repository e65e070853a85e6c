// What happened to a key, an event or a trace.

import { command, operand } from "./command.js";
import { button } from "./dialog.js";
import { h, heading, href, link, tag } from "./dom.js";
import { clock, count, several, time } from "./format.js";
import { pagedList } from "./paging.js";
import { openRedeliverForm } from "./redeliver.js";
import { fetchJson, refresh } from "./server.js";
import { traceLink } from "./traces.js";

const PAGE_EVENTS = 200;
const letterTones = { replayed: "", dismissed: "", open: "bad" };
const stateTones = { passed: "good", delivered: "", failing: "bad", "dead-lettered": "bad" };
const outcomeTones = { handled: "good", "set-aside": "", ignored: "" };

export function timeline(term, settings) {
  const content = h("div", {}, h("p", { class: "empty" }, "Searching…"));
  // A search holds most of the console's memory, which the next view may need.
  const leaving = new AbortController();
  addEventListener("hashchange", () => leaving.abort(), { once: true });
  const read = ({ limit, resume }, signal) => fetchJson("api/timeline", { q: term, limit, resume }, AbortSignal.any([signal, leaving.signal]));
  const list = pagedList({ read, items: "events", limit: PAGE_EVENTS, show, clear: () => content.replaceChildren() });
  const title = `Timeline of ${term}`;
  const element = h("div", {}, heading(title, { actions: button("Refresh", refresh) }), list.pager, content);

  function show(events, found, empty) {
    const notes = [...found.notes];
    if (found.resume != null) notes.push("Next shows the older events.");
    if (found.timedOut) notes.push(["The search ran out of time. To search further, run ", command(`pillion timeline --search-time 1m ${operand(term)}`)]);
    const searched = `Searched ${several(found.scanned, "record")}, and ${count(found.completeTopics)} of ${several(found.topics, "topic")} completely.`;
    content.replaceChildren(
      h("p", { class: "soft", role: "status" }, `Found ${several(events.length, "event")} at ${clock(Date.now(), true)}. ${searched}`),
      h("div", { class: "notice", hidden: !notes.length }, notes.map((note) => h("div", {}, note))),
      events.length ? h("ol", { class: "story" }, events.map((event) => entry(event, found.subscriptions, settings)))
        : h("p", { class: "empty" }, empty ?? "Nothing that was searched has exactly this key, event id or trace id."));
  }
  return { title, element, update: list.update, every: null };
}

// `subscriptions` are those whose pages the user may open.
function entry(event, subscriptions, settings) {
  const { source, partition, offset, traceId } = event;
  const lookup = (name, term) => (term ? h("span", {}, `${name} `, link(h("code", {}, term), "timeline", term)) : null);
  const trace = traceLink(traceId, settings);
  if (trace.href) trace.textContent = "Show spans";
  const position = offset == null ? source : `${source} ${partition}:${offset}`;
  return h("li", { class: "card" },
    h("div", {}, event.timestampMs != null && h("b", {}, time(event.timestampMs)), event.eventType && tag(event.eventType, "event"),
      event.sender != null && h("span", { class: "sender" }, "from ", link(event.sender, "connector", event.sender)),
      event.isInTopic ? link(position, "topic", source, "message", partition, offset) : h("span", {}, position),
      label(event)),
    h("code", { class: event.error && "bad" }, event.error ?? event.summary),
    h("div", { class: "soft" }, lookup("Key", event.key), lookup("Id", event.id), lookup("Trace", traceId), trace.href && trace),
    event.senderRemark && h("div", {}, h("b", {}, event.senderRemark), link("Show the connector", "connector", event.sender)),
    event.consumers.map((one) => consumer(event, one, subscriptions, settings)));
}

function label({ kind, state, source }) {
  if (kind === "dead-letter") return link(tag(state ? `dead letter, ${state}` : "dead letter", letterTones[state] ?? "warn"), "topic", source, "dead-letters");
  if (kind === "outbox") return state === "unverified" ? tag("topic not searched") : tag("not found in topics", "warn");
  if (kind !== "scheduled") return null;
  if (state === "rejected") return tag("rejected by the outbox", "bad");
  return tag(state === "retrying" ? "overdue, will be retried" : "scheduled", "warn");
}

function consumer(event, one, subscriptions, { allowEventActions }) {
  const { kind, name, state, outcome } = one;
  const isSubscription = kind === "subscription";
  const page = isSubscription ? subscriptions.includes(name) && "subscription" : "group";
  const mayRedeliver = allowEventActions && isSubscription && state === "passed" && outcome !== "set-aside";
  const hasFailure = page === "subscription" && (state === "failing" || state === "blocked");
  const redeliver = () => openRedeliverForm({ name, topic: event.source, partition: event.partition, offset: event.offset });
  return h("div", { class: "consumer" }, tag(one.verdict, tone(one)),
    h("span", {}, `${kind.replace("-", " ")} `, page ? link(name, page, name) : name),
    one.detail && h("span", { class: "soft" }, one.detail),
    one.remarks.length > 0 && h("span", {}, one.remarks.join(" ")),
    hasFailure && h("a", { href: `${href(page, name)}?show=failing` }, "Show the failing events"),
    mayRedeliver && button("Redeliver", redeliver, "redeliver"));
}

function tone({ kind, state, outcome }) {
  if (outcome) return outcomeTones[outcome] ?? "warn";
  // A subscription that has passed a record without an outcome has not necessarily handled it.
  if (kind === "subscription" && state === "passed") return "";
  return stateTones[state] ?? "warn";
}
