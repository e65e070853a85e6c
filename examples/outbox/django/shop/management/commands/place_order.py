"""Places an order, and prints its event's id."""

from django.core.management.base import BaseCommand
from django.db import transaction
from opentelemetry.sdk.trace import TracerProvider
from shop.models import Order, Outbox


class Command(BaseCommand):
    def handle(self, *args: object, **options: object) -> str:
        with TracerProvider().get_tracer("example").start_as_current_span("place order"), transaction.atomic():
            Order(id=42).save()
            event = Outbox(aggregatetype="order", aggregateid="42", type="OrderPlaced", payload={"order": 42})
            event.save()
        return str(event.id)
