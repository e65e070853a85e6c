"""Sends and receives events with psycopg. Copy this file into each service."""

# region: events
import logging
import os
import signal
import threading
import time
from collections.abc import Callable
from typing import Any

import psycopg
from psycopg.rows import dict_row
from psycopg.types.json import Jsonb

Event = dict[str, Any]
Database = psycopg.Connection[dict[str, Any]]
Handler = Callable[[Database, Event], None]
log = logging.getLogger(__name__)


def connect(schema: str) -> Database:
    url, options = os.environ["DATABASE_URL"], f"-c search_path={schema}"
    return psycopg.connect(url, options=options, autocommit=True, row_factory=dict_row, connect_timeout=10)


def emit(db: Database, aggregate: str, key: str, event_type: str, payload: object, trace_context: str | None) -> None:
    """Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits."""
    db.execute(
        """INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
           VALUES (gen_random_uuid(), %s, %s, %s, %s, %s)""",
        [aggregate, key, event_type, Jsonb(payload), trace_context],
    )


def handle_next(db: Database, handler: Handler) -> bool:
    """Handles one event in one transaction. Returns False if none is ready."""
    event = None
    try:
        with db.transaction():
            if event := db.execute("SELECT * FROM received_events_take()").fetchone():
                handler(db, event)
    except Exception as error:
        if event is None or db.broken:
            raise
        # The rollback has returned the event. This delays its key, while other keys continue.
        log.exception("%r failed for the key %r", event["type"], event["key"])
        db.execute("SELECT received_events_fail(%s, %s)", [event["seq"], repr(error)])
    return event is not None


def serve(schema: str, handler: Handler) -> None:
    """Handles events until SIGINT or SIGTERM. Several processes can do so at once."""
    stopping = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())
    while not stopping.is_set():
        try:
            with connect(schema) as db:
                db.execute("LISTEN received_events")
                print(f"{schema} is waiting for events", flush=True)
                while not stopping.is_set():
                    # Retries send no notification. A busy worker reads notifications too, or they would pile up.
                    timeout = 0 if handle_next(db, handler) else 1
                    list(db.notifies(timeout=timeout, stop_after=1))
        except psycopg.OperationalError as error:
            log.warning("reconnecting in a second: %s", error)
            time.sleep(1)
    # endregion
