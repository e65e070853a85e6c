// The overview: the problems, the flow of events and the services, followed by the broker's rates and its last hour.

import { Chart, rates } from "./chart.js";
import { Table, Tiles, h, heading, leaderLink, link, nameLink, setChildren, tag } from "./dom.js";
import { flowPicture } from "./flow.js";
import { between, bytes, count, duration, lagTime, quantile, rate, retainedWal, several, stateOf, subscriptionOfGroup } from "./format.js";
import { isAbandoned } from "./groups.js";
import { problemList } from "./problems.js";
import { fetchJson } from "./server.js";
import { subscriptionTable } from "./subscriptions.js";

const titles = ["Records in/s", "Bytes in/s", "Bytes out/s", "Produce p99", "Disk sync p99", "Connections", "Topics", "Log size", "Disk free", "Memory", "CPU", "Uptime"];
const GROUPS_MAX = 8;

const section = (title, ...content) => h("section", { class: "spaced", "aria-label": title, hidden: true }, h("h2", {}, title), ...content);
// A total is unknown if one of its parts is.
const sum = (values) => (values.includes(null) ? null : values.reduce((total, value) => total + value, 0));

export function overview() {
  const tiles = new Tiles(titles);
  const problems = problemList();
  const flow = flowPicture(showGroups);
  const notices = h("div");
  const records = new Chart("Records in", ["Records/s"], rate);
  const traffic = new Chart("Throughput", ["In", "Out"], (value) => (value == null ? "–" : `${bytes(value)}/s`), 1024);
  const behind = new Chart("Consumer lag (offsets)", ["Total"], count);
  const wal = new Chart("Retained WAL", ["Total"], bytes, 1024);
  const groups = new Table([
    { title: "Group", node: (group) => nameLink("group", group.name) },
    { title: "Members", class: "number", update: (cell, group) => setChildren(cell, [isAbandoned(group) ? tag("none", "warn") : h("span", {}, count(group.members))]) },
    { title: "Lag (offsets)", class: "number", text: (group) => count(group.lag) },
  ], { key: (group) => group.name, label: "Consumer groups by lag", empty: "" });
  const allGroups = h("p", { class: "more" }, link("Show all groups", "groups"));
  const connectors = connectorTable();
  const subscriptions = subscriptionTable();
  const backups = new Tiles(["Last backup", "Backup size", "WAL kept for restore"]);
  const sections = {
    subscriptions: section("Subscriptions", subscriptions.element),
    connectors: section("Connectors", connectors.element),
    groups: section("Consumer groups by lag", groups.element, allGroups),
    backups: section("Backups", backups.element),
    broker: section("Broker", tiles.element, h("div", { class: "charts pairs" }, records.element, traffic.element, wal.element, behind.element)),
  };
  sections.broker.hidden = false;
  behind.element.hidden = true;
  const element = h("div", {}, heading("Overview"), problems.element, notices, flow.element, ...Object.values(sections));
  let [before, samples, sampled] = [null, [], 0];
  const own = [];

  function showGroups(all) {
    const consumers = all.filter((group) => !subscriptionOfGroup(group.name));
    sections.groups.hidden = consumers.length === 0;
    behind.element.hidden = consumers.length === 0;
    allGroups.hidden = consumers.length <= GROUPS_MAX;
    groups.update(consumers.sort((one, other) => other.lag - one.lag).slice(0, GROUPS_MAX));
  }

  async function update() {
    const seen = await fetchJson("api/overview");
    if (Date.now() - sampled > 10_000) {
      samples = await fetchJson("api/history");
      sampled = Date.now();
    }
    problems.update(seen);
    flow.update(seen);
    notices.replaceChildren(...starting(seen), ...following(seen));
    show(tiles, seen, before ?? earlier(seen, samples));
    before = seen;
    // The last hour in steps of ten seconds, then what this page saw itself.
    own.push(sampleOf(seen));
    if (own.length > 1_800) own.shift();
    const live = [...samples.filter((sample) => sample.atMs < own[0].atMs), ...own];
    records.update(rates(live, (sample) => sample.producedRecords));
    traffic.update(rates(live, (sample) => sample.appendedBytes, (sample) => sample.fetchedBytes));
    behind.update(samples.map((sample) => [sample.atMs, sample.consumerLag]));
    wal.element.hidden = seen.connectors.length === 0;
    wal.update(live.map((sample) => [sample.atMs, sum(Object.values(sample.connectors).map((one) => one.retainedBytes))]));
    sections.connectors.hidden = seen.connectors.length === 0;
    connectors.update(seen.connectors);
    sections.subscriptions.hidden = seen.subscriptions.length === 0;
    subscriptions.update(seen.subscriptions);
    sections.backups.hidden = !seen.backups || seen.backups.awaitsResume;
    if (seen.backups) showBackups(backups, seen.backups, seen.nowMs);
  }
  return { title: "Overview", element, update, every: 2_000 };
}

function showBackups(tiles, backups, nowMs) {
  const age = nowMs - backups.newestMs;
  tiles.set("Last backup", backups.newestMs ? `${duration(age / 1000)} ago` : "none", backups.destination ?? "");
  tiles.set("Backup size", bytes(backups.bytes), `${bytes(backups.uploadedBytes)} uploaded since startup`);
  const wal = Object.entries(backups.wal);
  const gaps = wal.filter(([, one]) => !one.coversNewest).map(([name]) => name).join(", ");
  tiles.set("WAL kept for restore", wal.length ? bytes(Math.max(...wal.map(([, one]) => one.bytes))) : "none", gaps && `incomplete for ${gaps}`, gaps && "warn");
}

// A part that is starting is not ready, but has no problem yet.
function starting({ problems, readiness }) {
  return problems.length ? [] : readiness.reasons.map(({ part, reason }) => h("p", { class: "notice" }, `Not ready: ${part}: ${reason}`));
}

function following({ isFollower, leaderHost }) {
  if (!isFollower) return [];
  return [h("p", { class: "notice" }, "This node is a follower. Client traffic, consumer lag and connectors appear in ", leaderHost ? leaderLink(leaderHost, "the leader's console") : "the leader's console", "; see ", link("Replicas", "replicas"), ".")];
}

export function connectorTable() {
  return new Table([
    { title: "Connector", node: (one) => nameLink("connector", one.name) },
    { title: "State", class: "words", update: (cell, one) => {
      const [text, kind] = stateOf(one);
      if (cell.textContent !== text) cell.replaceChildren(tag(text, kind));
    } },
    { title: "Published", class: "number optional", text: (one) => count(one.published) },
    { title: "Lag", class: "number nowrap", text: (one) => lagTime(one.lagMs) },
    { title: "Retained WAL", class: "number nowrap optional", text: retainedWal },
    { title: "Dead letters", class: "number", text: (one) => count(one.openDeadLetters) },
  ], { key: (one) => one.name, label: "Connectors", empty: ["No connector runs in this process. ", h("code", {}, "pillion run --help"), " shows how to start one."] });
}

function sampleOf({ nowMs, broker, connectors, process }) {
  return {
    atMs: nowMs,
    producedRecords: broker?.producedRecords ?? 0,
    appendedBytes: broker?.appendedBytes ?? 0,
    fetchedBytes: broker?.fetchedBytes ?? 0,
    residentBytes: process?.residentBytes ?? 0,
    connectors: Object.fromEntries(connectors.map((one) => [one.name, one])),
  };
}

// The newest sample stands in for a look before the page was opened.
function earlier(seen, samples) {
  const last = samples.at(-1);
  if (!last || !seen.broker) return null;
  return { nowMs: last.atMs, broker: { ...seen.broker, ...last, apis: [], syncs: null }, process: { cpuSeconds: last.cpuSeconds } };
}

function show(tiles, seen, before) {
  const { broker, process } = seen;
  const seconds = before ? (seen.nowMs - before.nowMs) / 1000 : 0;
  const perSecond = (name) => (seconds > 0 && broker && before.broker ? Math.max(0, broker[name] - before.broker[name]) / seconds : null);
  if (broker) {
    tiles.set("Records in/s", rate(perSecond("producedRecords")), `${count(broker.producedRecords)} since startup`);
    tiles.set("Bytes in/s", bytes(perSecond("appendedBytes")), `${bytes(broker.appendedBytes)} since startup`);
    tiles.set("Bytes out/s", bytes(perSecond("fetchedBytes")), `${bytes(broker.fetchedBytes)} since startup`);
    const api = (broker, name) => broker?.apis.find((api) => api.name === name);
    latency(tiles, "Produce p99", api(broker, "Produce"), api(before?.broker, "Produce"));
    latency(tiles, "Disk sync p99", broker.syncs, before?.broker?.syncs);
    tiles.set("Connections", count(broker.connections), broker.connectionsRefused ? `${count(broker.connectionsRefused)} refused` : "");
    tiles.set("Topics", count(broker.withoutInternal.topics), several(broker.withoutInternal.partitions, "partition"));
    tiles.set("Log size", bytes(broker.logBytes), `${bytes(broker.unsyncedBytes)} unsynced`);
    const { disk } = broker;
    if (disk) tiles.set("Disk free", bytes(disk.freeBytes), `of ${bytes(disk.totalBytes)}`);
  }
  if (process) {
    tiles.set("Memory", bytes(process.residentBytes), `${several(process.openFiles, "file")} open`);
    const cpu = seconds > 0 && before.process ? (process.cpuSeconds - before.process.cpuSeconds) / seconds : null;
    tiles.set("CPU", cpu == null ? "–" : `${(cpu * 100).toFixed(cpu < 0.1 ? 1 : 0)} %`, "of one core");
    tiles.set("Uptime", duration((seen.nowMs - process.startedMs) / 1000), `pillion ${seen.version}`);
  }
}

// Of what was answered since the last look; of everything where nothing was.
function latency(tiles, title, now, before) {
  if (!now || now.count === 0) return tiles.set(title, "–", "no samples yet");
  const recent = between(before?.buckets, now.buckets);
  const p99 = quantile(recent, 0.99);
  const [value, note] = p99 != null && before ? [p99, "last few seconds"] : [quantile(now.buckets, 0.99), "since startup"];
  tiles.set(title, duration(value), note);
}

