"""Benchmarks latency from the insert at 200 events/s, with quick and slow syncs. `make bench-slow-disk` runs it."""

import argparse
import json
import multiprocessing
import os
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from delivery import Failed, Servers, alternating, connect, paused, print_comparison, run, scratch_folder, services

RATE, SECONDS, WARM_UP_ROWS = 200, 5, 100_000
RELAY_SOURCE = """
CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb);
CREATE RULE announce AS ON INSERT TO outbox DO ALSO NOTIFY relay
"""
RELAY_INSERT = """
WITH fresh AS (INSERT INTO inbox (id) SELECT unnest(%(ids)s::uuid[]) ON CONFLICT DO NOTHING RETURNING id),
queued AS (INSERT INTO relayed SELECT payload FROM fresh NATURAL JOIN unnest(%(ids)s, %(payloads)s::text[]) e (id, payload))
SELECT pg_notify('received_events', '')
"""


def consumer(servers, kafka_settings: dict[str, int] | None = None):
    """To a Kafka consumer"""
    ours, theirs = servers.postgres("ours"), servers.postgres("theirs")
    broker, jvms = servers.pillion(ours), servers.debezium(theirs, kafka_settings)
    sides = [
        ("pillion", ours, partial(services.reader, broker.address), jvms),
        ("Debezium and Kafka", theirs, partial(services.reader, jvms[0].address), []),
    ]
    for _, sender, read, _ in sides:
        services.write_backlog(sender.url, WARM_UP_ROWS)
        services.consume(read(), WARM_UP_ROWS)
        services.latencies(sender.url, insert, read(), 500, 2 * SECONDS)
    return sides


def synced(servers: Servers) -> list[tuple]:
    """To a Kafka consumer, where Kafka syncs too"""
    return consumer(servers, {"log.flush.interval.messages": 1})


def limit(servers: Servers) -> list[tuple]:
    """To a Kafka consumer, beside pillion without transactions"""
    sides = []
    for side, delivery in [("pillion", "exactly-once"), ("at-least-once delivery", "at-least-once")]:
        sender = servers.postgres(f"sender-{delivery}")
        broker = servers.pillion(sender, [f"--set=delivery={delivery}"], name=delivery)
        sides.append((side, sender, partial(services.reader, broker.address), []))
    return sides


def worker(servers):
    """To another database's worker"""
    ours, theirs = ([servers.postgres(f"{role}-{side}") for role in ("sender", "receiver")] for side in (1, 2))
    servers.pillion(ours[0], servers.subscription("service", ours[1]))
    theirs[0].query(f"DROP TABLE IF EXISTS outbox; {RELAY_SOURCE}")
    theirs[1].query("CREATE TABLE relayed (payload text)")
    process = multiprocessing.get_context("fork").Process(target=relay, args=[server.url for server in theirs])
    process.start()
    servers.callback(process.kill)
    return [
        ("pillion", ours[0], partial(take, ours[1].url, "SELECT payload FROM received_events_take(100)"), []),
        ("a LISTEN/NOTIFY relay", theirs[0], partial(take, theirs[1].url, "DELETE FROM relayed RETURNING payload"), []),
    ]


def relay(source_url, target_url):
    """Moves outbox rows to another database. Only that one syncs, because it skips repeated ids."""
    with connect(source_url) as source, connect(target_url) as target:
        source.execute("SET synchronous_commit = off; LISTEN relay")
        while True:
            list(source.notifies(timeout=1, stop_after=1))
            with source.transaction():
                if events := dict(source.execute("DELETE FROM outbox RETURNING id, payload::text")):
                    target.execute(RELAY_INSERT, {"ids": list(events), "payloads": list(events.values())})


def take(url, query):
    """Yields the numbers of the events that a worker holds, without the sync of its own commit."""
    with connect(url) as database:
        database.execute("SET synchronous_commit = off; LISTEN received_events")
        while True:
            with database.transaction():
                numbers = [json.loads(payload)["n"] for (payload,) in database.execute(query)]
            yield numbers
            list(database.notifies(timeout=0 if numbers else 1, stop_after=1))


def insert(database, number):
    began = time.time()
    services.send(database, number)
    return began


@contextmanager
def slower_syncs(folder, delay_ms):
    """Delays the syncs of the processes that are started in this context."""
    if delay_ms:
        source, library = Path(__file__).with_name("slow_sync.c"), folder / "slow_sync.so"
        run(["cc", "-std=c23", "-shared", "-fPIC", f"-DDELAY_NS={delay_ms * 1_000_000}", "-o", library, source])
        os.environ["LD_PRELOAD"] = str(library)
    yield
    os.environ.pop("LD_PRELOAD", None)


def measurements(program, benchmark, rounds):
    for delay_ms in (0, 2):
        with scratch_folder() as folder, slower_syncs(folder, delay_ms), Servers(program, folder) as servers:
            for side, sender, read, idle in alternating(benchmark(servers), rounds):
                with paused(idle):
                    figures = services.latencies(sender.url, insert, read(), RATE, SECONDS)
                if figures["rate reached"] < 0.95 * RATE:
                    raise Failed(f"the writers for {side} did not reach {RATE} events/s")
                yield f"{benchmark.__doc__}, with {delay_ms} ms more per sync: p50, ms", side, figures["p50, ms"]


if __name__ == "__main__":
    benchmarks = {one.__name__: one for one in (consumer, synced, limit, worker)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument("--only", nargs="+", choices=benchmarks, default=list(benchmarks))
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print_comparison(
        row for name in options.only for row in measurements(options.pillion, benchmarks[name], options.rounds)
    )
