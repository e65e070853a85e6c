"""Runs the order service, or orders a book that must be paid within a timeout."""

# region: place
import sys
import uuid

from events import Database, Event, cancel, connect, emit, schedule, serve, transaction


def place(customer: str, timeout: str = "10 seconds") -> None:
    order = str(uuid.uuid4())
    with connect() as db, transaction(db, "place order"):
        db.execute("UPDATE stock SET available = available - 1 WHERE item = 'book'")
        db.execute("INSERT INTO orders (id, customer) VALUES (%s, %s)", [order, customer])
        emit(db, "order", order, "OrderPlaced", {"customer": customer, "amount": 30})
        schedule(db, "payment", order, "PaymentTimedOut", {}, timeout)
    print(order)
    # endregion


# region: finish
OUTCOMES = {"PaymentCompleted": "confirmed", "PaymentDeclined": "declined", "PaymentTimedOut": "timed out"}


def finish(db: Database, event: Event) -> None:
    order = event["key"]
    status = OUTCOMES[event["type"]]
    # The payment and the timeout can both arrive. The first one decides.
    if not db.execute("UPDATE orders SET status = %s WHERE id = %s AND status = 'pending'", [status, order]).rowcount:
        return
    cancel(db, "payment", order, "PaymentTimedOut")
    if status != "confirmed":
        db.execute("UPDATE stock SET available = available + 1 WHERE item = 'book'")
        emit(db, "order", order, "OrderCancelled", {"reason": status})


HANDLERS = {event_type: finish for event_type in OUTCOMES}

if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            serve("orders", HANDLERS)
        case ["place", _] | ["place", _, _]:
            place(*sys.argv[2:])
        case _:
            sys.exit("Usage: orders.py [place CUSTOMER [TIMEOUT]]")
    # endregion
