"""The worker that runs through a planned switch. It has the effects of the test's own workers."""

from events import serve
from psycopg.types.json import Jsonb


def handle(db, event):
    row = {column: event[column] for column in ("id", "type", "key", "payload", "attempts")}
    db.execute("SELECT handle(jsonb_populate_record(NULL::received_events, %s))", [Jsonb(row)])


serve("balances", {"Deposit": handle, "Timer": handle}, concurrency=2)
