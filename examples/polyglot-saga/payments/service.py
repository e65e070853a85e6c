"""The payment service charges for a reserved book, and refunds the charge if the book is released."""

import time

from events import Database, Event, connect, emit, serve

TABLES = """
    CREATE TABLE IF NOT EXISTS accounts (customer text PRIMARY KEY, balance integer NOT NULL);
    CREATE TABLE IF NOT EXISTS charges (order_id text PRIMARY KEY, customer text NOT NULL, amount integer NOT NULL);
    INSERT INTO accounts VALUES ('alice', 1000), ('bob', 10), ('carol', 1000) ON CONFLICT DO NOTHING"""


def charge(db: Database, event: Event) -> None:
    order = event["data"] | {"id": event["key"]}
    if order["customer"] == "carol":
        time.sleep(4)  # Her bank is slow, which lets you try the timeout.
    debit = "UPDATE accounts SET balance = balance - %(amount)s WHERE customer = %(customer)s AND balance >= %(amount)s"
    if paid := db.execute(debit, order).rowcount:
        db.execute("INSERT INTO charges VALUES (%(id)s, %(customer)s, %(amount)s)", order)
    emit(db, "payment", event["key"], "PaymentCompleted" if paid else "PaymentDeclined", {})


def refund(db: Database, event: Event) -> None:
    if paid := db.execute("DELETE FROM charges WHERE order_id = %s RETURNING *", [event["key"]]).fetchone():
        db.execute("UPDATE accounts SET balance = balance + %(amount)s WHERE customer = %(customer)s", paid)
        emit(db, "payment", event["key"], "PaymentRefunded", {})


if __name__ == "__main__":
    with connect() as migration:
        migration.execute(TABLES)
    serve("payments", {"StockReserved": charge, "StockReleased": refund})
