"""Puts an outbox with on.gap=recover through a restart, two switchovers and a failover of two Patroni nodes."""

import argparse
import json
import os
import random
import re
import shutil
import sys
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import psycopg

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from harness import Failed, Program, free_ports, run, scratch_folder, wait_for

USER = "postgres" if os.geteuid() == 0 else None
KEYS = 5
# The account's row lock numbers each key's events in commit order.
WRITE = """WITH account AS (UPDATE accounts SET version = version + 1 WHERE key = %s RETURNING *)
    INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
    SELECT gen_random_uuid(), 'account', key, 'Changed', to_jsonb(version) FROM account RETURNING id::text"""


def http(url, body=None):
    """Returns the body of a successful response, or None."""
    data = None if body is None else json.dumps(body).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with suppress(OSError), opener.open(f"http://{url}", data, timeout=60) as response:
        return response.read()


def addresses(count):
    return [f"127.0.0.1:{port}" for port in free_ports(count)]


def start_etcd(folder, client, peer):
    command = ["etcd", f"--data-dir={folder}/etcd", f"--initial-cluster=default=http://{peer}"]
    command += [f"--{kind}-client-urls=http://{client}" for kind in ("listen", "advertise")]
    command += [f"--{kind}-peer-urls=http://{peer}" for kind in ("listen", "initial-advertise")]
    return Program("etcd", command, folder / "etcd.log")


class Node(Program):
    def __init__(self, home, etcd, version, dynamic):
        self.api, self.address = addresses(2)
        self.data, self.binaries = home / "data", Path(f"/usr/lib/postgresql/{version}/bin")
        parameters = {"wal_level": "logical", "track_commit_timestamp": "on"}
        parameters |= {"fsync": "off", "unix_socket_directories": ""}
        if version == 18:
            parameters |= {"sync_replication_slots": "on", "hot_standby_feedback": "on"}
            if not self.binaries.exists():
                self.binaries = Path(os.environ["POSTGRES_VERSIONS"], "upgrade-18/bin")
        dcs = {"ttl": 20, "loop_wait": 2, "retry_timeout": 8, **dynamic}
        dcs["postgresql"] = {"use_pg_rewind": True, "parameters": parameters}
        configuration = {
            "scope": "test",
            "name": home.name,
            "restapi": {"listen": self.api, "connect_address": self.api},
            "etcd3": {"host": etcd},
            "watchdog": {"mode": "off"},
            "bootstrap": {"initdb": ["no-sync", "no-locale", {"encoding": "UTF8"}], "dcs": dcs},
            "postgresql": {
                "listen": self.address,
                "connect_address": self.address,
                "data_dir": str(self.data),
                "bin_dir": str(self.binaries),
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "authentication": {role: {"username": "postgres"} for role in ("superuser", "replication")},
            },
        }
        home.mkdir()
        shutil.chown(home, USER or os.geteuid())
        (home / "patroni.yml").write_text(json.dumps(configuration))
        super().__init__(home.name, ["patroni", home / "patroni.yml"], home / "log", {"HOME": str(home)}, USER)

    def until(self, role):
        wait_for(f"{self.name} to be a {role}", lambda: self.check() or http(f"{self.api}/{role}"), pause=1)

    def until_ready(self, service):
        """Waits until this replica streams, and has the slot if PostgreSQL synchronizes it."""
        streaming = "SELECT 1 FROM pg_stat_replication WHERE application_name = %s AND state = 'streaming'"
        wait_for(f"{self.name} to stream", lambda: service.query(streaming, self.name), pause=1)
        synced = "SELECT 1 FROM pg_replication_slots WHERE synced AND NOT temporary"
        with psycopg.connect(f"postgresql://postgres@{self.address}/postgres", autocommit=True) as replica:
            if replica.info.server_version >= 170000:
                wait_for(f"the slot on {self.name}", lambda: replica.execute(synced).fetchall(), seconds=240, pause=1)

    def until_settled(self):
        """Waits out the cycle after this primary has created its replica's slot, in which it drops unknown slots."""
        with psycopg.connect(f"postgresql://postgres@{self.address}/postgres", autocommit=True) as primary:
            wait_for("the replica's slot", lambda: primary.execute("SELECT 1 FROM pg_replication_slots").fetchall())
        cycle = "the leader with the lock"
        before = self.log.read_text().count(cycle)
        wait_for("two cycles of Patroni", lambda: self.log.read_text().count(cycle) >= before + 2, pause=1)

    def request(self, action, **body):
        wait_for(f"a {action} of {self.name}", lambda: http(f"{self.api}/{action}", body), pause=2)

    def crash(self):
        self.kill()
        run([self.binaries / "pg_ctl", "stop", "--mode=immediate", "--pgdata", self.data], user=USER)


class Service:
    """Pillion and three writers, whose URL lists both nodes."""

    def __init__(self, stack, program, folder, nodes):
        hosts = ",".join(node.address for node in nodes)
        self.url = f"postgresql://postgres@{hosts}/postgres?target_session_attrs=primary&connect_timeout=2"
        self.program, self.is_done = program, threading.Event()
        self.broker, self.console = addresses(2)
        self.query(f"CREATE TABLE accounts AS SELECT generate_series(0, {KEYS - 1}) AS key, 0 AS version")
        run([program, "outbox", "init", "--apply", "--postgres", self.url])
        command = [program, "run", "--postgres", self.url, f"--listen=PLAINTEXT://{self.broker}"]
        command += ["--data-dir", folder / "data"]
        settings = ["on.gap=recover", f"ui.listen={self.console}", "log.min.free.bytes=0"]
        settings += [f"backup.url={folder}/backups", "backup.interval.ms=10000"]
        command += [f"--set={setting}" for setting in settings]
        self.pillion = stack.enter_context(Program("pillion", command, folder / "pillion.log"))
        pool = stack.enter_context(ThreadPoolExecutor())
        stack.callback(self.is_done.set)
        self.writers = [pool.submit(self.write) for _ in range(3)]

    def query(self, sql, *values):
        with psycopg.connect(self.url, autocommit=True) as connection:
            cursor = connection.execute(sql, values)
            return cursor.description and cursor.fetchall()

    def is_writable(self):
        with suppress(psycopg.OperationalError):
            return self.query("SELECT 1")

    def write(self):
        while not self.is_done.wait(0.2):
            with suppress(psycopg.OperationalError), psycopg.connect(self.url, autocommit=True) as connection:
                while not self.is_done.wait(random.random() / 5):
                    connection.execute(WRITE, [random.randrange(KEYS)])

    def consume(self, topic, *flags):
        return run([self.program, "consume", topic, "--wait", "--read-committed", "--bootstrap", self.broker, *flags])

    def published(self):
        """Returns the records' keys and ids."""
        self.pillion.check()
        return re.findall(r"(?m)^(\d+) .*\bid=([\w-]+)", self.consume("outbox.event.account", "-e", "-f", "%k %h\n"))

    def check(self, step, may_lose_commits=False):
        """Compares the topic with the table, up to a new event of each key, and checks the list of problems."""
        wait_for("pillion", lambda: self.pillion.check() or http(f"{self.console}/healthz"))
        # Patroni reports a new primary before its promotion has ended.
        wait_for("a primary", self.is_writable)
        last = {(str(key), self.query(WRITE, key)[0][0]) for key in range(KEYS)}
        wait_for(f"events after {step}", lambda: last <= set(self.published()), pause=2)
        records, rows = self.published(), self.query("SELECT aggregateid, id::text FROM outbox ORDER BY payload")
        lost = set(records) - set(rows) if may_lose_commits else set()
        for key, _ in last:
            found, expected = ([it for it in side if it[0] == key and it not in lost] for side in (records, rows))
            if found != expected[: len(found)] or len(set(records)) < len(records):
                raise Failed(f"after {step}, events of key {key} are lost, repeated or reordered")
        try:
            wait_for("only lost commits to be problems", lambda: self.reports_only(lost), pause=1)
        except Failed as failure:
            raise Failed(f"after {step}, {failure}: {lost} are lost, and the list has {self.problems()}") from None
        recoveries = self.pillion.log.read_text().count("the outbox has been recovered")
        print(f"  {step}: {len(records)} events, {recoveries} recoveries, {len(lost)} lost commits", flush=True)

    def problems(self):
        return json.loads(http(f"{self.console}/api/overview"))["problems"]

    def reports_only(self, lost):
        problems = self.problems()
        has_codes = [problem["code"] for problem in problems] == (["gap-accepted"] if lost else [])
        return has_codes and all(event in problems[0]["detail"] for _, event in lost)


def play(stack, folder, version, arguments):
    (etcd, peer), nodes = addresses(2), []
    stack.enter_context(start_etcd(folder, etcd, peer))
    wait_for("etcd", lambda: http(f"{etcd}/health"))
    for name, role in (("first", "primary"), ("second", "replica")):
        nodes.append(stack.enter_context(Node(folder / name, etcd, version, arguments.dynamic)))
        nodes[-1].until(role)
    first, second = nodes
    first.until_settled()
    service = Service(stack, arguments.pillion, folder, nodes)
    service.check("the start")
    # A connector can recover only after it has stored its first horizon.
    [(system,)] = service.query("SELECT system_identifier FROM pg_control_system()")
    service.consume(f"__pillion-progress-{system}-pillion", "--header", "anchor", "--count", "1", "-f", "%o")

    # Patroni drops an unknown slot only while it is not in use, so pillion is down for a few of its cycles.
    service.pillion.stop()
    first.request("restart")
    time.sleep(6)
    print(
        "  slots after a restart:", *(name for (name,) in service.query("SELECT slot_name FROM pg_replication_slots"))
    )
    service.pillion.start()
    service.check("a restart")
    for old, new in ((first, second), (second, first)):
        new.until_ready(service)
        old.request("switchover", leader=old.name, candidate=new.name)
        new.until("primary")
        old.until("replica")
        service.check(f"a switchover to {new.name}")
    second.until_ready(service)
    first.crash()
    second.until("primary")
    service.check("a failover", may_lose_commits=True)
    first.start()
    first.until("replica")
    service.is_done.set()
    for writer in service.writers:
        writer.result()
    service.check("the former primary's return", may_lose_commits=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument("--versions", type=int, nargs="+", choices=[15, 18], default=[15, 18])
    parser.add_argument("--dynamic", type=json.loads, default={}, help="more dynamic configuration, as JSON")
    arguments = parser.parse_args()
    # The user postgres may be unable to read the current directory.
    os.chdir("/")
    for version in arguments.versions:
        print(f"PostgreSQL {version}")
        with scratch_folder() as folder, ExitStack() as stack:
            play(stack, folder, version, arguments)
    print("passed")
