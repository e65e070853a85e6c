"""A worker for Django. Save it as APP/management/commands/handle_events.py, and run `manage.py handle_events`."""

import logging
import signal
import threading
import time
from typing import Any

from django.core.management.base import BaseCommand
from django.db import Error, connection, transaction

log = logging.getLogger(__name__)


def handle(event: dict[str, Any]) -> None:
    """Models of the default database share the event's transaction. Copying tracingspancontext continues the trace."""
    # Your code goes here.
    query(
        """INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
           VALUES (gen_random_uuid(), 'invoice', %s, 'InvoiceCreated', %s::jsonb, %s)""",
        event["key"],
        event["payload"],
        event["tracingspancontext"],
    )


def query(sql: str, *parameters: Any) -> dict[str, Any] | None:
    with connection.cursor() as cursor:
        cursor.execute(sql, parameters)
        row = cursor.fetchone() if cursor.description else None
        return dict(zip((column[0] for column in cursor.description), row, strict=True)) if row else None


class Command(BaseCommand):
    help = "Handles received events until SIGINT or SIGTERM."
    failure: tuple[int, str] | None = None  # This outlasts a lost connection.

    def handle(self, *args: Any, **options: Any) -> None:
        stopping = threading.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: stopping.set())
        while not stopping.is_set():
            try:
                if not self.handle_next():
                    time.sleep(0.2)
            except Error as error:
                log.warning("reconnecting in a second: %s", error)
                connection.close()
                time.sleep(1)

    def handle_next(self) -> bool:
        if self.failure:
            query("SELECT received_events_fail(%s, %s)", *self.failure)
            self.failure = None
        event = None
        try:
            with transaction.atomic():
                query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
                if event := query("SELECT * FROM received_events_take()"):
                    handle(event)
                    query("SELECT 1")  # This fails after an ignored SQL error, whereas COMMIT would silently roll back.
        except Exception as error:
            if event is None:
                raise
            log.exception("event %s failed", event["seq"])
            self.failure = (event["seq"], repr(error).replace("\0", ""))
        return event is not None
