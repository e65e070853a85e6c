"""A service without tracing code. A request places an order, its handler sets a timer, and the timer expires the order."""

import os
import time

import psycopg

COLUMNS = "id, aggregatetype, aggregateid, type"
EMIT = f"INSERT INTO outbox ({COLUMNS}) VALUES (gen_random_uuid(), 'order', '42', %s)"
SCHEDULE = f"""INSERT INTO scheduled_events ({COLUMNS}, deliver_at)
    VALUES (gen_random_uuid(), 'order', '42', %s, now() + '1 s')"""


def place_order(_request, respond):
    with psycopg.connect(os.environ["DATABASE_URL"]) as database:
        database.execute(EMIT, ["Placed"])
    respond("200 OK", [])
    return [b""]


def handle_events():
    with psycopg.connect(os.environ["DATABASE_URL"]) as database:
        while True:
            match database.execute("SELECT type FROM received_events_take()").fetchone():
                case ("Placed",):
                    database.execute(SCHEDULE, ["Due"])
                case ("Due",):
                    database.execute(EMIT, ["Expired"])
            database.commit()
            time.sleep(0.1)
