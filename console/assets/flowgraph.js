// Turns the responses of /api/flow and /api/overview into the boxes and lines of the flow. It is pure.

import { count, duration, several, stateOf, subscriptionOfGroup, subscriptionState } from "./format.js";

const RANKS = { bad: 0, warn: 1, "": 2 };

// A connector's lag is normally some milliseconds.
const NOTABLE_LAG_MS = 2_000;

function connectorBadges(one) {
  const [state, tone] = stateOf(one);
  const schedule = one.schedule?.isStale ? null : one.schedule;
  return [
    tone !== "good" && { text: state, tone },
    one.lagMs >= NOTABLE_LAG_MS && { text: `lag ${duration(one.lagMs / 1000)}`, tone: "warn" },
    one.openDeadLetters && { text: several(one.openDeadLetters, "dead letter"), tone: "bad", section: "letters" },
    schedule?.failed && { text: several(schedule.failed, "rejected event"), tone: "bad", section: "timers" },
    schedule?.waiting && { text: several(schedule.waiting, "scheduled event"), section: "timers" },
  ];
}

function subscriptionBadges(one) {
  const [state, tone] = subscriptionState(one);
  const missing = (one.types ?? []).reduce((sum, type) => sum + (type.state === "handler-missing" ? type.waitingKeys : 0), 0);
  return [
    tone !== "good" && { text: state, tone },
    // While it delivers, this figure is only the delay of its measurement.
    one.state !== "delivering" && one.inTopics && { text: `${count(one.inTopics)} in topics`, tone: "warn" },
    missing && { text: `${count(missing)} without a handler`, tone: "warn", section: "types" },
    one.failing && { text: `${count(one.failing)} failing`, tone: "bad", section: "failing" },
    one.pending && { text: `${count(one.pending)} pending`, tone: one.oldestAgeMs >= 60_000 ? "warn" : "", section: "pending" },
  ];
}

function groupBadges({ name, lag, members }) {
  const isStopped = members === 0 && !subscriptionOfGroup(name);
  return [isStopped && { text: "no members" }, lag && { text: `lag ${count(lag)}`, tone: isStopped ? "warn" : "" }];
}

function nodes(kind, badgesOf, flow, seen) {
  return flow[`${kind}s`].map((party) => {
    const { name } = party;
    const status = kind === "group" ? {} : seen[`${kind}s`].find((one) => one.name === name);
    const problem = seen.problems.find(({ subject }) => subject.kind === kind && subject.name === name);
    return {
      key: `${kind} ${name}`, kind, name,
      isInternal: kind === "group" && Boolean(subscriptionOfGroup(name)),
      tone: { critical: "bad", warning: "warn" }[problem?.severity] ?? "",
      topics: party.topics.map((index) => flow.topics[index]).sort(),
      badges: status ? badgesOf({ ...status, ...party }).filter(Boolean) : [],
    };
  });
}

// Each column has at most `rowsMax` nodes, and those with a problem come first.
export function flowGraph(flow, seen, rowsMax) {
  const byTone = (one, other) => RANKS[one.tone] - RANKS[other.tone];
  const senders = nodes("connector", connectorBadges, flow, seen).sort(byTone);
  const receivers = [...nodes("subscription", subscriptionBadges, flow, seen), ...nodes("group", groupBadges, flow, seen)].sort(byTone);
  // Topics in the order of their senders have few crossing lines.
  const names = [...new Set([...senders, ...receivers].flatMap((node) => node.topics))];
  const topics = names.map((name) => ({ key: `topic ${name}`, kind: "topic", name, tone: "", badges: [] }));
  const box = (members) => ({ key: members[0].key, members, topics: members[0].topics });
  const separately = (column) => column.slice(0, rowsMax).map((node) => box([node]));
  // Receivers of the same topics share a box, or twenty services would need 400 lines.
  const shared = Map.groupBy(receivers.slice(0, rowsMax), (node) => `${node.kind} ${node.isInternal} ${node.topics}`);
  const columns = [separately(senders), separately(topics), [...shared.values()].map(box)];
  const lines = [
    ...columns[0].flatMap((one) => one.topics.map((name) => ({ from: one.key, to: `topic ${name}` }))),
    ...columns[2].flatMap((one) => one.topics.map((name) => ({ from: `topic ${name}`, to: one.key }))),
  ];
  return { columns, lines, omitted: [senders, topics, receivers].map((column) => Math.max(0, column.length - rowsMax)) };
}
