"""A Django project's ordinary tests, in a database that Django creates."""

import contextlib
import math
import sys
from datetime import timedelta
from decimal import Decimal

import dj_database_url
import django
from django.conf import settings
from django.db import transaction
from django.test import TestCase, TransactionTestCase
from django.test.runner import DiscoverRunner
from django.utils import timezone
from shop.management.commands.handle_events import cancel, captured_events, emit, schedule


class Cases:
    @transaction.atomic
    def test_code_that_sends_needs_no_preparation(self):
        emit("order", 1, "Unread", {})
        self.assertFalse(cancel("order", 1, "Unread"))

    @transaction.atomic
    def test_only_committed_events_are_captured(self):
        emit("order", 1, "Earlier", {})
        deadline = timezone.now() + timedelta(hours=1)
        with captured_events() as sent:
            schedule("payment", 42, "Kept", None, deadline)
            schedule("payment", 42, "Cancelled", None, timedelta(hours=1))
            self.assertTrue(cancel("payment", 42, "Cancelled"))
            emit("order", 42, "Sent", {"total": Decimal("9.90")})
            with contextlib.suppress(ZeroDivisionError), transaction.atomic():
                emit("order", 42, "RolledBack", {})
                raise ZeroDivisionError
        expected = [
            {"aggregate": "order", "key": "42", "type": "Sent", "payload": {"total": "9.90"}, "deliver_at": None},
            {"aggregate": "payment", "key": "42", "type": "Kept", "payload": None, "deliver_at": deadline},
        ]
        self.assertEqual(sent, expected)


class InOneTransaction(Cases, TestCase):
    def test_the_transaction_of_the_test_is_enough(self):
        with captured_events() as sent:
            emit("order", 1, "Sent", {})
        self.assertEqual(len(sent), 1)

    def test_nan_is_refused(self):
        with captured_events() as sent, self.assertRaises(ValueError):
            emit("order", "refused", "Sent", {"total": math.nan})
        self.assertEqual(sent, [])
        print("refused: NaN")


class WithCommits(Cases, TransactionTestCase):
    def test_a_transaction_without_atomic_is_accepted(self):
        with captured_events() as sent:
            transaction.set_autocommit(False)
            emit("order", 1, "Sent", {})
            transaction.commit()
            transaction.set_autocommit(True)
        self.assertEqual(len(sent), 1)

    def test_nothing_is_sent_outside_a_transaction(self):
        with transaction.atomic():
            schedule("order", "refused", "Kept", {}, "1 hour")
        with captured_events() as sent:
            self.send_outside("autocommit")
            with transaction.atomic():
                transaction.on_commit(lambda: self.send_outside("on_commit"))
        self.assertEqual(sent, [])
        with transaction.atomic():
            self.assertTrue(cancel("order", "refused", "Kept"))

    def send_outside(self, name):
        operations = {
            "emit": lambda: emit("order", "refused", "Sent", {}),
            "schedule": lambda: schedule("order", "refused", "Scheduled", {}, "1 hour"),
            "cancel": lambda: cancel("order", "refused", "Kept"),
        }
        for operation, call in operations.items():
            with self.assertRaisesRegex(transaction.TransactionManagementError, "need a transaction.*atomic"):
                call()
            print(f"refused: {operation} with {name}")


settings.configure(DATABASES={"default": dj_database_url.config()}, INSTALLED_APPS=["shop"])
django.setup()
# PgBouncer's idle connections would block the removal of the database.
sys.exit(DiscoverRunner(keepdb=True).run_tests(["__main__"]))
