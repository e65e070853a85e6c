// The broker: memory, disk, requests by API, settings; or the brokers of another cluster.

import { Table, Tiles, breakable, facts, h, heading, tag } from "./dom.js";
import { bytes, count, duration, quantile, time } from "./format.js";
import { pagedTable } from "./paging.js";
import { fetchJson } from "./server.js";
import { settingColumns } from "./settings.js";

export function broker() {
  const tiles = new Tiles(["Memory", "Open files", "Connections", "Received", "Sent", "Syncs", "Sync p99", "Unsynced", "Transactions", "Log size", "Disk free", "Uptime"]);
  const cluster = h("div", { class: "card" });
  const apis = new Table([
    { title: "API", class: "words", node: (api) => api.name.split(/(?=[A-Z])/).flatMap((word) => [word, h("wbr")]) },
    { title: "Requests", class: "number", text: (api) => count(api.count) },
    { title: "Mean", class: "number nowrap optional", text: (api) => duration(api.sumSeconds / api.count) },
    { title: "p50", class: "number nowrap", text: (api) => duration(quantile(api.buckets, 0.5)) },
    { title: "p99", class: "number nowrap", text: (api) => duration(quantile(api.buckets, 0.99)) },
  ], { key: (api) => api.name, label: "Requests by API", empty: "This process runs no broker, so there are no request statistics." });
  const settings = pagedTable(new Table(settingColumns, { key: (one) => one.name, label: "Settings", empty: "The settings require the DescribeConfigs permission on the cluster." }), "Search settings", (one) => one.name);
  const warnings = new Table([
    { title: "Time", class: "nowrap optional", text: (one) => time(one.atMs) },
    { title: "", node: (one) => tag(one.isError ? "error" : "warning", one.isError ? "bad" : "warn") },
    { title: "Message", text: (one) => one.text },
    { title: "Logger", class: "mono optional", node: (one) => breakable(one.target) },
  ], { key: (one) => `${one.atMs} ${one.text}`, label: "Recent warnings", empty: "No warnings have been logged since startup." });
  const log = pagedTable(warnings, "Search warnings", (one) => `${one.text} ${one.target}`);
  const element = h("div", {}, heading("Broker"), tiles.element,
    h("div", { class: "columns wide-end" },
      h("section", {}, h("h2", {}, "Cluster"), cluster),
      h("section", {}, h("h2", {}, "Requests since startup"), apis.element, h("p", { class: "more" }, "Latency includes the time that Fetch waits for records and that Produce waits for the disk."))),
    h("h2", {}, "Recent warnings"), log.element, h("h2", {}, "Settings"), settings.element);

  async function update() {
    const seen = await fetchJson("api/broker");
    const own = seen.counted;
    cluster.replaceChildren(facts([
      ["Cluster ID", seen.clusterId], ["Controller", seen.controller == null ? "unknown" : String(seen.controller)],
      ...seen.brokers.map((one) => [`Broker ${one.id}`, `${one.host}:${one.port}`]),
    ]));
    apis.update([...(own?.apis ?? [])].sort((one, other) => other.count - one.count));
    await settings.update(seen.configs);
    await log.update(seen.warnings, seen.warningsHidden ? "Seeing the log requires the Alter permission on the cluster, and that no ACL denies you a topic." : undefined);
    if (seen.process) {
      tiles.set("Memory", bytes(seen.process.residentBytes), `${count(seen.process.threads)} threads`);
      tiles.set("Uptime", duration((Date.now() - seen.process.startedMs) / 1000));
      tiles.set("Open files", count(seen.process.openFiles), seen.process.openFilesMax == null ? "" : `limit ${count(seen.process.openFilesMax)}`);
    }
    if (!own) return;
    tiles.set("Connections", count(own.connections), own.protocolErrors ? `${count(own.protocolErrors)} protocol errors` : "");
    tiles.set("Received", bytes(own.receivedBytes), "since startup");
    tiles.set("Sent", bytes(own.sentBytes), "since startup");
    tiles.set("Syncs", count(own.syncs.count), own.syncFailures ? `${count(own.syncFailures)} failed` : "none failed", own.syncFailures ? "bad" : "");
    tiles.set("Sync p99", duration(quantile(own.syncs.buckets, 0.99)), "since startup");
    tiles.set("Unsynced", bytes(own.unsyncedBytes));
    tiles.set("Transactions", count(own.openTransactions), "open");
    tiles.set("Log size", bytes(own.logBytes), `${count(own.partitions)} partitions, including internal ones`);
    if (own.disk) tiles.set("Disk free", bytes(own.disk.freeBytes), `minimum ${bytes(own.disk.freeBytesMin)}`);
  }
  return { title: "Broker", element, update, every: 5_000 };
}
