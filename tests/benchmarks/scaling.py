"""Measures the cost of the usual number, and of ten times as many, connectors, subscriptions, tables and partitions.

It counts CPU time, bytes and statements instead of elapsed time, so it also works on a busy machine. Start-up, idling,
memory and a transaction may cost ten times as much; events, whose figures exclude the idle cost, should cost the same.
"""

import argparse
import os
import random
import re
import signal
import sys
import time
from contextlib import ExitStack, suppress
from http.client import HTTPConnection
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from harness import Broker, Postgres, free_ports, pillion_broker, run, scratch_folder, wait_for
from measuring import create_topic, must, number, until_ok
from protocol import Connection, batch

POSTGRES = ["shared_preload_libraries=pg_stat_statements", "pg_stat_statements.max=50000", "autovacuum=off"]
POSTGRES += ["fsync=off", "max_connections=300", "max_wal_senders=50", "max_replication_slots=50"]
PUBLISHED, DELIVERED = "pillion_connector_published_events_total", "pillion_subscription_delivered_events_total"
# Whole periods of the checks that connectors and subscriptions run.
IDLE_SECONDS = {PUBLISHED: 5, DELIVERED: 4}
# Commits, rows in each, and seconds between them.
LOADS = {"1,000 single events": (100, 1, 0.01), "1,000 events in bulk": (1000, 20, 0)}


def cpu_ms(pid):
    """Reads a process's CPU clock, whose id is that of clock_getcpuclockid(3). /proc counts only in steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2) * 1000


def proc_field(pid, file, name):
    return int(re.search(rf"{name}:\s*(\d+)", Path(f"/proc/{pid}/{file}").read_text())[1])


def process_costs(program):
    pid = program.process.pid
    return {"pillion's CPU, ms": cpu_ms(pid), "written, kB": proc_field(pid, "io", "wchar") / 1000}


def since(before, after):
    return {what: value - before[what] for what, value in after.items()}


def named(phase, costs):
    return {f"{phase}: {what}": value for what, value in costs.items()}


class Sidecar(ExitStack):
    """Pillion and its PostgreSQL server. Pillion has its own role, so that the load's cost is not counted."""

    def __init__(self, program, folder):
        super().__init__()
        self.program, self.folder, self.backends = program, folder, {}

    def start_postgres(self):
        server = Postgres(self.folder, POSTGRES)
        self.callback(server.stop)
        self.callback(server.program.process.send_signal, signal.SIGINT)
        self.query, self.url = server.query, server.url.replace("postgres@", "relay@")
        self.query("CREATE EXTENSION pg_stat_statements; CREATE ROLE relay LOGIN SUPERUSER")

    def start(self, settings):
        self.query("SELECT pg_stat_statements_reset()")
        port, self.console = free_ports(2)
        command = [self.program, "run", "--auto-init", "--data-dir", self.folder / "data"]
        command += [f"--listen=PLAINTEXT://127.0.0.1:{port}"]
        command += [
            f"--set={one}" for one in (f"ui.listen=127.0.0.1:{self.console}", "log.min.free.bytes=0", *settings)
        ]
        self.pillion = self.enter_context(Broker("pillion", command, self.folder, "127.0.0.1", port))

    def metric(self, pattern):
        """Returns the sum of the matching series."""
        self.pillion.check()
        with suppress(ConnectionRefusedError):
            connection = HTTPConnection("127.0.0.1", self.console, timeout=30)
            connection.request("GET", "/metrics", headers={"Connection": "close"})
            return sum(map(float, re.findall(rf"(?m)^{pattern}.* (\S+)$", connection.getresponse().read().decode())))
        return 0

    def until(self, metric, total):
        wait_for(f"{metric} to reach {total}", lambda: self.metric(metric) >= total, 60, pause=0.5)

    def costs(self):
        """Returns the totals so far. PostgreSQL's CPU time omits the sessions that began and ended between two calls."""
        (statements,), *pids = self.query("""SELECT sum(calls) FROM pg_stat_statements WHERE userid = 'relay'::regrole;
            SELECT pid FROM pg_stat_activity WHERE usename = 'relay'""")
        for (pid,) in pids:
            with suppress(OSError):
                self.backends[pid] = cpu_ms(int(pid))
        database = {"PostgreSQL's CPU, ms": sum(self.backends.values()), "statements": int(statements)}
        return process_costs(self.pillion) | database

    def measure(self, metric, inserts):
        """Measures each phase. Each of `inserts` is an INSERT … SELECT without FROM, and writes an event per row."""
        count = len(inserts)
        self.query(f"BEGIN; {';'.join(inserts)}; COMMIT")
        self.until(metric, count)
        started, began = self.costs(), time.monotonic()
        time.sleep(IDLE_SECONDS[metric])
        costs, seconds = since(started, self.costs()), time.monotonic() - began
        idle = {what: cost / seconds for what, cost in costs.items()}
        figures, total = named("start-up and first events", started) | named("idle second", idle), count
        for phase, (commits, rows, pause) in LOADS.items():
            before, began, total = self.costs(), time.monotonic(), total + commits * rows
            rest = f"FROM generate_series(1, {rows}); SELECT pg_sleep({pause});"
            self.query("".join(f"{inserts[n % count]} {rest}" for n in range(commits)))
            self.until(metric, total)
            costs, seconds = since(before, self.costs()), time.monotonic() - began
            net = {what: max(0, cost - idle[what] * seconds) * 1000 / (commits * rows) for what, cost in costs.items()}
            figures |= named(phase, net)
        return figures | {"private memory, MB": proc_field(self.pillion.process.pid, "status", "RssAnon") * 1024 / 1e6}

    def until_streaming(self, count=1):
        self.until('pillion_connector_state.*state="streaming"', count)


def outbox_insert(table, name):
    return f"INSERT INTO {table} SELECT gen_random_uuid(), '{name}', random(), 'Placed', to_jsonb(repeat('x', 200))"


def connectors(sidecar, count):
    """Each connector has its own outbox, slot and topic, on one server."""
    sidecar.start_postgres()
    names, settings = [f"c{index}" for index in range(count)], []
    for name in names:
        own = [f"postgres.url={sidecar.url}", f"table.include.list=public.{name}", f"slot.name={name}"]
        settings += [f"connector.{name}.{one}" for one in (*own, f"publication.name={name}")]
    sidecar.start(settings)
    sidecar.until_streaming(count)
    return sidecar.measure(PUBLISHED, [outbox_insert(name, name) for name in names])


def subscriptions(sidecar, count):
    """Each subscription has its own topic and table, and one connector feeds them."""
    sidecar.start_postgres()
    names, settings = [f"s{index}" for index in range(count)], [f"postgres.url={sidecar.url}"]
    with pillion_broker(sidecar.program, sidecar.folder) as broker, Connection(broker.port) as connection:
        for name in names:
            create_topic(connection, f"outbox.event.{name}", 1)
            own = [f"postgres.url={sidecar.url}", f"topics=outbox.event.{name}", f"table={name}"]
            own = [f"subscription.{name}.{one}" for one in own]
            run([sidecar.program, "subscription", "init", name, "--apply", *(f"--set={one}" for one in own)])
            settings += own
    sidecar.start(settings)
    sidecar.until_streaming()
    return sidecar.measure(DELIVERED, [outbox_insert("outbox", name) for name in names])


def tables(sidecar, count):
    """One connector captures all tables. Its start-up includes their snapshots."""
    sidecar.start_postgres()
    names = [f"t{index:03}" for index in range(count)]
    sidecar.query("".join(f"CREATE TABLE {name} (id serial PRIMARY KEY, body text);" for name in names))
    sidecar.start([f"postgres.url={sidecar.url}", "capture=tables", r"table.include.list=public\.t[0-9]+"])
    sidecar.until("pillion_connector_tables{", count)
    sidecar.until_streaming()
    wait_for("the snapshots", lambda: sidecar.metric("pillion_connector_unfinished_snapshots") == 0, pause=0.5)
    return sidecar.measure(PUBLISHED, [f"INSERT INTO {name} (body) SELECT repeat('x', 200)" for name in names])


def partitions(sidecar, count):
    """A transaction writes to each partition of a topic."""
    return transactions(sidecar, ["topic"], count)


def topics(sidecar, count):
    """A transaction writes to topics of one partition."""
    return transactions(sidecar, [f"topic{index:03}" for index in range(count)], 1)


def transactions(sidecar, names, width):
    """Commits two transactions that add their partitions one by one, in random order."""
    broker = sidecar.enter_context(pillion_broker(sidecar.program, sidecar.folder))
    connection, figures = sidecar.enter_context(Connection(broker.port)), {}
    for name in names:
        create_topic(connection, name, width)
    targets, identity = [(name, index) for name in names for index in range(width)], {"TransactionalId": "scaling"}
    until_ok(connection, "FindCoordinator", 3, Key="scaling", KeyType=1)
    until_ok(connection, "InitProducerId", 5, TransactionTimeoutMs=120_000, **identity)
    last = must(connection, "InitProducerId", 5, TransactionTimeoutMs=120_000, **identity)
    for phase in ("first transaction", "next transaction"):
        producer = {field: last[field] for field in ("ProducerId", "ProducerEpoch")}
        records, before = batch([b"x"], tuple(producer.values()), transactional=True), process_costs(broker)
        for name, index in random.Random(phase).sample(targets, len(targets)):
            data = [{"Name": name, "PartitionData": [{"Index": index, "Records": records}]}]
            must(connection, "Produce", 12, Acks=-1, TimeoutMs=60_000, TopicData=data, **identity)
        last = must(connection, "EndTxn", 5, Committed=True, **identity, **producer)
        figures |= named(phase, since(before, process_costs(broker)))
    return figures


def main():
    usual = {connectors: 2, subscriptions: 5, tables: 50, partitions: 100, topics: 100}
    benchmarks = {one.__name__: one for one in usual}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument("--only", nargs="+", choices=benchmarks, default=list(benchmarks))
    arguments = parser.parse_args()
    # On a disk, most of the run is spent creating and deleting partitions.
    os.environ.setdefault("TMPDIR", "/dev/shm")
    for name in arguments.only:
        benchmark, results = benchmarks[name], []
        counts = usual[benchmark], 10 * usual[benchmark]
        for count in counts:
            with scratch_folder() as folder, Sidecar(arguments.pillion, folder) as sidecar:
                results.append(benchmark(sidecar, count))
        print(f"\n{benchmark.__doc__}\n\n| {name.capitalize()} | {counts[0]} | {counts[1]:,} | Ratio |\n|-|-|-|-|")
        for what, few in results[0].items():
            many = results[1][what]
            print(f"| {what} | {number(few)} | {number(many)} | {f'{many / few:.1f}' if few else ''} |", flush=True)


if __name__ == "__main__":
    main()
