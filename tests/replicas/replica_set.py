"""Three `pillion run --cluster` processes, each on its own host."""

import http.client
import json
import shutil
import signal
from pathlib import Path
from typing import Any

from databases import Database
from harness import Failed, Program, run, tail, wait_for
from network import Host, Network

SETTINGS = {
    "ui.listen": "0.0.0.0:9180",
    "ui.login": "false",
    "log.min.free.bytes": 0,
    # Small segments make truncation, copying and compaction cross segment boundaries.
    "log.segment.bytes": 65536,
    "log.cleaner.backoff.ms": 1000,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "group.consumer.heartbeat.interval.ms": 500,
    "group.consumer.min.heartbeat.interval.ms": 500,
    "group.consumer.session.timeout.ms": 6000,
    "group.consumer.min.session.timeout.ms": 6000,
}


class Member:
    def __init__(self, node_id: int, host: Host, folder: Path, command: list[str]) -> None:
        self.node_id, self.host = node_id, host
        self.data, self.log = folder / host.name, folder / f"{host.name}.log"
        self.command = [*command, f"--set=node.id={node_id}", f"--data-dir={self.data}"]
        self.command += [f"--listen=PLAINTEXT://{host.address}:9092"]
        self.command += [f"--set=cluster.listener={host.address}:9093"]
        # The exits that the harness did not cause, and those that failed.
        self.crashes: list[str] = []
        self.older_copy = self.data.with_suffix(".older")
        self.start()

    def start(self) -> None:
        self._program = Program(self.host.name, self.host.command(*self.command), self.log)

    def restart_if_crashed(self) -> None:
        if not self._program.is_alive():
            self._record_crash()
            self.start()

    def _record_crash(self) -> None:
        self.crashes.append(f"{self.host.name} exited with {self._program.process.returncode}: {tail(self.log, 1)}")

    def signal(self, number: signal.Signals) -> None:
        self._program.process.send_signal(number)

    def kill(self) -> None:
        self.signal(signal.SIGKILL)
        self.wait_for_exit(-signal.SIGKILL)

    def wait_for_exit(self, *expected_codes: int) -> None:
        wait_for(f"{self.host.name} to exit", lambda: not self._program.is_alive(), pause=0.02)
        if self._program.process.returncode not in expected_codes:
            self._record_crash()

    def terminate(self) -> None:
        self.signal(signal.SIGTERM)
        self.wait_for_exit(0)

    def wipe(self) -> None:
        """Empties the disk. The last contents stay beside it, for diagnosis."""
        wiped = self.data.with_suffix(".wiped")
        shutil.rmtree(wiped, ignore_errors=True)
        self.data.rename(wiped)

    def freeze(self) -> None:
        """Stops the process, and waits until the signal has reached all of its threads."""
        self.signal(signal.SIGSTOP)
        threads = Path(f"/proc/{self._program.process.pid}/task")

        def has_stopped() -> bool:
            try:
                return all(path.read_text().rpartition(")")[2].split()[0] in "TZ" for path in threads.glob("*/stat"))
            except OSError:
                # A thread has just ended.
                return False

        wait_for(f"{self.host.name} to stop", has_stopped, pause=0.005)

    def take_copy(self) -> None:
        """Copies the directory of the running member as a volume snapshot does: all files at one instant."""
        self.freeze()
        run(["cp", "--archive", self.data, self.older_copy])
        self.signal(signal.SIGCONT)

    def restore_copy(self) -> None:
        self.wipe()
        self.older_copy.rename(self.data)

    def status(self, seconds: float = 5) -> dict[str, Any]:
        """The replica set as this member sees it; empty if the member does not respond."""
        body = self._get("/api/replica-set", seconds)
        return (body and json.loads(body).get("replicaSet")) or {}

    def is_ready(self) -> bool:
        return self._get("/readyz?part=broker", 1) is not None

    def _get(self, path: str, seconds: float) -> bytes | None:
        connection = http.client.HTTPConnection(self.host.address, 9180, timeout=seconds)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read() if response.status == 200 else None
        except OSError, http.client.HTTPException:
            return None
        finally:
            connection.close()


class ReplicaSet:
    def __init__(self, pillion: str, folder: Path, settings: list[str]) -> None:
        self.pillion, self.folder, self.network = pillion, folder, Network()
        self.database, self.clients = Database(self.network, folder), self.network.add("clients")
        # The kernel would otherwise deliver a request after its client has timed out and closed the connection. Such an
        # EndTxn ends the producer's next transaction, unless it uses KIP-890's epochs, which librdkafka does not.
        run(self.clients.command("tee", "/proc/sys/net/ipv4/tcp_orphan_retries"), text="1")
        command = [pillion, "run", f"--cluster={self.database.url}", f"--postgres={self.database.url}", "--auto-init"]
        command += [f"--set={setting}" for setting in (*(f"{k}={v}" for k, v in SETTINGS.items()), *settings)]
        self.members = [Member(node, self.network.add(f"node{node}"), folder, command) for node in (1, 2, 3)]
        self.bootstrap = ",".join(f"{member.host.address}:9092" for member in self.members)

    def wait_until_healthy(self, seconds: float) -> None:
        """Waits until all members are in sync, agree on a leader that serves, and can use the arbiter."""
        try:
            wait_for("the replica set to recover", self._is_healthy, seconds, pause=0.1)
        except Failed as failure:
            statuses = (f"{member.host.name}: {json.dumps(member.status(1))}" for member in self.members)
            raise Failed("\n".join([str(failure), *statuses])) from None

    def _is_healthy(self) -> bool:
        views = set()
        for member in self.members:
            member.restart_if_crashed()
            status = member.status(1)
            if status.get("role") not in ("leader", "follower") or status["arbiterProblem"] or status["logFailure"]:
                return False
            in_sync = sum(peer["isInSync"] and not peer["isSilent"] for peer in status["members"])
            if status["leader"] is None or in_sync < 3 or status["minInSyncReplicas"] < 2:
                return False
            views.add((status["epoch"], status["leader"]))
        return len(views) == 1 and self.database.is_repaired()

    def leader(self) -> Member | None:
        """Of the members that respond and claim to lead, the one with the highest epoch."""
        statuses = {member: member.status(0.2) for member in self.members}
        leaders = [member for member, status in statuses.items() if status.get("role") in ("leader", "elected")]
        return max(leaders, key=lambda member: statuses[member]["epoch"], default=None)

    def leaderships(self) -> list[tuple[int, int]]:
        """The epoch and node id of every leader that has served, according to the members' logs."""
        return sorted(
            (json.loads(line)["epoch"], member.node_id)
            for member in self.members
            for line in member.log.read_text(errors="replace").splitlines()
            if '"serving as the leader"' in line
        )

    def crashes(self) -> list[str]:
        lines = (line for member in self.members for line in member.log.read_text(errors="replace").splitlines())
        panics = [line for line in lines if "panicked" in line]
        return panics + [crash for member in self.members for crash in member.crashes]
