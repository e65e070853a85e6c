"""The cases of objects.py for Django. The event's key selects the handler."""

import asyncio

import dj_database_url
import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.management import call_command
from django.db import connection, models, transaction


def set_tenant():
    connection.cursor().execute("SET app.tenant = 'blue'")


def run(key):
    match key:
        case "locking iterator":
            Effect.objects.create(key=key, name="first")
            for effect in Effect.objects.filter(key=key).select_for_update().iterator():
                Effect.objects.create(key=key, name=f"after:{effect.name}")
        case "durable":
            with transaction.atomic(durable=True):
                Effect.objects.create(key=key, name="kept")
        case "setting of on_commit":
            transaction.on_commit(set_tenant)
        case "driver cursor":
            connection.connection.cursor().execute("SET app.tenant = 'blue'")
        case "after on_commit" | "after driver cursor":
            cursor = connection.cursor()
            cursor.execute("SELECT concat('tenant:', current_setting('app.tenant', true))")
            Effect.objects.create(key=key, name=cursor.fetchone()[0])
        case "marked":
            Effect.objects.create(key=key, name="undone")
            transaction.set_rollback(True)


async def handle(event):
    if event["key"] == "overdue":
        await asyncio.sleep(3600)
    await sync_to_async(run)(event["key"])


settings.configure(
    DATABASES={"default": dj_database_url.config()}, INSTALLED_APPS=["shop"], EVENT_HANDLERS={"Case": handle}
)
django.setup()


class Effect(models.Model):
    n = models.AutoField(primary_key=True)
    key = models.TextField()
    name = models.TextField()

    class Meta:
        app_label = "shop"
        db_table = "effects"


call_command("handle_events", time_limit=3)
