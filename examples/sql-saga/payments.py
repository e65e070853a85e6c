"""The payment service. It has no OpenTelemetry SDK, and continues each trace by copying a column."""

# region: handle
import json

from events import Database, Event, emit, serve


def handle(db: Database, event: Event) -> None:
    order, trace_context = event["key"], event["tracingspancontext"]
    if event["type"] == "OrderPlaced":
        charge = json.loads(event["payload"]) | {"order": order}
        debit = """UPDATE accounts SET balance = balance - %(amount)s
                   WHERE customer = %(customer)s AND balance >= %(amount)s"""
        if paid := db.execute(debit, charge).rowcount:
            db.execute("INSERT INTO charges VALUES (%(order)s, %(customer)s, %(amount)s)", charge)
        emit(db, "payment", order, "PaymentCompleted" if paid else "PaymentDeclined", {}, trace_context)
    elif event["type"] == "OrderCancelled":
        charge = db.execute("DELETE FROM charges WHERE order_id = %s RETURNING *", [order]).fetchone()
        if charge:
            db.execute("UPDATE accounts SET balance = balance + %(amount)s WHERE customer = %(customer)s", charge)
            emit(db, "payment", order, "PaymentRefunded", {}, trace_context)


if __name__ == "__main__":
    serve("payments", handle)
    # endregion
