# mypy: disable-error-code="import-untyped"
"""The database and the schema of an event."""

from django.conf import settings
from django.db import DEFAULT_DB_ALIAS

from .._attempt import current_attempt
from .._sql import default_schema


def alias(using: str | None) -> str:
    """Returns the given alias, or else the running handler's, or else the default."""
    attempt = current_attempt.get()
    return using or getattr(attempt and attempt.connection, "alias", DEFAULT_DB_ALIAS)


def schema() -> str:
    if attempt := current_attempt.get():
        return attempt.options.schema
    return getattr(settings, "EVENTS_SCHEMA", None) or default_schema()
