"""One run, in private namespaces: start a replica set and its clients, inject faults, recover, and check."""

from argparse import Namespace
from collections import Counter, defaultdict
from itertools import pairwise
from pathlib import Path

import planted
import switchovers
from checker import Evidence, check
from comparison import compare
from faults import KINDS, Nemesis
from harness import Failed, wait_for
from history import History
from replica_set import ReplicaSet
from workload import Workload


class Scenario:
    def __init__(self, options: Namespace, folder: Path) -> None:
        self._options, self._history = options, History(folder / "history")
        timeouts = [f"{key}={options.session_ms}" for key in ("cluster.session.timeout.ms", "replica.lag.time.max.ms")]
        self._set = ReplicaSet(options.before or options.pillion, folder, timeouts + options.set)
        self._workload = Workload(self._set, self._history, options.deadline)
        self._nemesis = Nemesis(self._set, self._workload, self._history, options)

    def run(self) -> Counter[str]:
        """Returns the run's counts, or raises `Failed` with its anomalies."""
        options, anomalies = self._options, []
        self._set.wait_until_healthy(options.deadline)
        self._workload.start(options.client_timeout_ms, options.client_backoff_ms)
        try:
            self._recover()
            if options.before:
                self._upgrade(leader_first=options.seed % 2 == 1)
            self._nemesis.run(self._recover)
            if options.prove:
                planted.back_up(self._set)
                self._recover()
            self._workload.drain()
        except Failed as failure:
            # The outbox may then have unpublished rows, which are reported as lost.
            anomalies.append(("no recovery", str(failure)))
        self._workload.stop()
        self._history.note("checking")
        try:
            evidence = self._collect()
            anomalies += check(evidence)
            if not anomalies:
                anomalies += compare(options.pillion, [member.data for member in self._set.members], options.deadline)
        except Failed as failure:
            anomalies.append(("no recovery", str(failure)))
        if anomalies:
            raise Failed(describe(anomalies, self._nemesis.counts))
        counts = self._nemesis.counts + summarize(evidence)
        if options.prove:
            self._history.note("planting anomalies")
            counts["planted anomalies reported"] = planted.prove(self._set, evidence, self._collect, options.deadline)
        return counts

    def _upgrade(self, leader_first: bool) -> None:
        """Replaces the program of one member after the other, and waits for its readiness as an operator would."""
        options, replicas = self._options, self._set
        old = list(replicas.members)
        while old:
            leader = replicas.leader()
            member = max(old, key=lambda member: (member is leader) == leader_first)
            old.remove(member)
            self._history.note("upgrade", member.host.name, "leader" if member is leader else "follower")
            member.terminate()
            member.command[0] = options.pillion
            member.start()
            wait_for(f"{member.host.name} to be ready after its upgrade", member.is_ready, options.deadline)
            self._recover()
            if leader_first and len(old) == 2:
                # Otherwise no new leader might ever have two old followers.
                switchovers.start(replicas, options.seed, lambda: ["upgrade"], f"--to={member.node_id}").join()
                self._recover()
        replicas.pillion = options.pillion
        self._nemesis.counts[f"upgrades with the leader {'first' if leader_first else 'last'}"] += 1

    def _recover(self) -> None:
        self._set.wait_until_healthy(self._options.deadline)
        self._history.note("healthy")
        self._workload.wait_for_progress()
        self._history.note("recovered")

    def _collect(self) -> Evidence:
        topics, rows = self._workload.read_topics(), self._workload.outbox_rows()
        return Evidence(self._history.events, topics, rows, self._set.leaderships(), self._set.crashes())


def summarize(evidence: Evidence) -> Counter[str]:
    events = Counter(event.kind for event in evidence.events)
    return Counter(
        {
            "elections": len(set(evidence.leaderships)) - 1,
            "changes of leader": sum(a != b for (_, a), (_, b) in pairwise(evidence.leaderships)),
            "acknowledged records": events["ack"],
            "committed transactions": events["committed"],
            "other transactions": events["begin"] - events["committed"],
            "outbox rows": len(evidence.outbox_rows),
            "reads": events["read"],
        }
    )


def describe(anomalies: list[tuple[str, str]], counts: Counter[str]) -> str:
    by_kind = defaultdict(list)
    for kind, description in anomalies:
        by_kind[kind].append(description)
    lines = [f"anomalies after {sum(counts[kind] for kind in KINDS)} faults"]
    for kind, descriptions in by_kind.items():
        lines += [f"{kind} ({len(descriptions)}):", *(f"  {text}" for text in descriptions[:5])]
    return "\n".join(lines)
