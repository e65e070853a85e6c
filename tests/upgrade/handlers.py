"""The program of a service. It imports the `events.py` of its working directory, whichever release has generated that.

`billing` replies to each event of a writer, and `orders` handles the replies. Both record their effects in `handled`.
"""

import importlib
import os
import sys
import time

import psycopg

# The handler fails for this key until the table `fixes` has a row, so its events wait in the subscription's table.
FAILING_KEY = "writer0-0"
BILLING_TYPES = ["Happened", "Due", "Added", "Last"]


def record(database, key, event_id):
    database.execute("INSERT INTO public.handled (key, id) VALUES (%s, %s)", [key, event_id])
    if key == FAILING_KEY and not database.execute("SELECT FROM public.fixes").rowcount:
        raise LookupError("no such customer")


def serve_generated(service, types):
    sys.path.insert(0, os.getcwd())
    events = importlib.import_module("events")

    def handle(database, event):
        record(database, event["key"], event["id"])
        if event["type"] == "Happened" and os.environ.get("SENDS_REPLIES"):
            events.emit(database, "invoice", event["key"], "Billed", event["id"])

    def handle_reply(database, event):
        record(database, event["key"], event["payload"].strip('"'))

    handlers = {name: handle_reply if name == "Billed" else handle for name in types}
    events.serve(service, handlers, concurrency=2)


def serve_every_type():
    """The loop of a service without a generated worker. It survives nothing but a lost connection."""
    while True:
        try:
            with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database:
                database.execute("LISTEN received_events")
                while True:
                    has_taken = take_one(database)
                    list(database.notifies(timeout=0 if has_taken else 1, stop_after=1))
        except psycopg.OperationalError as error:
            print(f"reconnecting: {error}", flush=True)
            time.sleep(0.5)


def take_one(database):
    try:
        with database.transaction():
            if event := database.execute("SELECT seq, key, id FROM received_events_take()").fetchone():
                record(database, *event[1:])
    except LookupError as error:
        database.execute("SELECT received_events_fail(%s, %s)", [event[0], str(error)])
    return event is not None


if __name__ == "__main__":
    if sys.argv[2:]:
        serve_generated(sys.argv[1], sys.argv[2:])
    else:
        serve_every_type()
