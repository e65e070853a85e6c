"""Benchmarks subscriptions and scheduled events, and prints the medians of the rounds. delivery.sh runs it.

Each benchmark yields (measurement, side, value), where the side is pillion or its baseline.
"""

import argparse
import os
import re
import shutil
import signal
import sys
import time
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

import services
from confluent_kafka import Producer
from harness import KAFKA, Broker, Failed, Postgres, Program, free_ports, kafka_broker, run, scratch_folder, wait_for
from measuring import memory_limited, peak_megabytes, print_comparison, until_ok
from protocol import Connection
from services import COLUMNS, EVENT, TOPIC, connect, consume, latencies, write_backlog

# As in bench/src/cdc.rs.
TUNED_DEBEZIUM = [
    "poll.interval.ms=5",
    "max.batch.size=8192",
    "max.queue.size=32768",
    "producer.linger.ms=0",
    "producer.batch.size=262144",
]
# No checkpoint falls into a measurement, and a paused Debezium stays connected.
POSTGRES = ["shared_buffers=128MB", "max_wal_size=16GB", "checkpoint_timeout=1h", "wal_sender_timeout=0"]
DELIVERED_COLUMNS = "id, type, key, payload, encoding, headers, topic, partition, record_offset, record_time, lane"
UNLIMITED = "max.pending=1000000"
SECONDS = 6


class Servers(ExitStack):
    """Starts one benchmark's processes, and stops them in reverse order."""

    def __init__(self, program, folder):
        super().__init__()
        self.program, self.folder = program, folder

    def directory(self, name):
        (self.folder / name).mkdir()
        return self.folder / name

    def postgres(self, name):
        server = Postgres(self.directory(name), POSTGRES)
        self.callback(server.stop)
        # A fast shutdown does not wait for sessions.
        self.callback(server.program.process.send_signal, signal.SIGINT)
        server.query(services.HANDLER_TABLES)
        return server

    def subscription(self, name, receiver, *settings):
        """Creates a subscription's tables, and returns its flags."""
        settings = [f"topics={TOPIC}", f"postgres.url={receiver.url}", *settings]
        flags = [f"--set=subscription.{name}.{setting}" for setting in settings]
        run([self.program, "subscription", "init", name, "--apply", *flags])
        return flags

    def pillion(self, sender, flags=(), wrapper=None, name: str = "pillion"):
        folder, (port,) = self.directory(name), free_ports(1)
        command = [wrapper or self.program, "run", "--auto-init", "--postgres", sender.url, *flags]
        command += ["--data-dir", folder / "data", "--listen", f"PLAINTEXT://127.0.0.1:{port}"]
        command += ["--set=ui.listen=127.0.0.1:0", "--set=log.min.free.bytes=0"]
        broker = self.enter_context(Broker("pillion", command, folder, "127.0.0.1", port))
        self.until_streaming(sender, broker, broker)
        return broker

    def debezium(self, sender, settings: dict[str, int] | None = None):
        folder = self.directory("debezium")
        # The controller must not fence a paused broker.
        kafka = self.enter_context(kafka_broker(folder, {"broker.session.timeout.ms": 86400000, **(settings or {})}))
        sender.query("CREATE PUBLICATION pillion_outbox FOR TABLE outbox WITH (publish = 'insert')")
        command = [os.environ.get("DEBEZIUM") or KAFKA.with_name("debezium.sh"), "run", "--pg", sender.url]
        command += ["--bootstrap", kafka.address, "--slot", "debezium", "--offsets", folder / "offsets"]
        command += [word for setting in TUNED_DEBEZIUM for word in ("--set", setting)]
        connector = self.enter_context(Program("Debezium", command, folder / "debezium.log"))
        self.until_streaming(sender, connector, kafka)
        with Connection(kafka.port) as connection:
            until_ok(connection, "FindCoordinator", 3, Key="service")
            until_ok(connection, "OffsetFetch", 7, GroupId="service", Topics=[])
        return kafka, connector

    def until_streaming(self, sender, connector, broker):
        streaming = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"
        wait_for(f"{connector.name} to stream", lambda: connector.check() or sender.query(streaming))
        run([self.program, "topic", "create", TOPIC, "--if-not-exists", "--bootstrap", broker.address])


def latency(servers, rounds, scale):
    """From one service's commit to the next one's, beside tuned Debezium, Kafka, librdkafka and an inbox table"""
    ours, theirs = ([servers.postgres(f"{role}-{side}") for role in ("sender", "receiver")] for side in (1, 2))
    servers.pillion(ours[0], servers.subscription("service", ours[1]))
    jvms = servers.debezium(theirs[0])
    sides = [
        ("pillion", ours, partial(services.sql_worker, ours[1].url), jvms),
        ("Debezium and Kafka", theirs, partial(services.inbox_worker, theirs[1].url, jvms[0].address), []),
    ]
    for _, (sender, receiver), worker, _ in sides:
        write_backlog(sender.url, int(160_000 * scale))
        consume(worker(), int(160_000 * scale))
        latencies(sender.url, services.send, worker(), 1000, 18 * scale)
        for server in (sender, receiver):
            server.query("VACUUM ANALYZE")
    for side, (sender, _), worker, idle in alternating(sides, rounds):
        with paused(idle):
            for rate in (200, 1000):
                for what, value in latencies(sender.url, services.send, worker(), rate, SECONDS * scale).items():
                    yield f"Commit to commit at {rate:,} events/s: {what}", side, value


def drain(servers, rounds, scale):
    """A topic's backlog of 100,000 events into the table, beside COPY of the same rows into the same table"""
    sender, receiver, count = servers.postgres("sender"), servers.postgres("receiver"), int(100_000 * scale)
    broker, database = servers.pillion(sender), servers.enter_context(connect(receiver.url))
    write_backlog(sender.url, count)
    consume(services.reader(broker.address), count)
    file = receiver.folder / "postgres" / "rows"
    for turn, side in enumerate(alternating(["pillion", "COPY"], rounds)):
        database.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        flags = servers.subscription(f"service{turn}", receiver, UNLIMITED)
        database.execute("CHECKPOINT")
        if side == "COPY":
            database.execute(f"COPY received_events ({DELIVERED_COLUMNS}) FROM '{file}'")
            ended = time.time()
        else:
            command = [servers.program, "cdc", "--bootstrap", broker.address, "--set=ui.listen=127.0.0.1:0", *flags]
            with Program("the deliverer", command, servers.folder / "deliverer.log") as deliverer:
                wait_for("the backlog", partial(has_rows, deliverer, database, "received_events", count), pause=0.01)
                ended = time.time()
            database.execute(f"COPY received_events ({DELIVERED_COLUMNS}) TO '{file}'")
        # On both sides, the time runs from the start of the first transaction.
        rows, began = database.execute("SELECT count(*), min(received_at) FROM received_events").fetchone()
        if rows != count:
            raise Failed(f"{side} wrote {rows} of {count} rows")
        yield "Backlog into the table: rows/s", side, count / (ended - began.timestamp())


def timers(servers, rounds, scale):
    """From due time to consumer with a million timers waiting, beside commit to consumer for plain outbox rows"""
    sender = servers.postgres("sender")
    run([servers.program, "outbox", "init", "--scheduled", "--apply", "--postgres", sender.url])
    broker = servers.pillion(sender, ["--set=schedule.table=public.scheduled_events"])
    with connect(sender.url) as database:
        database.execute(f"""INSERT INTO scheduled_events ({COLUMNS}, deliver_at)
            SELECT {EVENT}, now() + make_interval(days => 1, secs => n) FROM generate_series(1, {int(1e6 * scale)}) n""")
    sender.query("VACUUM ANALYZE")
    # This event arrives once the connector has passed the WAL of the waiting timers.
    write_backlog(sender.url, 1)
    consume(services.reader(broker.address), 1)
    for side, action in alternating([("pillion", services.schedule), ("plain outbox rows", services.send)], rounds):
        figures = latencies(sender.url, action, services.reader(broker.address), 1000, SECONDS * scale)
        for what, value in figures.items():
            yield f"Due time to consumer at 1,000 timers/s: {what}", side, value


def memory(servers, _rounds, scale):
    """A connector and five subscriptions in a 64 MiB cgroup: 50,000 small events, 100 of 500 kB, 10 of 2 MB; once"""
    sender, receiver = servers.postgres("sender"), servers.postgres("receiver")
    tables = [f"events{index}" for index in range(5)]
    flags = [flag for name in tables for flag in servers.subscription(name, receiver, f"table={name}", UNLIMITED)]
    # The program's own pages count against the limit only if they are not cached yet.
    with open(shutil.copy(servers.program, servers.folder / "uncached"), "rb") as copy:
        os.fsync(copy)
        os.posix_fadvise(copy.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    broker = servers.pillion(sender, flags, servers.enter_context(memory_limited(copy.name, servers.folder)))
    database, small, large = servers.enter_context(connect(receiver.url)), int(50_000 * scale), int(100 * scale)
    with paused([broker]):
        write_backlog(sender.url, small)
        sender.query(f"""INSERT INTO outbox ({COLUMNS}) SELECT gen_random_uuid(), 'order', n, 'Placed',
            to_jsonb(repeat('x', 500000)) FROM generate_series(1, {large}) n""")
    settings = {"bootstrap.servers": broker.address, "compression.type": "zstd", "message.max.bytes": 3_000_000}
    producer, private = Producer(settings), []
    for _ in range(10):
        producer.produce(TOPIC, b"\xff" * 2_000_000)

    def is_delivered():
        broker.check()
        private.extend(re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{broker.process.pid}/status").read_text()))
        return all(has_rows(broker, database, table, small + large + 10) for table in tables)

    wait_for("all five subscriptions", is_delivered, pause=0.01)
    producer.flush(60)
    yield "Five subscriptions in 64 MiB: peak private memory, MB", "pillion", max(map(int, private)) * 1024 / 1e6
    yield "Five subscriptions in 64 MiB: peak resident set, MB", "pillion", peak_megabytes(broker)


def has_rows(deliverer, database, table, count):
    deliverer.check()
    # A plan that was prepared for the empty table could scan the full one.
    return database.execute(f"SELECT max(seq) >= {count} FROM {table}", prepare=False).fetchone()[0]


def alternating(sides, rounds):
    """Lets the sides take turns going first, and writes out dirty pages before each."""
    for turn in range(rounds):
        for side in sides[:: -1 if turn % 2 else 1]:
            os.sync()
            yield side


@contextmanager
def paused(programs):
    with ExitStack() as resume:
        for program in programs:
            program.process.send_signal(signal.SIGSTOP)
            resume.callback(program.process.send_signal, signal.SIGCONT)
        yield


def main():
    benchmarks = {one.__name__: one for one in (latency, drain, timers, memory)}
    described = "\n".join(f"{name}: {benchmark.__doc__}" for name, benchmark in benchmarks.items())
    parser = argparse.ArgumentParser(epilog=described, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("pillion", type=Path)
    parser.add_argument("--only", nargs="+", choices=benchmarks, default=list(benchmarks))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the amount of work")
    arguments = parser.parse_args()

    def measurements():
        for name in arguments.only:
            with scratch_folder() as folder, Servers(arguments.pillion.resolve(), folder) as servers:
                yield from benchmarks[name](servers, arguments.rounds, arguments.scale)

    print_comparison(measurements())


if __name__ == "__main__":
    main()
