"""A running project from `pillion init`, whose outbox topic gets committed and aborted records."""

import json
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "peers"))

import harness
from protocol import Connection
from waiting import expect

TOPIC = "outbox.event.order"
SETTINGS = ("ui.listen=none", "log.min.free.bytes=0", "log.retention.check.interval.ms=200")
COORDINATOR_LOAD_IN_PROGRESS = 14


@contextmanager
def running_project(pillion):
    with tempfile.TemporaryDirectory() as folder:
        # PostgreSQL may run as another user.
        Path(folder).chmod(0o755)
        postgres = harness.Postgres(folder)
        with postgres.program:
            config = f"--config={folder}/pillion.toml"
            environment = {"DATABASE_URL": postgres.url}
            harness.run([pillion, "init", config])
            harness.run([pillion, "setup", config, "--apply"], environment)
            (port,) = harness.free_ports(1)
            command = [pillion, "run", config, f"--data-dir={folder}/data"]
            command += [f"--listen=PLAINTEXT://127.0.0.1:{port}"]
            command += [f"--set={setting}" for setting in SETTINGS]
            with harness.Broker("pillion", command, folder, "127.0.0.1", port, environment) as broker:
                harness.run([pillion, "topic", "create", TOPIC, "-b", broker.address])
                yield Project(pillion, postgres, broker, Path(folder, "data", f"{TOPIC}-0"))


class Project:
    """`events` has the values of the topic's committed outbox rows, in order."""

    def __init__(self, pillion, postgres, broker, partition):
        self.pillion = pillion
        self.postgres = postgres
        self.broker = broker
        self.partition = partition
        self.events = []

    def write(self, count, other_rows=0):
        """Commits `count` events, followed in the same transaction by `other_rows` for another topic."""
        numbers = range(len(self.events), len(self.events) + count)
        insert = "INSERT INTO pillion.outbox (aggregatetype, aggregateid, type, payload)"
        self.postgres.query(f"""
            BEGIN;
            {insert} SELECT 'order', 'key', 'Placed', to_jsonb(n) FROM generate_series({numbers[0]}, {numbers[-1]}) n;
            {insert} SELECT 'other', 'key', 'Placed', to_jsonb(n) FROM generate_series(1, {other_rows}) n;
            COMMIT;""")
        self.events += map(str, numbers)

    def kill_while_publishing(self, other_rows):
        """Kills and restarts pillion after it has appended new events. Returns whether that aborted any of them."""
        self.write(20, other_rows)
        last = self.events[-1]
        harness.wait_for("the events in the log", lambda: last in self.log(), pause=0.002)
        self.broker.kill()
        self.broker.start()
        harness.wait_for("their commit", lambda: self.log()[-2:] == [last, "COMMIT"])
        log = self.log()
        return log[log.index(last) + 1] == "ABORT"

    def abort_user_transaction(self):
        """Leaves aborted records at the end of the log."""
        value = "aborted" * 100
        command = ["kcat", "-b", self.broker.address, "-P", "-q", "-t", TOPIC, "-k", "key", "-H", "id=aborted"]
        command += ["-X", "transactional.id=user"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as kcat:
            try:
                # kcat sends nothing until its input buffer is full.
                print(*[value] * 10, sep="\n", file=kcat.stdin, flush=True)
                harness.wait_for("the user's records in the log", lambda: self.log()[-1:] == [value])
            finally:
                kcat.kill()
        # The next producer with this transactional id aborts the open transaction.
        harness.run(command, text="")
        harness.wait_for("the user's abort marker", lambda: self.log()[-2:] == [value, "ABORT"])

    def expire_records(self):
        """Lets retention delete every event. The hidden batches after the last one may remain."""
        alter = [self.pillion, "topic", "alter", TOPIC, "-b", self.broker.address]
        harness.run([*alter, "--set", "retention.ms=1"])
        harness.wait_for("retention to delete the events", lambda: set(self.events).isdisjoint(self.log()))
        harness.run([*alter, "--unset", "retention.ms"])

    def log(self):
        """Returns the stored log: the value of each record, and COMMIT or ABORT for each marker."""
        command = [self.pillion, "log", "dump", "--records", "--json", *sorted(self.partition.glob("*.log"))]
        # The command fails at a batch that is still being written, after printing the earlier ones.
        output = subprocess.run(command, capture_output=True, timeout=60, check=False).stdout
        entries = map(json.loads, output.splitlines())
        return [each.get("marker") or each["value"] for each in entries if each["type"] in ("record", "marker")]

    def lags(self, group):
        """Returns ListOffsets minus OffsetFetch, as an autoscaler computes it, for both isolation levels."""
        partitions = [{"Name": TOPIC, "PartitionIndexes": [0]}]
        latest = [{"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}]
        with Connection(self.broker.port) as connection:
            fetch = partial(connection.call, "OffsetFetch", 5, GroupId=group, Topics=partitions)
            harness.wait_for("the group to load", lambda: fetch()["ErrorCode"] != COORDINATOR_LOAD_IN_PROGRESS)
            committed = fetch()
            ends = [connection.call("ListOffsets", 2, ReplicaId=-1, IsolationLevel=n, Topics=latest) for n in (0, 1)]
        return [only_partition(end)["Offset"] - only_partition(committed)["CommittedOffset"] for end in ends]


def only_partition(response):
    partitions = [each for topic in response["Topics"] for each in topic["Partitions"]]
    expect([each["ErrorCode"] for each in partitions] == [0], f"a request for offsets failed: {response}")
    return partitions[0]
