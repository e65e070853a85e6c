"""Alembic's environment, which migrates the database DATABASE_URL."""

import os

from alembic import context
from models import Base
from sqlalchemy import create_engine

PILLION_TABLES = ("received_events", "scheduled_events")

with create_engine(os.environ["DATABASE_URL"]).begin() as connection:
    context.configure(
        connection,
        target_metadata=Base.metadata,
        # Otherwise --autogenerate drops pillion's tables, which have no model.
        include_name=lambda name, kind, _: kind != "table" or not str(name).startswith(PILLION_TABLES),
    )
    context.run_migrations()
