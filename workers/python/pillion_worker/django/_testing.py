# mypy: disable-error-code="import-untyped"
"""Lets Django's tests send events while no pillion runs."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.core import mail
from django.db import connections

from .._sql import quoted_schema
from . import _defaults

_EVENTS = """
    SELECT id, aggregatetype, aggregateid, type, CAST(payload AS text), deliver_at FROM (
        SELECT id, seq, aggregatetype, aggregateid, type, payload, NULL AS deliver_at
        FROM {schema}.outbox
        UNION ALL
        SELECT id, seq, aggregatetype, aggregateid, type, payload, deliver_at
        FROM {schema}.scheduled_events
    ) events ORDER BY deliver_at NULLS FIRST, seq"""

_TABLES = """DO $test$ BEGIN
    CREATE SCHEMA {schema};
    CREATE TABLE {schema}.outbox (
        aggregatetype varchar(255) NOT NULL,
        aggregateid varchar(255) NOT NULL,
        type varchar(255) NOT NULL,
        payload jsonb,
        tracingspancontext text,
        id uuid DEFAULT gen_random_uuid(),
        seq bigserial);
    CREATE TABLE {schema}.scheduled_events (
        deliver_at timestamptz NOT NULL, LIKE {schema}.outbox INCLUDING ALL);
    CREATE FUNCTION {schema}.emit(text, text, text, jsonb, text DEFAULT NULL)
    RETURNS uuid LANGUAGE sql AS '
        INSERT INTO {schema}.outbox VALUES ($1, $2, $3, $4, $5) RETURNING id';
    CREATE FUNCTION {schema}.schedule(
        text, text, text, jsonb, timestamptz, text DEFAULT NULL)
    RETURNS uuid LANGUAGE sql AS '
        INSERT INTO {schema}.scheduled_events VALUES ($5, $1, $2, $3, $4, $6)
        RETURNING id';
    CREATE FUNCTION {schema}.cancel(text, text, text) RETURNS boolean LANGUAGE sql AS '
        WITH deleted AS (DELETE FROM {schema}.scheduled_events
            WHERE (aggregatetype, aggregateid, type) = ($1, $2, $3) RETURNING 1)
        SELECT count(*) > 0 FROM deleted';
END $test$"""


@contextmanager
def captured_events(using: str | None = None) -> Iterator[list[dict[str, Any]]]:
    """For tests. When the block ends, the list has the events that it has sent.

    The scheduled ones come last. Each has an `aggregate`, a `key`, a `type`, a
    `payload` and a `deliver_at`. Pillion need not be running.
    """
    alias = _defaults.alias(using)
    create_tables_for_tests(alias)
    earlier = _read_events(alias)
    events: list[dict[str, Any]] = []
    yield events
    events += [it for key, it in _read_events(alias).items() if key not in earlier]


def create_tables_for_tests(alias: str) -> None:
    """Gives a test runner's database what `pillion setup` creates elsewhere."""
    database = connections[alias].settings_dict
    name = str(database["NAME"])
    is_for_tests = name == database["TEST"].get("NAME") or name.startswith("test_")
    # Django's test environment sets `mail.outbox`.
    if not is_for_tests or not hasattr(mail, "outbox"):
        return
    schema = quoted_schema(_defaults.schema())
    with connections[alias].cursor() as cursor:
        cursor.execute("SELECT 1 WHERE to_regnamespace(%s) IS NULL", [schema])
        if cursor.fetchone():
            cursor.execute(_TABLES.format(schema=schema))


def _read_events(alias: str) -> dict[object, dict[str, Any]]:
    with connections[alias].cursor() as cursor:
        cursor.execute(_EVENTS.format(schema=quoted_schema(_defaults.schema())))
        rows = cursor.fetchall()
    return {
        event_id: {
            "aggregate": aggregate,
            "key": key,
            "type": event_type,
            "payload": json.loads(payload or "null"),
            "deliver_at": deliver_at,
        }
        for event_id, aggregate, key, event_type, payload, deliver_at in rows
    }
