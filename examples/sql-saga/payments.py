"""The payment service charges for each order, and refunds the charge if the order is cancelled."""

# region: handle
from events import Database, Event, emit, serve


def charge(db: Database, event: Event) -> None:
    order = event["data"] | {"id": event["key"]}
    debit = "UPDATE accounts SET balance = balance - %(amount)s WHERE customer = %(customer)s AND balance >= %(amount)s"
    if paid := db.execute(debit, order).rowcount:
        db.execute("INSERT INTO charges VALUES (%(id)s, %(customer)s, %(amount)s)", order)
    emit(db, "payment", event["key"], "PaymentCompleted" if paid else "PaymentDeclined", {})


def refund(db: Database, event: Event) -> None:
    if paid := db.execute("DELETE FROM charges WHERE order_id = %s RETURNING *", [event["key"]]).fetchone():
        db.execute("UPDATE accounts SET balance = balance + %(amount)s WHERE customer = %(customer)s", paid)
        emit(db, "payment", event["key"], "PaymentRefunded", {})


HANDLERS = {"OrderPlaced": charge, "OrderCancelled": refund}

if __name__ == "__main__":
    serve("payments", HANDLERS)
    # endregion
