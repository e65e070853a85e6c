"""The services that keep running while pillion is replaced, and their own records of what they have sent and handled."""

import random
import sys
import threading
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import psycopg
from confluent_kafka import Consumer
from harness import Failed, Program, run, wait_for

TOPICS = ["outbox.event.order", "outbox.event.payment", "outbox.event.timer"]
RECEIVER_TABLES = """
CREATE TABLE public.handled (position serial, key text, id text, handled_at timestamptz DEFAULT clock_timestamp());
CREATE TABLE public.fixes ();
GRANT ALL ON public.handled, public.handled_position_seq, public.fixes TO PUBLIC;
"""
# Five timers are due each second, for longer than the test runs. Each has a key of its own.
SENDER_TABLES = """
CREATE TABLE public.sent (position serial, key text, id uuid);
CREATE TABLE public.timers (key text, id uuid, due timestamptz);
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
SEND = """
WITH noted AS (INSERT INTO sent (key, id) VALUES (%(key)s, %(id)s))
INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (%(id)s, %(topic)s, %(key)s, %(type)s, '{}')
"""
WORKER_IS_READY, WORKER_LACKS_SQL = "is waiting for events", "upgrade pillion"
WRITERS, KEYS_PER_WRITER, PAUSE_SECONDS = 2, 6, 0.2


class Event(NamedTuple):
    key: str
    id: str


def query(url: str, sql: str, parameters: dict[str, object] | None = None) -> list[tuple]:
    """Runs one transaction, and returns the rows of its first statement."""
    with psycopg.connect(url) as database:
        cursor = database.execute(sql, parameters)
        return cursor.fetchall() if cursor.description else []


class Threads:
    """Background threads whose failure fails the test."""

    def __init__(self) -> None:
        self.stopping = threading.Event()
        self._threads: list[threading.Thread] = []
        self._failure: Exception | None = None

    def spawn(self, work: Callable[..., None], *arguments: object) -> None:
        def guarded() -> None:
            try:
                work(*arguments)
            except (Failed, psycopg.Error) as failure:
                self._failure = failure

        self._threads.append(threading.Thread(target=guarded, daemon=True))
        self._threads[-1].start()

    def check(self) -> None:
        if self._failure:
            raise Failed(f"a service failed: {self._failure!r}")

    def stop(self) -> None:
        self.stopping.set()
        for thread in self._threads:
            thread.join(60)


class Sender:
    """Writes events of several keys, and rolls one transaction in ten back. It survives only a lost connection."""

    def __init__(self, url: str) -> None:
        self.url, self.threads = url, Threads()
        query(url, SENDER_TABLES)
        for number in range(WRITERS):
            self.threads.spawn(self._keep_writing, f"writer{number}")

    def send(self, topic: str, key: str, event_type: str) -> None:
        query(self.url, SEND, {"id": uuid.uuid4(), "topic": topic, "key": key, "type": event_type})

    def sent(self) -> list[Event]:
        self.threads.check()
        return [Event(*row) for row in query(self.url, "SELECT key, id::text FROM sent ORDER BY position")]

    def due_times(self) -> dict[str, float]:
        return dict(query(self.url, "SELECT key, date_part('epoch', due) FROM timers"))

    def finish(self) -> list[Event]:
        """Stops writing, and returns every event that must arrive."""
        self.threads.stop()
        query(self.url, LAST_TIMERS)
        # An event that is repeated late arrives before these, which are the last in every partition.
        for topic in ("order", "payment", "timer"):
            for number in range(8):
                self.send(topic, f"last-{topic}{number}", "Last")
        return self.sent() + [Event(*row) for row in query(self.url, "SELECT key, id::text FROM timers")]

    def _keep_writing(self, name: str) -> None:
        chance = random.Random(name)
        while not self.threads.stopping.is_set():
            try:
                with psycopg.connect(self.url) as database:
                    while not self.threads.stopping.wait(PAUSE_SECONDS):
                        self._write(database, name, chance)
            except psycopg.OperationalError:
                time.sleep(PAUSE_SECONDS)

    def _write(self, database: psycopg.Connection, name: str, chance: random.Random) -> None:
        for _ in range(chance.randint(1, 4)):
            key = chance.randrange(KEYS_PER_WRITER)
            topic = ("order", "payment")[key % 2]
            database.execute(SEND, {"id": uuid.uuid4(), "topic": topic, "key": f"{name}-{key}", "type": "Happened"})
        if chance.random() < 0.1:
            database.rollback()
        else:
            database.commit()


class Receiver:
    """A service that runs `handlers.py`. Each deployment has a folder with its generated worker."""

    def __init__(self, name: str, types: list[str], folder: Path, environment: dict[str, str]) -> None:
        self.name, self.types, self.url = name, types, environment["DATABASE_URL"]
        self._folder, self._environment = folder, environment
        self._deployments = 0
        self.programs: list[Program] = []

    def start(self, pillion: str | None, types: list[str] | None = None) -> Program:
        """Starts the worker that `pillion` generates, or else a loop that takes every type."""
        self._deployments += 1
        folder = self._folder / f"{self.name}{self._deployments}"
        folder.mkdir()
        in_folder = ["env", f"--chdir={folder}"]
        command = [*in_folder, sys.executable, "-B", Path(__file__).with_name("handlers.py"), self.name]
        if pillion:
            run([*in_folder, pillion, "generate", "worker", "python", "--force"])
            command += types or self.types
        self.programs.append(Program(f"the worker of {self.name}", command, folder / "log", self._environment))
        return self.programs[-1]

    def deploy(self, pillion: str) -> None:
        """A rolling deploy, during which the old and the new worker both run."""
        old = self.programs.pop()
        new = self.start(pillion)

        def has_logged(text: str) -> bool:
            return text in Path(new.log).read_text(encoding="utf-8")

        try:
            wait_for("the new worker", lambda: has_logged(WORKER_IS_READY) or has_logged(WORKER_LACKS_SQL))
            is_loop = old.command[-1] == self.name
            if is_loop and has_logged(WORKER_IS_READY):
                self._expect_refusal(old)
        finally:
            old.stop()

    def handled(self) -> list[Event]:
        for program in self.programs:
            program.check()
        return [Event(*row) for row in query(self.url, "SELECT key, id FROM public.handled ORDER BY position")]

    def handling_times(self) -> dict[str, float]:
        return dict(query(self.url, "SELECT key, date_part('epoch', handled_at) FROM public.handled"))

    def close(self) -> None:
        for program in self.programs:
            program.kill()

    def _expect_refusal(self, loop: Program) -> None:
        wait_for("the loop for every type to be refused", lambda: not loop.is_alive())
        if "has named its event types" not in Path(loop.log).read_text(encoding="utf-8"):
            loop.check()


class KafkaConsumer:
    """A member of a group, without a login."""

    def __init__(self, bootstrap: str) -> None:
        self.threads = Threads()
        self._records: dict[tuple[str, int, int], Event] = {}
        self.threads.spawn(self._consume, bootstrap)

    def handled(self) -> list[Event]:
        """The events in the order of their first arrival."""
        self.threads.check()
        return list(self._records.copy().values())

    def _consume(self, bootstrap: str) -> None:
        settings = {"bootstrap.servers": bootstrap, "group.id": "service", "log_level": 0}
        settings |= {"isolation.level": "read_committed", "auto.offset.reset": "earliest"}
        settings |= {"topic.metadata.refresh.interval.ms": 2000}
        with closing(Consumer(settings)) as consumer:
            consumer.subscribe(TOPICS)
            while not self.threads.stopping.is_set():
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
