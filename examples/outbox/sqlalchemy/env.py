"""Alembic's environment, which migrates the database DATABASE_URL."""

import os

from alembic import context
from models import Base
from sqlalchemy import create_engine

with create_engine(os.environ["DATABASE_URL"]).begin() as connection:
    context.configure(connection, target_metadata=Base.metadata)
    context.run_migrations()
