"""Sends and receives events with psycopg. Copy this file into each service."""

# region: events
import logging
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import psycopg
from psycopg.rows import dict_row
from psycopg.types.json import Jsonb

Event = dict[str, Any]
Database = psycopg.Connection[dict[str, Any]]
Handler = Callable[[Database, Event], None]
log = logging.getLogger(__name__)


def connect() -> Database:
    url = os.environ["DATABASE_URL"]
    db = psycopg.connect(url, autocommit=True, row_factory=dict_row, connect_timeout=10, prepare_threshold=None)
    db.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
    return db


@contextmanager
def transaction(db: Database, schema: str) -> Iterator[None]:
    with db.transaction():
        db.execute("SELECT set_config('search_path', %s, true)", [schema])
        yield
        db.execute("SELECT")  # This fails after an ignored SQL error, whereas COMMIT would silently roll back.


def emit(db: Database, aggregate: str, key: str, event_type: str, payload: object, trace_context: str | None) -> None:
    """Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits."""
    db.execute(
        """INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
           VALUES (gen_random_uuid(), %s, %s, %s, %s, %s)""",
        [aggregate, key, event_type, Jsonb(payload), trace_context],
    )


def handle_next(db: Database, schema: str, handler: Handler, failures: list[tuple[int, str]]) -> bool:
    """Handles one event in one transaction. Returns False if none is ready."""
    if failures:
        # The rollback has returned the event. This delays its key, while other keys continue.
        with transaction(db, schema):
            db.execute("SELECT received_events_fail(%s, %s)", failures[0])
        failures.clear()
    event = None
    try:
        with transaction(db, schema):
            if event := db.execute("SELECT * FROM received_events_take()").fetchone():
                handler(db, event)
    except Exception as error:
        if event is None:
            raise
        log.exception("%r failed for the key %r", event["type"], event["key"])
        failures.append((event["seq"], repr(error).replace("\0", "")))
    return event is not None


def serve(schema: str, handler: Handler) -> None:
    """Handles events until SIGINT or SIGTERM. Several processes can do so at once."""
    stopping = threading.Event()
    failures: list[tuple[int, str]] = []  # This outlasts a lost connection.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())
    while not stopping.is_set():
        try:
            with connect() as db:
                # Through a pooler, the process ids differ and LISTEN does not work.
                if db.execute("SELECT 1 WHERE pg_backend_pid() = %s", [db.info.backend_pid]).fetchone():
                    db.execute("LISTEN received_events")
                print(f"{schema} is waiting for events", flush=True)
                while not stopping.is_set():
                    # Retries send no notification. A busy worker reads notifications too, or they would pile up.
                    timeout = 0 if handle_next(db, schema, handler, failures) else 1
                    list(db.notifies(timeout=timeout, stop_after=1))
        except psycopg.Error as error:
            log.warning("reconnecting in a second: %s", error)
            time.sleep(1)
    # endregion
