#!/bin/sh
# Generates the first migration from the models, and applies it to the database DATABASE_URL.
set -e
alembic init migrations
cp env.py migrations
alembic revision --autogenerate --message outbox
alembic upgrade head
