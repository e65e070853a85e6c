"""The outbox table as a Django model, beside a table of the service."""

from uuid import uuid4

from django.db import models
from trace_context import trace_context


class Order(models.Model):
    id = models.BigAutoField(primary_key=True)


# region: model
class Outbox(models.Model):
    id = models.UUIDField(unique=True, default=uuid4, db_default=models.Func(function="gen_random_uuid"))
    aggregatetype = models.CharField(max_length=255)
    aggregateid = models.CharField(max_length=255)
    type = models.CharField(max_length=255)
    payload = models.JSONField(null=True)
    tracingspancontext = models.TextField(null=True, default=trace_context)
    created_at = models.DateTimeField(db_default=models.Func(function="clock_timestamp"))
    seq = models.BigAutoField(primary_key=True)

    class Meta:
        db_table = "outbox"
        # endregion
