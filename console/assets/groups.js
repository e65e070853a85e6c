// Consumer groups and share groups: a list, and one of them with lag over time, partitions and members.

import { Chart } from "./chart.js";
import { command, operand, quoted } from "./command.js";
import { button, readOnly } from "./dialog.js";
import { Table, Tiles, h, heading, href, link, nameLink, setChildren, setText, tag } from "./dom.js";
import { count, several, subscriptionOfGroup } from "./format.js";
import { openResetForm } from "./offsets.js";
import { pagedList, pagedTable } from "./paging.js";
import { fetchJson, refresh } from "./server.js";
import { shareGroup } from "./sharegroup.js";

const kinds = { Stable: "good", Empty: "", Dead: "bad" };

// A subscription's group never has members.
export const isAbandoned = ({ name, members, lag }) => members === 0 && lag > 0 && !subscriptionOfGroup(name);

export const stateColumn = { title: "State", update: (cell, group) => {
  if (subscriptionOfGroup(group.name)) setChildren(cell, [tag("internal")]);
  else setChildren(cell, [isAbandoned(group) ? tag("No members", "warn") : tag(group.state, kinds[group.state] ?? "warn")]);
} };

// The link opens a list, because the offset itself may be a transaction marker, or have been deleted.
function nextRecord({ topic, partition, committed, startOffset, start, lag }) {
  const position = committed ?? startOffset;
  const text = position == null ? "none" : count(position);
  if (!(lag > 0)) return h("span", {}, text);
  const offset = position == null || position < start ? start : position;
  const anchor = h("a", { href: `${href("topic", topic, "messages")}?partition=${partition}&from=offset&offset=${offset}`, title: "Show the first record that the group has not finished" }, `${text} →`);
  return h("span", {}, anchor, position != null && position < start && h("small", {}, `deleted up to ${count(start)}`));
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
  return {
    type,
    partitions: pagedTable(partitions, "Search topics and consumers", (one) => `${one.topic}-${one.partition} ${one.readers.join(" ")}`),
    members: pagedTable(members, "Search members", (member) => `${member.clientId} ${member.host} ${member.instanceId ?? member.id}`),
  };
}

export function group(name, settings) {
  const tiles = new Tiles(["State", "Members", "Topics", "Lag"]);
  const chart = new Chart("Lag (offsets)", ["Lag"], count);
  let tables = tablesFor("classic");
  let topicNames = [];
  const reset = button("Reset offsets", () => openResetForm(name, topicNames));
  reset.hidden = true;
  const subscription = subscriptionOfGroup(name);
  const note = subscription && h("p", { class: "notice" }, "This internal group shows a subscription's lag and never has members. To preview a move of its offsets, run ", command(`pillion subscription reset ${quoted(subscription)} --all-topics --to start`));
  const [warning, share] = [h("p", { class: "notice", hidden: true }), shareGroup(name)];
  const element = h("div", {}, heading(name, { parent: link("Consumer groups", "groups"), actions: settings.allowWrites ? reset : readOnly() }), note, warning, tiles.element, share.deliveries, h("div", { class: "charts" }, chart.element),
    h("h2", {}, "Offsets"), tables.partitions.element, h("h2", {}, "Members"), tables.members.element, share.settings);
  const own = [];
  let samples = null;

  async function update() {
    const seen = await fetchJson("api/group", { name });
    // The history needs the Describe permission on the cluster. It is read once, because this page then takes its own samples.
    samples ??= settings.user?.isMonitor === false ? [] : await fetchJson("api/history");
    if (seen.type !== tables.type) {
      const before = tables;
      tables = tablesFor(seen.type);
      for (const table of ["partitions", "members"]) before[table].element.replaceWith(tables[table].element);
    }
    const readers = new Map();
    for (const member of seen.members) {
      for (const partition of member.assigned) readers.set(partition, [...(readers.get(partition) ?? []), member.clientId]);
    }
    const rows = seen.topics.flatMap((topic) => topic.partitions.map((one) => ({ ...one, topic: topic.name, readers: readers.get(`${topic.name}-${one.partition}`) ?? [] })));
    const { lag, uncommitted } = seen;
    own.push([Date.now(), lag]);
    if (own.length > 1_000) own.shift();
    // A broker of its own remembers the last hour; of another cluster this page knows what it saw itself.
    const kept = samples.filter((sample) => Object.hasOwn(sample.groupLag, name) && sample.atMs < own[0][0]);
    chart.update([...kept.map((sample) => [sample.atMs, sample.groupLag[name]]), ...own]);
    topicNames = seen.topics.map((topic) => topic.name);
    reset.hidden = Boolean(subscription) || !seen.mayReset || topicNames.length === 0;
    await tables.partitions.update(rows);
    await tables.members.update(seen.members);
    tiles.set("State", seen.state, [`${seen.type} group`, seen.protocol].filter(Boolean).join(", "), kinds[seen.state] ?? "");
    tiles.set("Members", count(seen.memberCount), seen.epoch === null ? "" : `epoch ${seen.epoch}, assignment epoch ${seen.assignmentEpoch}`);
    tiles.set("Topics", count(seen.topicCount));
    tiles.set("Lag", count(lag), uncommitted ? `including ${count(uncommitted)} in partitions without a commit` : "offsets, all partitions");
    warning.hidden = !isAbandoned({ name, members: seen.memberCount, lag });
    setChildren(warning, [`This group has a lag of ${several(lag, "offset")} and no members. Start its consumers. If it is no longer used, run `, command(`pillion group delete ${operand(name)}`)]);
    if (seen.type === "share") await share.update();
  }
  return { title: name, element, update, every: 3_000 };
}
