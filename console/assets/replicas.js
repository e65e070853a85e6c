// The replica set as this member sees it: the leader, the in-sync members and their lag.

import { Table, Tiles, h, heading, leaderLink, setChildren, tag } from "./dom.js";
import { bytes, count } from "./format.js";
import { fetchJson } from "./server.js";

function state({ isInSync, isSilent }) {
  if (isSilent) return tag(isInSync ? "in sync, silent" : "silent", "bad");
  return isInSync ? tag("in sync", "good") : tag("catching up", "warn");
}

export function replicas() {
  let set = null;
  const role = ({ nodeId }) => (nodeId === set.nodeId ? `${set.role} (this node)` : nodeId === set.leader ? "leader" : "follower");
  const notices = h("div");
  const tiles = new Tiles(["Leader", "Epoch", "In sync", "PostgreSQL", "Copied"]);
  const members = new Table([
    { title: "Node", text: (one) => String(one.nodeId) },
    { title: "Role", class: "words", text: role },
    { title: "State", class: "nowrap", update: (cell, one) => cell.replaceChildren(state(one)) },
    { title: "Lag", class: "number", hint: "Offsets yet to copy. A follower knows only its own.", text: (one) => count(one.lagRecords) },
    { title: "Peer address", class: "mono optional", text: (one) => one.peerAddress },
    { title: "Listeners", class: "mono optional", text: (one) => Object.entries(one.listeners).map(([name, address]) => `${name}://${address}`).join(", ") },
  ], { key: (one) => one.nodeId, label: "Members", empty: "This node has not joined the set yet." });
  const actions = h("div");
  const element = h("div", {}, heading("Replica set", { actions }), notices, tiles.element, h("h2", {}, "Members"), members.element);

  async function update() {
    const { replicaSet, leaderHost } = await fetchJson("api/replica-set");
    set = replicaSet;
    setChildren(actions, leaderHost ? [leaderLink(leaderHost, `Open the leader's console on ${leaderHost}`)] : []);
    tiles.element.hidden = !set;
    if (!set) return members.update([], ["This process is not a member of a replica set. See ", h("code", {}, "pillion cluster --help")]);
    const blocked = set.commitsBlocked && "Commits are blocked until a silent in-sync member returns or can be removed from the in-sync set.";
    const waiting = set.waitingFor.length > 0 && `Waiting for nodes ${set.waitingFor.join(", ")}, which may have acknowledged records that the others lack.`;
    const weaker = set.members.filter((one) => one.missingSecuritySettings.length > 0)
      .map((one) => `Node ${one.nodeId} is not elected, because it lacks security settings of the leader: ${one.missingSecuritySettings.join(", ")}.`);
    const alone = set.members.length === 1 && "Only one member has joined, so the records have no second copy.";
    notices.replaceChildren(...[alone, blocked, waiting, ...weaker, set.arbiterProblem, set.logFailure].filter(Boolean).map((text) => h("p", { class: "notice bad" }, text)));
    const inSync = set.members.filter((one) => one.isInSync && !one.isSilent).length;
    tiles.set("Leader", set.leader == null ? "none" : `Node ${set.leader}`, `of ${set.name}`, set.leader == null ? "bad" : "");
    tiles.set("Epoch", count(set.epoch), set.uncleanEpoch == null ? "" : `unclean election in ${set.uncleanEpoch}`);
    tiles.set("In sync", `${inSync} of ${set.members.length}`, `minimum ${set.minInSyncReplicas}`, inSync < set.minInSyncReplicas ? "bad" : "");
    tiles.set("PostgreSQL", set.arbiterProblem ? "unusable" : "ok", "decides who leads", set.arbiterProblem ? "bad" : "");
    tiles.set("Copied", bytes(set.copiedBytes), "from the current leader");
    members.update(set.members);
  }
  return { title: "Replica set", element, update, every: 2_000 };
}
