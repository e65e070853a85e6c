"""A test of the tutorial's saga. Run `python -m pytest` in the project's folder."""

# region: test
from pathlib import Path

import orders
import payments
from events import Worker, connect


def test_a_payment_after_the_timeout_is_refunded(pillion_outbox, monkeypatch):
    shop = pillion_outbox
    for service in ("orders", "payments"):
        with connect(shop.url(service)) as db:
            db.execute(Path(f"{service}.sql").read_text())
    monkeypatch.setenv("DATABASE_URL", shop.url("orders"))

    with Worker(orders.HANDLERS, url=shop.url("orders")):
        orders.place("alice", timeout="1 hour")
        shop.make_due("PaymentTimedOut")
        shop.wait_until_handled("orders")
        with Worker(payments.HANDLERS, url=shop.url("payments")):
            shop.wait_until_handled()

    with connect(shop.url("orders")) as db:
        assert db.execute("SELECT status FROM orders").fetchall() == [{"status": "timed out"}]
    with connect(shop.url("payments")) as db:
        sent = db.execute("SELECT type FROM pillion.outbox ORDER BY seq").fetchall()
        assert sent == [{"type": "PaymentCompleted"}, {"type": "PaymentRefunded"}]
    # endregion
