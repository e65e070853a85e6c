"""The faults, and their seeded schedule. A seed repeats the choices, but not the timing or who leads at the time.

A fault is a generator: it injects the fault, yields a description, and then heals it. A round overlaps up to three."""

import random
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator

from harness import wait_for
from history import History
from network import Host, both_ways
from replica_set import Member, ReplicaSet

Fault = Iterator[str]

PROCESS_FAULTS = ["kill", "kill_all", "terminate", "pause", "wipe"]
PARTITIONS = ["isolate", "cut_peers", "cut_link", "cut_one_way", "cut_postgres"]
KINDS = [*PROCESS_FAULTS, *PARTITIONS, "switchover", "restart_arbiter", "restart_outbox", "fail_over_arbiter"]
# A disk that is wiped before the row has been repaired needs an operator, and two wiped disks may lose records. These
# faults therefore begin on a healthy set, which must recover before the next round.
NEED_RECOVERY = {"wipe", "fail_over_arbiter"}
# The kinds that cannot be in one round. Two faults of processes may, as long as they have different members.
CONFLICTS = [NEED_RECOVERY, {"restart_arbiter", "fail_over_arbiter"}, *({"kill_all", k} for k in PROCESS_FAULTS)]


def schedule(chance: random.Random, kinds: list[str], faults: int) -> list[list[str]]:
    """Rounds with `faults` faults in all. Every kind occurs once before any occurs again."""
    deck: list[str] = []
    while len(deck) < faults:
        deck += chance.sample(kinds, len(kinds))
    rounds: list[list[str]] = [[]]
    for kind in deck[:faults]:
        last = rounds[-1]
        conflicts = any(other == kind or {other, kind} in CONFLICTS for other in last)
        if conflicts or len(last) >= chance.choice((1, 2, 3, 3)):
            rounds.append([])
        rounds[-1].append(kind)
    return rounds


class Nemesis:
    def __init__(self, replicas: ReplicaSet, history: History, session_seconds: float) -> None:
        self.counts: Counter[str] = Counter()
        self._set, self._history, self._session_seconds = replicas, history, session_seconds
        self._stopped: set[Member] = set()

    def run(self, seed: int, kinds: list[str], faults: int, recover: Callable[[], None]) -> None:
        self._chance = random.Random(seed)
        rounds = schedule(self._chance, kinds, faults)
        for current, following in zip(rounds, [*rounds[1:], []], strict=True):
            self._run_round(current)
            # Some rounds hit a set that is still recovering.
            if self._chance.random() < 0.7 or not following or NEED_RECOVERY & {*current, *following}:
                recover()

    def _run_round(self, kinds: list[str]) -> None:
        active = []
        for kind in kinds:
            fault = getattr(self, kind)()
            self._history.note("inject", kind, next(fault))
            self.counts[kind] += 1
            active.append((kind, fault))
            self._sleep(self._chance.choice((0.05, 0.5, 1.5)))
        # A fault may end before the members notice it, or during or after an election.
        self._sleep(2)
        for kind, fault in self._chance.sample(active, len(active)):
            next(fault, None)
            self._history.note("heal", kind)
            self._sleep(0.3)

    def _sleep(self, most_sessions: float) -> None:
        time.sleep(self._chance.uniform(0, most_sessions) * self._session_seconds)

    def _victim(self) -> Member:
        """A running member: more often than not, the leader."""
        members = self._chance.sample(self._set.members, 3)
        running = [member for member in members if member not in self._stopped] or members
        if self._chance.random() < 0.5:
            leaders = (member for member in running if member.status(0.2).get("role") in ("leader", "elected"))
            return next(leaders, running[0])
        return running[0]

    def _peers(self, member: Member) -> list[Host]:
        return [other.host for other in self._set.members if other is not member]

    def _databases(self) -> list[Host]:
        return [*self._set.arbiter.hosts, self._set.outbox.host]

    def _while_stopped(self, *members: Member) -> Fault:
        self._stopped.update(members)
        yield " ".join(member.host.name for member in members)
        self._stopped.difference_update(members)

    def _cut(self, directions: list[tuple[Host, Host]]) -> Fault:
        with self._set.network.cut(directions):
            yield " ".join(f"{source.name}>{target.name}" for source, target in directions)

    def kill(self) -> Fault:
        member = self._victim()
        member.kill()
        yield from self._while_stopped(member)
        member.start()

    def kill_all(self) -> Fault:
        members = self._chance.sample(self._set.members, 3)
        for member in members:
            member.kill()
        yield from self._while_stopped(*members)
        for member in members:
            member.start()
            self._sleep(0.5)

    def terminate(self) -> Fault:
        member = self._victim()
        member.signal(signal.SIGTERM)
        yield from self._while_stopped(member)
        # A process that has only just started has no signal handler yet.
        member.wait_for_exit(0, -signal.SIGTERM)
        member.start()

    def pause(self) -> Fault:
        member = self._victim()
        member.signal(signal.SIGSTOP)
        yield from self._while_stopped(member)
        member.signal(signal.SIGCONT)

    def wipe(self) -> Fault:
        member = self._victim()
        member.kill()
        member.wipe()
        yield from self._while_stopped(member)
        member.start()

    def isolate(self) -> Fault:
        member = self._victim()
        return self._cut(both_ways(member.host, self._peers(member) + self._databases()))

    def cut_peers(self) -> Fault:
        member = self._victim()
        return self._cut(both_ways(member.host, self._peers(member)))

    def cut_link(self) -> Fault:
        member = self._victim()
        return self._cut(both_ways(member.host, [self._chance.choice(self._peers(member))]))

    def cut_one_way(self) -> Fault:
        """Drops what a member sends to some hosts, or what it receives from them."""
        member = self._victim()
        others = self._chance.sample(self._peers(member), self._chance.randint(1, 2))
        others += self._chance.choice(([], self._databases()))
        return self._cut(both_ways(member.host, others)[self._chance.randrange(2) :: 2])

    def cut_postgres(self) -> Fault:
        """If only the responses are dropped, a swap can succeed without the member knowing."""
        directions = both_ways(self._victim().host, self._databases())
        return self._cut(self._chance.choice((directions, directions[1::2])))

    def switchover(self) -> Fault:
        command = self._set.switch_over()
        yield ""
        wait_for("the switchover command to exit", lambda: command.poll() is not None, 180, pause=0.02)
        self.counts["switchovers that succeeded"] += command.returncode == 0

    def restart_arbiter(self) -> Fault:
        self._set.arbiter.primary.crash()
        yield ""
        self._set.arbiter.primary.start()

    def restart_outbox(self) -> Fault:
        self._set.outbox.stop_writing()
        self._set.outbox.crash()
        yield ""
        self._set.outbox.start()
        self._set.outbox.start_writing()

    def fail_over_arbiter(self) -> Fault:
        """Promotes a standby that has missed a switchover, and the row changes that overlapping faults caused."""
        arbiter = self._set.arbiter
        with self._set.network.cut(both_ways(arbiter.primary.host, [arbiter.standby.host])):
            command = self._set.switch_over()
            yield ""
            self.counts["failovers that lost a row"] += arbiter.fail_over()
        arbiter.standby.follow(arbiter.primary)
        wait_for("the switchover command to exit", lambda: command.poll() is not None, 180, pause=0.02)
