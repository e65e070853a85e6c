"""A service whose handler inserts one row with the library in LIBRARY."""

import os

LIBRARY, URL = os.environ["LIBRARY"], os.environ["DATABASE_URL"]
IS_ASYNC = "async" in LIBRARY
INSERT = "INSERT INTO effects DEFAULT VALUES"


def serve_django():
    import dj_database_url
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db import connection

    handlers = {"Run": lambda event: connection.cursor().execute(INSERT)}
    settings.configure(
        DATABASES={"default": dj_database_url.config()}, INSTALLED_APPS=["shop"], EVENT_HANDLERS=handlers
    )
    django.setup()
    call_command("handle_events")


def serve(statement, **options):
    import events

    async def insert(db, event):
        await db.execute(statement)

    events.serve("bench", {"Run": insert if IS_ASYNC else lambda db, event: db.execute(statement)}, **options)


def serve_sqlalchemy():
    from sqlalchemy import create_engine, orm, text
    from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

    driver = {"sqlalchemy-psycopg2": "psycopg2", "sqlalchemy-asyncpg": "asyncpg"}.get(LIBRARY, "psycopg")
    url = URL.replace("postgresql:", f"postgresql+{driver}:")
    sessions = async_sessionmaker(create_async_engine(url)) if IS_ASYNC else orm.sessionmaker(create_engine(url))
    serve(text(INSERT), sessions=sessions)


if LIBRARY == "django":
    serve_django()
elif LIBRARY.startswith("sqlalchemy"):
    serve_sqlalchemy()
else:
    serve(INSERT)
