// What happened to a key, an event or a trace.

import { command, operand } from "./command.js";
import { button, openForm } from "./dialog.js";
import { facts, h, heading, link, tag } from "./dom.js";
import { count, several, time } from "./format.js";
import { fetchJson, post, refresh } from "./server.js";
import { traceLink } from "./traces.js";

const tones = { passed: "good", delivered: "good", replayed: "good", dismissed: "", failing: "bad", "dead-lettered": "bad", open: "bad" };
const outcomes = {
  handled: ["handled", "good"],
  "being-handled": ["being handled", "warn"],
  "set-aside": ["no handler, set aside", ""],
  ignored: ["no handler, ignored", ""],
  discarded: ["discarded", "warn"],
};
const labels = { "dead-letter": "dead letter", scheduled: "scheduled", outbox: "not found in topics" };

export function timeline(term, settings) {
  const content = h("div", {}, h("p", { class: "empty" }, "Searching…"));
  const element = h("div", {}, heading(`Timeline of ${term}`, { actions: h("button", { type: "button", onclick: refresh }, "Refresh") }), content);
  let running = null;

  async function update() {
    running?.abort();
    running = new AbortController();
    // A search holds most of the console's memory, which the next view may need.
    addEventListener("hashchange", () => running.abort(), { once: true });
    const found = await fetchJson("api/timeline", { q: term }, running.signal).catch((error) => {
      if (error.name !== "AbortError") content.replaceChildren();
      throw error;
    });
    const notes = [...found.notes, ...(found.timedOut ? [["To search further, run ", command(`pillion timeline --search-time 1m ${operand(term)}`)]] : [])];
    content.replaceChildren(
      h("p", { class: "soft", role: "status" }, `Found ${several(found.events.length, "event")}. Searched ${several(found.scanned, "record")}, and ${count(found.completeTopics)} of ${several(found.topics, "topic")} completely.`),
      h("div", { class: "notice", hidden: !notes.length }, notes.map((note) => h("div", {}, note))),
      found.events.length ? h("ol", { class: "story" }, found.events.map((event) => entry(event, settings)))
        : h("p", { class: "empty" }, "Nothing that was searched has exactly this key, event id or trace id."));
  }
  return { title: `Timeline of ${term}`, element, update, every: null };
}

function entry(event, settings) {
  const { kind, source, partition, offset, state, traceId } = event;
  const lookup = (name, term) => (term ? h("span", {}, `${name} `, link(h("code", {}, term), "timeline", term)) : null);
  const trace = traceLink(traceId, settings);
  if (trace.href) trace.textContent = "Show spans";
  const label = state === "unverified" ? tag("topic not searched") : labels[kind] && tag(labels[kind] + (state ? `, ${state}` : ""), tones[state] ?? "warn");
  return h("li", { class: "card" },
    h("div", {}, event.timestampMs != null && h("b", {}, time(event.timestampMs)), event.eventType && tag(event.eventType, "event"),
      event.sender != null && h("span", { class: "sender" }, "from ", link(event.sender, "connector", event.sender)),
      offset == null ? h("span", {}, source) : link(`${source} ${partition}:${offset}`, "topic", source, "message", partition, offset),
      kind === "dead-letter" ? link(label, "topic", source, "dead-letters") : label),
    h("code", { class: event.error && "bad" }, event.error ?? event.summary),
    h("div", { class: "soft" }, lookup("Key", event.key), lookup("Id", event.id), lookup("Trace", traceId), trace.href && trace),
    event.consumers.map((one) => consumer(event, one, settings)));
}

function consumer(event, one, { allowEventActions }) {
  const isSubscription = one.kind === "subscription";
  const mayRedeliver = allowEventActions && isSubscription && one.state === "passed" && one.outcome !== "set-aside";
  return h("div", {}, tag(...(outcomes[one.outcome] ?? [one.state, tones[one.state] ?? "warn"])),
    h("span", {}, `${one.kind.replace("-", " ")} `, one.state === "delivered" ? one.name : link(one.name, isSubscription ? one.kind : "group", one.name)),
    one.detail && h("span", { class: "soft" }, one.detail),
    mayRedeliver && button("Redeliver", () => openRedeliverForm(event, one), "redeliver"));
}

function openRedeliverForm(event, { name, outcome }) {
  const effect = ["ignored", "discarded"].includes(outcome) ? "It has not handled the event." : "If it has handled the event, its handler runs a second time.";
  const content = [h("p", {}, `Only ${name} gets this event again. ${effect}`), facts([["Type", event.eventType], ["Key", event.key], ["ID", event.id]])];
  async function submit() {
    const done = await post("api/subscription/redeliver", { name, topic: event.source, partition: event.partition, offset: event.offset });
    if (!done.hasHandler) return `Nothing was changed, because ${name} ignores this type. Start a worker with a handler for it first.`;
    if (done.count === 0) return "Nothing was changed, because the event is still waiting.";
    if (done.wasHeld) return "The event was redelivered after another event of its key, whose handler is still running.";
    refresh();
  }
  openForm({ title: "Redeliver this event", content, action: "Redeliver event", isDangerous: outcome === "handled", submit });
}
