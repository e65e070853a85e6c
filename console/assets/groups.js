// Consumer groups and share groups: a list, and one of them with lag over time, partitions and members.

import { Chart } from "./chart.js";
import { command, quoted } from "./command.js";
import { button, readOnly } from "./dialog.js";
import { Table, Tiles, h, heading, href, link, nameLink, setChildren, setText, tag } from "./dom.js";
import { count, several, subscriptionOfGroup } from "./format.js";
import { openResetForm } from "./offsets.js";
import { pagedList } from "./paging.js";
import { fetchJson, refresh } from "./server.js";
import { shareGroup } from "./sharegroup.js";

const kinds = { Stable: "good", Empty: "", Dead: "bad" };

// A subscription's group never has members.
export const isAbandoned = ({ name, members, lag, uncommitted = 0 }) => members === 0 && lag + uncommitted > 0 && !subscriptionOfGroup(name);

export const stateColumn = { title: "State", update: (cell, group) => {
  if (subscriptionOfGroup(group.name)) setChildren(cell, [tag("internal")]);
  else setChildren(cell, [isAbandoned(group) ? tag("No members", "warn") : tag(group.state, kinds[group.state] ?? "warn")]);
} };

// The link opens a list, because the offset itself may be a transaction marker, or have been deleted.
function nextRecord({ topic, partition, committed, startOffset, start, lag }) {
  const offset = committed ?? startOffset ?? start;
  if (!(lag > 0) && start == null) return h("span", {}, count(offset));
  return h("a", { href: `${href("topic", topic, "messages")}?partition=${partition}&from=offset&offset=${offset}`, title: "Show the first record that the group has not finished" }, `${start == null ? count(offset) : "none"} →`);
}

export function groups(query, settings) {
  const total = h("span", { class: "soft" });
  const table = new Table([
    { title: "Group", node: (group) => nameLink("group", group.name) },
    { title: "Type", class: "optional", text: (group) => group.type },
    stateColumn,
    { title: "Members", class: "number optional", text: (group) => count(group.members) },
    { title: "Topics", class: "number optional", text: (group) => count(group.topics) },
    { title: "Lag (offsets)", class: "number", text: (group) => count(group.lag) },
  ], { key: (group) => group.name, label: "Consumer groups", empty: "" });
  const internal = h("input", { type: "checkbox", onchange: refresh });
  const list = pagedList({ path: "api/groups", parameters: () => ({ hideInternal: !internal.checked }), items: "groups", show, search: "Search groups" });
  const { search } = list;
  search.value = query.get("search") ?? "";
  const bar = h("div", { class: "bar" }, search, h("label", { class: "check" }, internal, "Show the internal groups of subscriptions"), total);
  search.addEventListener("input", () => {
    history.replaceState(null, "", search.value ? `#/groups?search=${encodeURIComponent(search.value)}` : "#/groups");
  });

  function show(rows, page, empty) {
    const none = settings.user ? "There is no group that you may describe." : ["There are no consumer groups yet. A group is created when a Kafka consumer joins it. See ", h("code", {}, "pillion consume --help")];
    table.update(rows, empty ?? none);
    setText(total, several(page.total, "group"));
  }
  return { title: "Groups", element: h("div", {}, heading("Consumer groups"), bar, table.element, list.pager), update: list.update, every: 3_000 };
}

// The columns depend on the group's type: a share group has start offsets, and several consumers per partition.
function tablesFor(type) {
  const isShare = type === "share";
  const partitions = new Table([
    { title: "Topic", node: (one) => nameLink("topic", one.topic) },
    { title: "Partition", class: "number", text: (one) => String(one.partition) },
    { title: isShare ? "Start offset" : "Committed offset", class: "number", update: (cell, one) => setChildren(cell, [nextRecord(one)]) },
    { title: "End offset", class: "number optional", text: (one) => count(one.end) },
    { title: "Lag (offsets)", class: "number", text: (one) => count(one.lag) },
    isShare
      ? { title: "Consumers", class: "number optional", text: (one) => count(one.readers.length) }
      : { title: "Consumer", class: "optional", text: (one) => one.readers[0] ?? "–" },
  ], { key: (one) => `${one.topic}-${one.partition}`, label: isShare ? "Start offsets" : "Committed offsets", empty: `The group has no ${isShare ? "start" : "committed"} offsets.` });
  const members = new Table([
    { title: "Client", text: (member) => member.clientId },
    { title: "Host", text: (member) => member.host },
    { title: "Partitions", class: "number", text: (member) => count(member.assigned.length) },
    type === "consumer" && { title: "Target partitions", class: "number optional", text: (member) => count(member.target.length) },
    type === "consumer" && { title: "Protocol", class: "optional", text: (member) => (member.speaksClassic ? "classic" : "consumer") },
    type !== "classic" && { title: "Epoch", class: "number optional", text: (member) => count(member.epoch) },
    { title: "Member ID", class: "mono optional", text: (member) => member.instanceId ?? member.id },
  ].filter(Boolean), { key: (member) => member.id, label: "Members", empty: "The group has no active members." });
  return { type, partitions, members };
}

export function group(name, settings) {
  const tiles = new Tiles(["State", "Members", "Topics", "Lag"]);
  const chart = new Chart("Lag (offsets)", ["Lag"], count);
  let tables = tablesFor("classic");
  let topicNames = [];
  const reset = button("Reset offsets", () => openResetForm(name, topicNames));
  reset.disabled = true;
  const subscription = subscriptionOfGroup(name);
  reset.hidden = Boolean(subscription);
  const note = subscription && h("p", { class: "notice" }, "This internal group shows a subscription's lag and never has members. To preview a move of its offsets, run ", command(`pillion subscription reset ${quoted(subscription)} --all-topics --to start`));
  const [warning, share] = [h("p", { class: "notice", hidden: true }), shareGroup(name)];
  const element = h("div", {}, heading(name, { parent: link("Consumer groups", "groups"), actions: settings.allowWrites ? reset : readOnly() }), note, warning, tiles.element, share.deliveries, h("div", { class: "charts" }, chart.element),
    h("h2", {}, "Offsets"), tables.partitions.element, h("h2", {}, "Members"), tables.members.element, share.settings);
  const own = [];

  async function update() {
    const [seen, samples] = await Promise.all([fetchJson("api/group", { name }), fetchJson("api/history")]);
    if (seen.type !== tables.type) {
      const before = tables;
      tables = tablesFor(seen.type);
      for (const table of ["partitions", "members"]) before[table].element.replaceWith(tables[table].element);
    }
    const readers = new Map();
    for (const member of seen.members) {
      for (const partition of member.assigned) readers.set(partition, [...(readers.get(partition) ?? []), member.clientId]);
    }
    const stored = seen.topics.flatMap((topic) => topic.partitions.map((one) => ({ ...one, topic: topic.name })));
    const rows = [...stored, ...seen.uncommitted].map((one) => ({ ...one, readers: readers.get(`${one.topic}-${one.partition}`) ?? [] }));
    const uncommitted = seen.uncommitted.reduce((sum, one) => sum + one.end - one.start, 0);
    const lag = rows.reduce((sum, one) => sum + (one.lag ?? 0), 0);
    own.push([Date.now(), lag]);
    if (own.length > 1_000) own.shift();
    // A broker of its own remembers the last hour; of another cluster this page knows what it saw itself.
    const kept = samples.filter((sample) => name in sample.groupLag && sample.atMs < own[0][0]);
    chart.update([...kept.map((sample) => [sample.atMs, sample.groupLag[name]]), ...own]);
    topicNames = seen.topics.map((topic) => topic.name);
    reset.disabled = topicNames.length === 0;
    tables.partitions.update(rows);
    tables.members.update(seen.members);
    tiles.set("State", seen.state, [`${seen.type} group`, seen.protocol].filter(Boolean).join(", "), kinds[seen.state] ?? "");
    tiles.set("Members", count(seen.memberCount), seen.epoch === null ? "" : `epoch ${seen.epoch}, assignment epoch ${seen.assignmentEpoch}`);
    tiles.set("Topics", count(seen.topics.length));
    tiles.set("Lag", count(lag), uncommitted ? `and ${count(uncommitted)} in partitions without a commit` : "offsets, all partitions");
    warning.hidden = !isAbandoned({ name, members: seen.memberCount, lag, uncommitted });
    setText(warning, `This group has a backlog of ${several(lag + uncommitted, "offset")} and no members. Start its consumers, or delete the group if it is no longer used.`);
    if (seen.type === "share") await share.update();
  }
  return { title: name, element, update, every: 3_000 };
}
