// The dead letters of a connector or a topic, with buttons to replay and dismiss them.

import { sentence } from "./command.js";
import { NO_EVENT_ACTIONS, button, openForm, readOnly } from "./dialog.js";
import { Table, breakable, h, heading, link, setChildren, setText, tag } from "./dom.js";
import { count, time } from "./format.js";
import { pagedList } from "./paging.js";
import { openReplayForm } from "./replay.js";
import { Refusal, refresh } from "./server.js";

const LETTERS_PER_PAGE = 20;
// Each page reads the whole topic.
const MAX_AGE_MS = 10_000;

const position = ({ partition, offset }) => `${partition}:${offset}`;

function stateTag({ state, next }) {
  if (state === "replayed") return next ? tag("failed again", "bad") : tag(state);
  return tag(state ?? "unknown", state === "open" ? "warn" : "");
}

/**
 * Creates the list. After `invalidate`, the next update reads it whatever its age.
 *
 * @param {{ connector?: string, topic?: string }} scope
 * @param {{ allowEventActions: boolean }} settings
 * @returns {{ element: HTMLElement, update: () => Promise<void>, invalidate: () => void }}
 */
export function deadLetters(scope, settings) {
  let topic;
  const recordLink = (text, { partition, offset }) => link(text, "topic", topic, "message", String(partition), String(offset));
  const table = new Table([
    { title: "State", class: "nowrap", node: (one) => h("div", {}, stateTag(one), h("small", {}, position(one))) },
    { title: "Time", class: "nowrap optional", text: (one) => time(one.timestampMs) },
    { title: "Key", class: "mono letter-key", node: (one) => recordLink(one.key || "(none)", one) },
    { title: "Type", node: (one) => h("div", {}, breakable(one.eventType ?? "–"), h("small", {}, breakable(source(one)))) },
    { title: "Reason", class: "reason", node: reason },
    { title: "", class: "nowrap", node: actions },
  ], { key: (one) => `${position(one)} ${one.letter} ${one.state} ${Boolean(one.next)}`, label: "Dead letters", empty: "" });
  const summary = h("p", { class: "more" });
  const failure = h("p", { class: "notice bad", role: "alert", hidden: true });
  const list = pagedList({
    path: "api/dead-letters",
    parameters: () => scope,
    items: "letters",
    search: "Search by key, type, reason or position",
    limit: LETTERS_PER_PAGE,
    maxAgeMs: MAX_AGE_MS,
    show,
    clear: () => table.update([], " "),
  });
  const bar = h("div", { class: "bar", hidden: true }, list.search);
  const element = h("div", { class: "letters" }, bar, failure, table.element, list.pager, summary);
  const seen = ({ partition, offset, letter, state }) => ({ ...scope, partition, offset, letter, state });

  function reason(one) {
    return h("div", {}, one.reason,
      one.truncated.length > 0 && h("small", {}, `The letter has no complete copy of ${one.truncated.join(", ")}, because the row was too large.`),
      one.isChange && one.state === "open" && h("small", {}, "A table's change cannot be replayed. Remove the cause, and repair or snapshot the table."),
      one.first && h("small", {}, "The event first failed as ", recordLink(`letter ${position(one.first)}`, one.first), "."),
      one.state === "replayed" && !one.next && one.id && h("small", {}, link("See the result in its timeline.", "timeline", one.id)),
      one.next && h("small", {}, "It failed again as ", recordLink(`letter ${position(one.next)}`, one.next), "."));
  }

  function actions(one) {
    if (one.state === "replayed") return null;
    if (!settings.allowEventActions) return readOnly(NO_EVENT_ACTIONS);
    const mayReplayHere = !one.isChange && (scope.connector != null || one.group != null);
    return h("div", { class: "actions" },
      mayReplayHere && button("Replay", (event) => replay(one, event.currentTarget)),
      !mayReplayHere && !one.isChange && one.connector != null && link(`Replay in ${one.connector}`, "connector", one.connector),
      one.state !== "dismissed" && button("Dismiss", () => dismiss(one)));
  }

  function readAgain() {
    list.invalidate();
    refresh();
  }

  let isOpening = false;

  async function replay(one, pressed) {
    if (isOpening) return;
    isOpening = true;
    failure.hidden = true;
    setText(pressed, "Reading…");
    try {
      await openReplayForm(one, seen(one), readAgain);
    } catch (error) {
      failure.hidden = false;
      setText(failure, `Letter ${position(one)} cannot be replayed now. ${sentence(error.message)}`);
      failure.scrollIntoView({ block: "nearest" });
    }
    setText(pressed, "Replay");
    isOpening = false;
  }

  function dismiss(one) {
    const subject = `The dead letter of ${one.eventType ?? "the event"} with key ${one.key ?? "(none)"}`;
    const content = h("p", {}, `${subject} will no longer count as open, and nothing is published.${one.isChange ? "" : " You can still replay it."}`);
    openForm({ title: "Dismiss dead letter", content, action: "Dismiss letter", submit: async (send) => {
      await send("api/dead-letters/dismiss", seen(one)).finally(readAgain);
    } });
  }

  function show(letters, response, empty) {
    const { all, open, others, othersOpen, warning } = response;
    topic = response.topic;
    bar.hidden = all <= 1 && list.search.value === "";
    const counts = all === 0 ? "" : warning ? sentence(warning) : `${count(open)} of ${count(all)} open.${open > 1 ? " The oldest open letter is listed first." : ""}`;
    const otherCounts = othersOpen == null ? `${count(others)}, open or closed` : `${count(othersOpen)} of ${count(others)} open`;
    setChildren(summary, others ? [`${counts} `, link(`Letters of other connectors: ${otherCounts}`, "topic", topic, "dead-letters")] : [counts]);
    table.update(letters, empty ?? (others ? "This connector has no dead letters." : `There are no dead letters in ${topic}.`));
  }

  async function update() {
    try {
      await list.update();
    } catch (error) {
      // A user who may see a connector may still lack the permission for its letters.
      if (!(error instanceof Refusal && error.status === 403)) throw error;
      bar.hidden = true;
      setText(summary, "");
      table.update([], `The dead letters cannot be read: ${error.message}`);
    }
  }
  return { element, update, invalidate: list.invalidate };
}

const source = ({ origin, group }) => (group ? `${origin} (${group})` : origin ?? "");

/**
 * The view of a topic's dead letters.
 *
 * @param {string} topic
 * @param {{ allowEventActions: boolean }} settings
 * @returns {{ title: string, element: HTMLElement, update: () => Promise<void>, every: number }}
 */
export function topicLetters(topic, settings) {
  const { element, update } = deadLetters({ topic }, settings);
  return { title: "Dead letters", element: h("div", {}, heading("Dead letters", { parent: link(topic, "topic", topic) }), element), update, every: MAX_AGE_MS };
}
