"""The test service for Python. README.md describes it."""

import contextlib
import json
import multiprocessing
import os
import re
import sys
import time
from datetime import UTC, datetime, timedelta

from events import Worker, cancel, emit, schedule, serve


class Raw(Exception):
    def __repr__(self):
        return "a\0b"


def wait_for_release():
    while not os.path.exists(os.environ["RELEASE_FILE"]):
        with contextlib.suppress(BaseException):
            time.sleep(0.05)


def reply(db, event):
    emit(db, "invoice", event["key"], "InvoiceCreated", json.loads(event["payload"]))


def order_placed(db, event):
    if event["key"] == "1":
        raise Raw
    if event["key"] == "5":
        # The signal that ends a forked child must not stop the worker.
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[3600])
        child.start()
        child.terminate()
        child.join()
    if event["key"] == "2":
        with contextlib.suppress(Exception):
            db.execute("SELECT 1 / 0")
        return
    reply(db, event)


def hang(db, event):
    reply(db, event)
    wait_for_release()
    with contextlib.suppress(Exception):
        reply(db, event)
    print("released", file=sys.stderr, flush=True)


def block(db, event):
    reply(db, event)
    db.execute("SELECT pg_sleep(3600)")


def freeze(*_):
    re.match("(a+)+b", "a" * 100)


def remind(db, event):
    schedule(db, "reminder", event["key"], "Kept", {"a": 1}, datetime.now(UTC) + timedelta(hours=1))
    schedule(db, "reminder", event["key"], "Cancelled", {}, timedelta(hours=1))
    results = [cancel(db, "reminder", event["key"], "Cancelled") for _ in range(2)]
    emit(db, "invoice", event["key"], "Reminded", results)


handlers = {
    "OrderPlaced": order_placed,
    "Hang": hang,
    "Block": block,
    "Remind": remind,
    "Freeze": freeze,
    "Nothing": lambda *_: None,
}
options = {"concurrency": int(os.getenv("CONCURRENCY", "1")), "time_limit": float(os.getenv("TIME_LIMIT", "60"))}
if url := os.getenv("EMBEDDED_URL"):
    with Worker(handlers, url=url, schema="public", **options):
        while not os.path.exists(os.environ["RELEASE_FILE"]):
            time.sleep(0.05)
    print("stopped", file=sys.stderr, flush=True)
else:
    serve("invoices", handlers, **options)
