"""A Django project's ordinary tests, in a database that Django creates."""

import contextlib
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
    def test_code_that_sends_needs_no_preparation(self):
        emit("order", 1, "Unread", {})
        self.assertFalse(cancel("order", 1, "Unread"))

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
    pass


class WithCommits(Cases, TransactionTestCase):
    pass


settings.configure(DATABASES={"default": dj_database_url.config()}, INSTALLED_APPS=["shop"])
django.setup()
sys.exit(DiscoverRunner().run_tests(["__main__"]))
