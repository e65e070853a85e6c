"""The services of the delivery benchmarks: paced writers, and consumers that note when each event was done."""

import json
import multiprocessing
import time
from contextlib import closing

import psycopg
from confluent_kafka import Consumer, TopicPartition
from harness import Failed

TOPIC = "outbox.event.order"
KEYS, WRITERS, BATCH = 1000, 4, 100
UNMEASURED_SECONDS, TIMEOUT_SECONDS = 2, 180
COLUMNS = "id, aggregatetype, aggregateid, type, payload"
# The values of event number n, whose payload has about 250 bytes.
EVENT = f"gen_random_uuid(), 'order', mod(n, {KEYS}), 'Placed', jsonb_build_object('n', n, 'pad', repeat('x', 230))"
HANDLER_TABLES = """
CREATE TABLE balances (key text PRIMARY KEY, total bigint NOT NULL);
CREATE TABLE inbox (id uuid PRIMARY KEY, processed_at timestamptz NOT NULL DEFAULT now());
"""
HANDLER = """
INSERT INTO balances SELECT key, sum(n) FROM unnest(%s::text[], %s::bigint[]) AS e (key, n) GROUP BY key
ON CONFLICT (key) DO UPDATE SET total = balances.total + excluded.total
"""


def connect(url):
    return psycopg.connect(url, autocommit=True)


def write_backlog(url, count):
    """Commits events in transactions of ten, as fast as PostgreSQL can."""
    with connect(url) as database:
        database.execute("SET synchronous_commit = off")
        database.execute(f"""DO $$ BEGIN FOR low IN 0..{count - 1} BY 10 LOOP
            INSERT INTO outbox ({COLUMNS}) SELECT {EVENT} FROM generate_series(low, least(low + 9, {count - 1})) n;
            COMMIT; END LOOP; END $$""")


def send(database, number):
    """Commits an outbox row, and returns the time of the acknowledgement."""
    database.execute(f"INSERT INTO outbox ({COLUMNS}) SELECT {EVENT} FROM CAST(%s AS integer) n", [number])
    return time.time()


def schedule(database, number):
    """Commits a timer, and returns its due time."""
    due = time.time() + 1
    insert = f"INSERT INTO scheduled_events ({COLUMNS}, deliver_at)"
    database.execute(f"{insert} SELECT {EVENT}, to_timestamp(%s) FROM CAST(%s AS integer) n", [due, number])
    return due


def sql_worker(url):
    """Handles a subscription's events. Like the other consumers, it yields the event numbers of each finished batch."""
    with connect(url) as database:
        database.execute("LISTEN received_events")
        while True:
            with database.transaction():
                events = database.execute(f"SELECT key, payload FROM received_events_take({BATCH})").fetchall()
                numbers = handle(database, events)
            yield numbers
            if not numbers:
                list(database.notifies(timeout=1, stop_after=1))


def inbox_worker(url, bootstrap):
    """Handles the topic's records, except those whose ids are in the inbox table."""
    remember = "INSERT INTO inbox (id) SELECT unnest(%s::uuid[]) ON CONFLICT DO NOTHING RETURNING id::text"
    with connect(url) as database, closing(consumer(bootstrap)) as source:
        while True:
            records, numbers = poll(source), []
            if records:
                by_id = {event_id(record): (record.key().decode(), record.value()) for record in records}
                with database.transaction():
                    numbers = handle(database, [by_id[new] for (new,) in database.execute(remember, [list(by_id)])])
                source.store_offsets(records[-1])
            yield numbers


def reader(bootstrap):
    """Only reads the topic's records."""
    with closing(consumer(bootstrap)) as source:
        while True:
            if records := poll(source):
                source.store_offsets(records[-1])
            yield [json.loads(record.value())["n"] for record in records]


def consume(batches, count):
    """Runs a consumer until it has finished `count` events, and returns their times by number."""
    done, deadline = {}, time.monotonic() + TIMEOUT_SECONDS
    with closing(batches):
        while len(done) < count:
            numbers, now = next(batches), time.time()
            if any(number in done for number in numbers):
                raise Failed("an event arrived twice")
            if time.monotonic() > deadline:
                raise Failed(f"only {len(done)} of {count} events arrived in {TIMEOUT_SECONDS} s")
            done.update(dict.fromkeys(numbers, now))
    return done


def latencies(url, action, batches, rate, seconds):
    """Calls `action` at a steady rate in other processes, and measures the time until the consumer is done."""
    skipped, count = rate * UNMEASURED_SECONDS, int(rate * (UNMEASURED_SECONDS + seconds))
    start = time.monotonic() + 0.2
    shares = [(url, action, range(first, count, WRITERS), start, rate) for first in range(WRITERS)]
    with multiprocessing.get_context("fork").Pool(WRITERS) as pool:
        writing = pool.starmap_async(write, shares)
        done = consume(batches, count)
        begun = {number: at for share in writing.get(TIMEOUT_SECONDS) for number, at in share if number >= skipped}
    times = sorted((done[number] - at) * 1000 for number, at in begun.items())
    return {
        "p50, ms": times[len(times) // 2],
        "p99, ms": times[len(times) * 99 // 100],
        "rate reached": (len(begun) - 1) / (max(begun.values()) - min(begun.values())),
    }


def write(url, action, numbers, start, rate):
    times = []
    with connect(url) as database:
        for number in numbers:
            time.sleep(max(0, start + number / rate - time.monotonic()))
            times.append((number, action(database, number)))
    return times


def handle(database, events):
    numbers = [json.loads(payload)["n"] for _, payload in events]
    if events:
        database.execute(HANDLER, [[key for key, _ in events], numbers])
    return numbers


def consumer(bootstrap):
    """Continues where the previous consumer stopped. Stored offsets are committed in the background."""
    settings = {"isolation.level": "read_committed", "auto.offset.reset": "earliest", "enable.auto.offset.store": False}
    source = Consumer({"bootstrap.servers": bootstrap, "group.id": "service", **settings})
    source.assign([TopicPartition(TOPIC, 0)])
    return source


def poll(source):
    """Waits for one record, and adds those that have already arrived."""
    first = source.poll(1)
    records = [] if first is None else [first, *source.consume(BATCH - 1, 0)]
    for record in records:
        if record.error():
            raise Failed(f"the consumer failed: {record.error()}")
    return records


def event_id(record):
    # Debezium's engine writes headers as JSON.
    return json.loads(dict(record.headers())["id"])["payload"]
