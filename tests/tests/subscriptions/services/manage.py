"""The test service for Django. README.md describes it."""

import contextlib
import os
import re
import sys
import threading
import time
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import dj_database_url
import django
import psycopg
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.management import execute_from_command_line
from django.db import connections, models, transaction
from django.db.backends.signals import connection_created
from shop.management.commands.handle_events import Batch, Discard, Event, RetryAfter, Worker, cancel, emit, schedule

EMBEDDED_URL = os.getenv("EMBEDDED_URL")
ALIAS = "other" if EMBEDDED_URL else "default"


class Raw(Exception):
    def __repr__(self):
        return "a\0b"


def sql(text):
    with connections[ALIAS].cursor() as cursor:
        cursor.execute(text)


def wait_for_release():
    while True:
        with contextlib.suppress(BaseException):
            while not os.path.exists(os.environ["RELEASE_FILE"]):
                time.sleep(0.05)
            return


def run_late(cursor, text):
    try:
        cursor.execute(text)
        print("accepted", file=sys.stderr, flush=True)
    except RuntimeError:
        print("refused", file=sys.stderr, flush=True)


def store(caller):
    due = datetime.fromisoformat("2027-03-01T00:00+01:00")
    Stored.objects.create(caller=caller, due_on=date(2027, 3, 1), due_at=due, note="paid", details={"total": 30})


def remind(key):
    schedule("reminder", key, "Kept", {"a": 1}, datetime.now(UTC) + timedelta(hours=1), new_trace=True)
    schedule("reminder", key, "Cancelled", {}, "1 hour")
    emit("invoice", key, "Reminded", [cancel("reminder", key, "Cancelled") for _ in range(2)])


def send_elsewhere(url):
    connections.settings["elsewhere"] = connections.configure_settings({"default": dj_database_url.parse(url)})[
        "default"
    ]
    try:
        with transaction.atomic("elsewhere"):
            emit("invoice", 1, "Elsewhere", {}, using="elsewhere")
    finally:
        connections["elsewhere"].close()
        del connections["elsewhere"]


@dataclass
class Recipient:
    account: int


@dataclass
class Transfer:
    to: Recipient


async def transfer(event: Event[Transfer]):
    delivery = "redelivery" if event["is_redelivery"] else "first"
    await sync_to_async(sql)(f"INSERT INTO effects (name) VALUES ('{event['data'].to.account}:{delivery}')")


def run_step(step, event):
    match step["do"]:
        case "sql":
            sql(step["text"])
        case "inner":
            with transaction.atomic(ALIAS):
                run(step["steps"], event)
        case "try":
            with contextlib.suppress(Exception):
                run(step["steps"], event)
        case "fail":
            raise Raw
        case "commit" | "rollback" as name:
            getattr(transaction, name)(ALIAS)
        case "on-commit":
            transaction.on_commit(lambda: run(step["steps"], event), ALIAS)
        case "later":
            raise RetryAfter(timedelta(seconds=step["seconds"]), whole_type=step.get("wholeType", False))
        case "never":
            raise Discard(step["reason"])
        case "late":
            threading.Timer(0.3, run_late, [connections[ALIAS].cursor(), step["text"]]).start()
        case "hang":
            wait_for_release()
            with contextlib.suppress(Exception):
                sql(step["text"])
            print("released", file=sys.stderr, flush=True)
        case "freeze":
            re.match("(a+)+b", "a" * 100)
        case "exit":
            sys.exit(0)
        case "elsewhere":
            send_elsewhere(step["url"])
        case "values":
            request = threading.Thread(target=store, args=["service"])
            request.start()
            request.join()
            store("handler")
        case "send":
            emit("invoice", 42, "Sent", {"id": UUID(int=7), "total": Decimal("9.90"), "at": event["sent_at"]})
        case "remind":
            remind(event["key"])


def run(steps, event):
    for step in steps:
        if not (step.get("once") and event["attempts"]):
            run_step(step, event)


def run_event(event):
    run(event["data"]["steps"], event)


async def run_batch(events):
    await sync_to_async(lambda: [run_event(event) for event in events])()


def prepare(connection, **_):
    if statement := os.getenv("CONNECT_SQL"):
        connection.cursor().execute(statement)


handlers = {
    "Run": "__main__.run_event",
    "Batch": Batch(run_batch, size=int(os.getenv("BATCH_SIZE", "10"))),
    "OrderPlaced": lambda event: emit("invoice", event["key"], "InvoiceCreated", event["data"]),
}
if os.getenv("TYPED"):
    handlers["Typed"] = transfer
connection_created.connect(prepare)
if EMBEDDED_URL:
    settings.configure(DATABASES={"default": {}, ALIAS: dj_database_url.parse(EMBEDDED_URL)})
else:
    # The worker must not need the pool's only connection.
    options = {"pool": {"min_size": 1, "max_size": 1}}
    if level := os.getenv("ISOLATION"):
        options["isolation_level"] = psycopg.IsolationLevel[level.replace(" ", "_")]
    settings.configure(
        DATABASES={ALIAS: dj_database_url.config() | {"OPTIONS": options}},
        INSTALLED_APPS=["shop"],
        EVENT_HANDLERS=handlers,
        EVENTS_GIVEN_UP=os.getenv("GIVEN_UP", "").split(),
    )
django.setup()


class Stored(models.Model):
    caller = models.TextField(primary_key=True)
    due_on = models.DateField()
    due_at = models.DateTimeField()
    note = models.TextField()
    details = models.JSONField()

    class Meta:
        app_label = "shop"
        db_table = "stored"


if EMBEDDED_URL:
    with Worker(
        handlers, using=ALIAS, schema="public", ends_process=True, concurrency=int(os.getenv("CONCURRENCY", "1"))
    ):
        wait_for_release()
    print("stopped", file=sys.stderr, flush=True)
else:
    flags = [f"--concurrency={os.getenv('CONCURRENCY', '1')}", f"--time-limit={os.getenv('TIME_LIMIT', '60')}"]
    execute_from_command_line(["manage.py", "handle_events", *flags])
