"""The test service for Django. README.md describes it."""

import contextlib
import json
import os
import re
import sys
import time
from datetime import UTC, datetime, timedelta

import dj_database_url
import django
from django.conf import settings
from django.core.management import execute_from_command_line
from shop.management.commands.handle_events import Worker, cancel, emit, query, schedule


class Raw(Exception):
    def __repr__(self):
        return "a\0b"


def wait_for_release():
    while not os.path.exists(os.environ["RELEASE_FILE"]):
        time.sleep(0.05)


def reply(event):
    emit("invoice", event["key"], "InvoiceCreated", json.loads(event["payload"]))


def order_placed(event):
    if event["key"] == "1":
        raise Raw
    if event["key"] == "2":
        with contextlib.suppress(Exception):
            query("SELECT 1 / 0")
        return
    reply(event)


def hang(event):
    reply(event)
    wait_for_release()
    with contextlib.suppress(Exception):
        reply(event)
    print("released", file=sys.stderr, flush=True)


def block(event):
    reply(event)
    query("SELECT pg_sleep(3600)")


def remind(event):
    schedule("reminder", event["key"], "Kept", {"a": 1}, datetime.now(UTC) + timedelta(hours=1))
    schedule("reminder", event["key"], "Cancelled", {}, "1 hour")
    emit("invoice", event["key"], "Reminded", [cancel("reminder", event["key"], "Cancelled") for _ in range(2)])


handlers = {
    "OrderPlaced": "__main__.order_placed",
    "Hang": hang,
    "Block": block,
    "Remind": remind,
    "Freeze": lambda _: re.match("(a+)+b", "a" * 100),
    "Nothing": lambda _: None,
}
if url := os.getenv("EMBEDDED_URL"):
    settings.configure(DATABASES={"default": {}, "other": dj_database_url.parse(url)})
    django.setup()
    with Worker(handlers, using="other", schema="public"):
        wait_for_release()
    print("stopped", file=sys.stderr, flush=True)
else:
    # The worker must not need the pool's only connection.
    databases = {"default": dj_database_url.config() | {"OPTIONS": {"pool": {"min_size": 1, "max_size": 1}}}}
    settings.configure(DATABASES=databases, INSTALLED_APPS=["shop"], EVENT_HANDLERS=handlers)
    flags = [f"--concurrency={os.getenv('CONCURRENCY', '1')}", f"--time-limit={os.getenv('TIME_LIMIT', '60')}"]
    execute_from_command_line(["manage.py", "handle_events", *flags])
