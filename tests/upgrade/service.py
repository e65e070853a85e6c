"""A service that was written for release 0.2.0, and keeps running while pillion is replaced."""

import logging
import runpy
import threading
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import psycopg
from confluent_kafka import Consumer
from harness import Failed, Postgres, wait_for
from postgres import Writer

TOPICS = ["outbox.event.order", "outbox.event.payment", "outbox.event.timer"]
SCHEMA = """
CREATE TABLE handled (position serial, key text, id text, handled_at timestamptz DEFAULT clock_timestamp());
CREATE TABLE timers (key text, id uuid, due timestamptz);
GRANT ALL ON handled, handled_position_seq TO worker;
"""
# Five timers are due each second, for longer than the test runs. Each has a key of its own.
TIMERS = """
INSERT INTO scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at)
SELECT gen_random_uuid(), 'timer', 'timer-' || n, 'Due', '{"number": 1}', now() + n * interval '200 ms'
FROM generate_series(1, 6000) n;
INSERT INTO timers SELECT aggregateid, id, deliver_at FROM scheduled_events;
"""
# The last five timers become due, and the other waiting ones are cancelled.
LAST_TIMERS = """
WITH moved AS (
    UPDATE scheduled_events SET deliver_at = now()
    WHERE id IN (SELECT id FROM timers ORDER BY due DESC LIMIT 5) RETURNING id)
UPDATE timers SET due = now() WHERE id IN (TABLE moved);
WITH cancelled AS (DELETE FROM scheduled_events WHERE deliver_at > now() RETURNING id)
DELETE FROM timers WHERE id IN (TABLE cancelled);
"""
# The handler fails for this key until the service accepts it, so its events wait in the subscription's table.
FAILING_KEY = "writer0-0"
TYPES = ["Happened", "Due", "Added", "Last"]


class Event(NamedTuple):
    key: str
    id: str


class Service:
    """Two writers, a subscription worker and a Kafka consumer. Neither receiver recovers from an error."""

    def __init__(self, postgres: Postgres, worker_url: str, bootstrap: str) -> None:
        self.postgres, self.accepts_all = postgres, False
        self._records: dict[tuple[str, int, int], Event] = {}
        self._stopping, self._failure = threading.Event(), None
        postgres.query(SCHEMA + TIMERS)
        self._writers = [Writer(postgres, f"writer{number}", keys=6, per_second=3) for number in range(2)]
        self._worker_url, self._generated_worker = worker_url, None
        self._consumer = self._spawn(self._consume, bootstrap)
        self._start_released_worker()
        for writer in self._writers:
            writer.start()

    def deploy_generated_worker(self, file: Path, wait_for_traffic: Callable[[], None]) -> None:
        """A rolling deploy. The old worker takes every type, so it is refused once the new one has named its types."""
        self._is_deploying = True
        self._generated_worker = self._start_generated_worker(file, TYPES)
        wait_for("the old worker to be refused", lambda: not self._released_worker.is_alive())
        wait_for_traffic()

    def check_late_handler(self, file: Path) -> None:
        """Sends an event of a new type, and starts its handler once the event is set aside."""
        kind = f"New{len(self.handled())}"
        row = f"VALUES ('order', '{kind}', '{kind}')"
        self.postgres.query(f"INSERT INTO outbox (aggregatetype, aggregateid, type) {row}")
        is_aside = f"SELECT 1 FROM received_events_skipped WHERE name = '{kind}'"
        wait_for("the event to be set aside", lambda: self.postgres.query(is_aside))
        worker = self._start_generated_worker(file, [kind])
        wait_for("the late handler", lambda: any(event.key == kind for event in self.handled()))
        worker.stop()

    def consumed(self) -> list[Event]:
        """The consumer's events, in the order of their first arrival."""
        self._check()
        return list(self._records.copy().values())

    def handled(self) -> list[Event]:
        self._check()
        return [Event(*row) for row in self.postgres.query("SELECT key, id FROM handled ORDER BY position")]

    def finish_writing(self) -> list[Event]:
        """Returns every event that must arrive. Timers come from the service's own list, which pillion cannot change."""
        for writer in self._writers:
            writer.finish()
        self.postgres.query(LAST_TIMERS)
        written = "SELECT aggregateid, id FROM outbox WHERE type <> 'Due' ORDER BY (payload->'number')::int"
        return [Event(*row) for row in self.postgres.query(f"{written}; SELECT key, id FROM timers")]

    def close(self) -> None:
        self._stopping.set()
        self._retiring.set()
        if self._generated_worker:
            self._generated_worker.stop()
        for writer in self._writers:
            writer.ending.set()
        for thread in [*self._writers, self._consumer, self._released_worker]:
            thread.join(30)

    def _check(self) -> None:
        if self._failure:
            raise Failed(f"the service failed: {self._failure!r}")

    def _spawn(self, receive, address: str) -> threading.Thread:
        thread = threading.Thread(target=self._guard, args=(receive, address), daemon=True)
        thread.start()
        return thread

    def _start_released_worker(self) -> None:
        self._retiring, self._is_deploying = threading.Event(), False
        self._released_worker = self._spawn(self._work, self._worker_url)

    def _start_generated_worker(self, file: Path, types: list[str]):
        # The worker would log each attempt at the failing key.
        logging.disable(logging.ERROR)
        worker = runpy.run_path(str(file))["Worker"]
        handlers = dict.fromkeys(types, lambda database, event: self._handle(database, event["key"], event["id"]))
        return worker(handlers, url=self._worker_url).start()

    def _handle(self, database, key: str, event_id: str) -> None:
        database.execute("INSERT INTO handled (key, id) VALUES (%s, %s)", [key, event_id])
        if key == FAILING_KEY and not self.accepts_all:
            raise LookupError("no such customer")

    def _guard(self, receive, address: str) -> None:
        try:
            receive(address)
        except (Failed, psycopg.Error) as failure:
            self._failure = failure

    def _work(self, url: str) -> None:
        """The loop of that release's manual."""
        with psycopg.connect(url, autocommit=True) as database:
            database.execute("LISTEN received_events")
            while not self._retiring.is_set():
                try:
                    with database.transaction():
                        if event := database.execute("SELECT seq, key, id FROM received_events_take()").fetchone():
                            self._handle(database, *event[1:])
                except LookupError as error:
                    database.execute("SELECT received_events_fail(%s, %s)", [event[0], str(error)])
                except psycopg.errors.RaiseException as error:
                    if self._is_deploying and "has named its event types" in str(error):
                        return
                    raise
                list(database.notifies(timeout=0 if event else 1, stop_after=1))

    def _consume(self, bootstrap: str) -> None:
        settings = {"bootstrap.servers": bootstrap, "group.id": "service", "log_level": 0}
        settings |= {"isolation.level": "read_committed", "auto.offset.reset": "earliest"}
        with closing(Consumer(settings)) as consumer:
            consumer.subscribe(TOPICS)
            while not self._stopping.is_set():
                if (record := consumer.poll(0.2)) is None:
                    continue
                if record.error():
                    raise Failed(str(record.error()))
                event = Event(record.key().decode(), dict(record.headers())["id"].decode())
                # After a rebalance, a group reads its uncommitted offsets again.
                place = (record.topic(), record.partition(), record.offset())
                if self._records.setdefault(place, event) != event:
                    raise Failed(f"the record at {place} has changed")


def compare(receiver: str, received: list[Event], expected: list[Event]) -> None:
    """Fails unless each key has exactly the expected events, in their order."""
    by_key = defaultdict(lambda: ([], []))
    for side, events in enumerate([received, expected]):
        for event in events:
            by_key[event.key][side].append(event.id)
    for key, (own, others) in by_key.items():
        if own != others:
            raise Failed(f"{receiver} has {own} for the key {key}, instead of {others}")
