"""The faults, and their seeded schedule. A seed repeats the choices, but not the timing or who leads at the time.

A fault is a generator: it injects the fault, yields a description, and then heals it. A round overlaps up to three."""

import random
import shutil
import signal
import threading
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import damage
import switchovers
from comparison import has_caught_up
from harness import wait_for
from history import History
from network import Host, both_ways
from replica_set import Member, ReplicaSet
from workload import Workload

Fault = Iterator[str]
STOPS = [Member.kill, Member.terminate]

PROCESS_FAULTS = ["kill", "kill_all", "terminate", "pause"]
DISK_FAULTS = ["wipe", "flip_running", "flip_stopped", "flip_after_crash", "restore", "restore_after_crash"]
PARTITIONS = ["isolate", "cut_peers", "cut_link", "cut_one_way", "cut_postgres", "cut_clients"]
FAILOVERS = ["fail_over", "fail_over_with_member"]
KINDS = [*PROCESS_FAULTS, *DISK_FAULTS, *PARTITIONS, *FAILOVERS, "switchover", "restart_postgres"]
# A record survives only while one member has it intact, and a row only while one member remembers it. These faults
# therefore begin a round on a healthy set, which must recover before the next round.
NEED_RECOVERY = {*DISK_FAULTS, *FAILOVERS}
JOINT_CRASHES = ["kill_all", "flip_after_crash", "restore_after_crash"]
# The pairs of kinds that cannot be in one round. Two faults of processes may, as long as they have different members.
CONFLICTS = [{crash, kind} for crash in JOINT_CRASHES for kind in [*PROCESS_FAULTS, *NEED_RECOVERY]]
CONFLICTS += [{"restart_postgres", "fail_over"}, *({a, b} for a in NEED_RECOVERY for b in NEED_RECOVERY)]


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
    return [sorted(kinds, key=lambda kind: kind not in NEED_RECOVERY) for kinds in rounds]


@dataclass
class Injection:
    kind: str
    description: str = ""
    # The value of `time.monotonic` at which the harness ended the fault.
    ended: float | None = None


class Nemesis:
    def __init__(self, replicas: ReplicaSet, workload: Workload, history: History, options: Namespace) -> None:
        self.counts: Counter[str] = Counter()
        self._set, self._workload, self._history, self._options = replicas, workload, history, options
        self._chance = random.Random(options.seed)
        self._stopped: set[Member] = set()
        # The faults since the set last recovered.
        self._recent: list[Injection] = []
        self._damaged: tuple[Member, damage.Damage] | None = None

    def run(self, recover: Callable[[], None]) -> None:
        rounds = schedule(self._chance, self._options.kinds, self._options.faults)
        self._take_copies(recover)
        for current, following in zip(rounds, [*rounds[1:], []], strict=True):
            self._run_round(current)
            # Some rounds hit a set that is still recovering.
            if self._chance.random() < 0.5 or not following or NEED_RECOVERY & {*current, *following}:
                self._wait_until_healed()
                recover()
                self._recent = []
                self._take_copies(recover)

    def _run_round(self, kinds: list[str]) -> None:
        active = []
        for kind in kinds:
            self._recent.append(injection := Injection(kind))
            self._history.note("begin-fault", kind)
            fault = getattr(self, kind)()
            injection.description = next(fault)
            self._history.note("inject", kind, injection.description)
            self.counts[kind] += 1
            active.append((injection, fault))
            self._sleep(self._chance.choice((0.05, 0.5, 1.5)))
        # A fault may end before the members notice it, or during or after an election.
        self._sleep(2)
        for injection, fault in self._chance.sample(active, len(active)):
            next(fault, None)
            injection.ended = time.monotonic()
            self._history.note("heal", injection.kind)
            self._sleep(0.3)

    def _wait_until_healed(self) -> None:
        """The members' status cannot show this: a member may count as in sync before its damage has been noticed."""
        if self._damaged is None:
            return
        (member, found), self._damaged = self._damaged, None
        others = [other.data for other in self._set.members if other is not member]
        self._set.wait_until_healthy(self._options.deadline)
        # A member scans its batches once a minute and after a start, and reads most small files only at a start.
        is_left_to_scan, stop = self._chance.random() < self._options.unhurried, self._chance.choice(STOPS)
        if self._recent[0].kind == "flip_running":
            if found.segment is None or (found.remains() and not is_left_to_scan):
                stop(member)
                member.start()
                self._set.wait_until_healthy(self._options.deadline)
            else:
                self.counts["flips that no restart helped to find"] += 1

        def is_healed() -> bool:
            member.restart_if_crashed()
            return not found.remains() and has_caught_up(member.data, others)

        wait_for(f"{member.host.name} to heal {found.description}", is_healed, self._options.deadline)
        self._history.note("healed")

    def _take_copies(self, recover: Callable[[], None]) -> None:
        if any(kind.startswith("restore") for kind in self._options.kinds):
            for member in self._set.members:
                if not member.older_copy.exists():
                    member.take_copy()
                    # The copy must lack acknowledged records, and the pause may have caused an election.
                    recover()

    def _sleep(self, most_sessions: float) -> None:
        time.sleep(self._chance.uniform(0, most_sessions) * self._options.session_ms / 1000)

    def _victim(self) -> Member:
        """A running member: more often than not, the leader."""
        members = self._chance.sample(self._set.members, 3)
        running = [member for member in members if member not in self._stopped] or members
        if self._chance.random() < 0.5 and (leader := self._set.leader()) in running:
            return leader
        return running[0]

    def _peers(self, member: Member) -> list[Host]:
        return [other.host for other in self._set.members if other is not member]

    def _while_stopped(self, *members: Member, detail: str = "") -> Fault:
        self._stopped.update(members)
        yield " ".join([*(member.host.name for member in members), detail]).strip()
        self._stopped.difference_update(members)

    def _start_switchover(self) -> threading.Thread:
        own, started = self._recent[-1], time.monotonic()

        def faults() -> list[str]:
            return [
                f"{one.kind} {one.description}".strip()
                + (f" (ended {started - one.ended:.1f} s earlier)" if one.ended and one.ended < started else "")
                for one in self._recent
                if one is not own or one.kind != "switchover"
            ]

        return switchovers.start(self._set, self._options.seed, faults)

    def _crash_all(self) -> None:
        """Freezes the members first, so that none notices the death of another."""
        for member in self._set.members:
            member.signal(signal.SIGSTOP)
        for member in self._set.members:
            member.kill()

    def _damage(self, member: Member, change: Callable[[Member], damage.Damage]) -> str:
        self._damaged = member, change(member)
        # The set refuses a copy from before the member was rebuilt, which any damage may cause.
        shutil.rmtree(member.older_copy, ignore_errors=True)
        return self._damaged[1].description

    def _flip(self, member: Member) -> damage.Damage:
        target = self._chance.choice(self._options.targets)
        self.counts[f"flips in {target}"] += 1
        # The number of choices depends on the files, and must not change the schedule.
        return damage.flip(member.data, target, self._workload.consumed(), random.Random(self._chance.random()))

    def _restore(self, member: Member) -> damage.Damage:
        member.restore_copy()
        return damage.Damage("an older copy")

    def _wipe(self, member: Member) -> damage.Damage:
        member.wipe()
        return damage.Damage("an empty disk")

    def _damage_stopped(self, change: Callable[[Member], damage.Damage]) -> Fault:
        member = self._victim()
        self._chance.choice(STOPS)(member)
        yield from self._while_stopped(member, detail=self._damage(member, change))
        member.start()

    def _damage_after_crash(self, change: Callable[[Member], damage.Damage]) -> Fault:
        """The damaged member starts first, and has time to seek election before an intact one can object."""
        member = self._victim()
        others = self._chance.sample([other for other in self._set.members if other is not member], 2)
        self._crash_all()
        description = self._damage(member, change)
        member.start()
        yield from self._while_stopped(*others, detail=f"down, {member.host.name} has {description}")
        for other in others:
            other.start()
            self._sleep(2)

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
        self._crash_all()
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
        return self._damage_stopped(self._wipe)

    def flip_running(self) -> Fault:
        member = self._victim()
        yield f"{member.host.name} {self._damage(member, self._flip)}"

    def flip_stopped(self) -> Fault:
        return self._damage_stopped(self._flip)

    def flip_after_crash(self) -> Fault:
        return self._damage_after_crash(self._flip)

    def restore(self) -> Fault:
        return self._damage_stopped(self._restore)

    def restore_after_crash(self) -> Fault:
        return self._damage_after_crash(self._restore)

    def isolate(self) -> Fault:
        member = self._victim()
        return self._cut(both_ways(member.host, self._peers(member) + self._set.database.hosts))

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
        others += self._chance.choice(([], self._set.database.hosts))
        return self._cut(both_ways(member.host, others)[self._chance.randrange(2) :: 2])

    def cut_postgres(self) -> Fault:
        """If only the responses are dropped, a swap can succeed without the member knowing."""
        directions = both_ways(self._victim().host, self._set.database.hosts)
        return self._cut(self._chance.choice((directions, directions[1::2])))

    def cut_clients(self) -> Fault:
        """If only the responses are dropped, the clients repeat requests that have taken effect."""
        members = self._chance.choice(([self._victim()], self._set.members))
        directions = both_ways(self._set.clients, [member.host for member in members])
        directions = self._chance.choice((directions, directions[1::2]))
        seconds = self._chance.choice((0, 1.1)) * self._options.client_timeout_ms / 1000
        end = time.monotonic() + seconds
        with self._set.network.cut(directions):
            yield " ".join(f"{source.name}>{target.name}" for source, target in directions)
            time.sleep(max(0, end - time.monotonic()))

    def switchover(self) -> Fault:
        command = self._start_switchover()
        yield ""
        command.join()

    def restart_postgres(self) -> Fault:
        database = self._set.database
        database.stop_writing()
        database.primary.crash()
        yield ""
        database.primary.start()
        database.start_writing()

    def fail_over(self) -> Fault:
        """Promotes a standby that has missed a switchover, and the row changes that overlapping faults caused."""
        database = self._set.database
        database.wait_for_slot_copy()
        with self._set.network.cut(both_ways(database.primary.host, [database.standby.host])):
            command = self._start_switchover()
            yield ""
            database.stop_writing()
            self.counts["failovers that lost a row"] += database.crash_primary()
        database.promote()
        database.start_writing()
        command.join()

    def fail_over_with_member(self) -> Fault:
        """A machine dies with the primary and a member. The other two must serve and publish without that member."""
        database = self._set.database
        database.wait_for_slot_copy()
        database.stop_writing()
        self._set.wait_until_healthy(self._options.deadline)
        member = self._victim()
        member.signal(signal.SIGSTOP)
        self.counts["failovers that lost a row"] += database.crash_primary()
        member.kill()
        database.promote()
        database.start_writing()
        self._history.note("promoted without", member.host.name)
        self._workload.wait_for_progress()
        self._workload.wait_for_current_writer()
        yield from self._while_stopped(member)
        member.start()
