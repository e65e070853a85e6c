"""Sends events with each worker through its language's usual pools and ORMs, directly and through PgBouncer.

Usage: sending.py PILLION [python|django|node|go|java]

No pillion runs. In each kind of transaction, a program in `sending` commits one event and one scheduled event, with the
kind's name as their key. It also cancels a scheduled event, and rolls back a second transaction. It then tries what the
worker must refuse, with the key `refused`, and prints a line `refused: CASE` for each error that names the right cause.
Django's program is an ordinary test suite, which checks its own database.
"""

import sys
from dataclasses import dataclass, field
from pathlib import Path

from stage import LIBRARIES, ROOT, Server, expect

sys.path.insert(0, str(ROOT / "tests/peers"))
from harness import run, scratch_folder


@dataclass(frozen=True)
class Cases:
    file: str
    reported: list[str] = field(default_factory=list)  # The library reports these transactions, at no cost.
    unreported: list[str] = field(default_factory=list)  # The worker must ask the server about these transactions.
    outside: list[str] = field(default_factory=list)  # These objects have no transaction.
    values: list[str] = field(default_factory=list)  # An event cannot have these values.


INVALID_UNICODE = [
    f"{operation} with invalid Unicode in the {part}"
    for operation in ["emit", "schedule"]
    for part in ["aggregate", "key", "type", "payload", "property name"]
]
CASES = {
    "python": Cases(
        "send.py",
        reported=["asyncpg", "psycopg async", "psycopg block", "psycopg cursor", "psycopg pool", "psycopg2"]
        + ["sqlalchemy async", "sqlalchemy async connection", "sqlalchemy routing", "sqlalchemy connection"]
        + ["sqlalchemy lazy", "sqlalchemy lazy async", "sqlalchemy run_sync", "sqlalchemy scoped"]
        + ["sqlalchemy session"],
        unreported=["psycopg2 block", "wrapper"],
        outside=["asyncpg", "asyncpg pool", "connect", "psycopg async", "psycopg cursor", "psycopg pool", "psycopg2"]
        + ["sqlalchemy async", "sqlalchemy connection", "sqlalchemy engine", "sqlalchemy session", "wrapper"],
        values=["infinity", "NaN", "NaN in a model", "NaN in a model's dict", "object"],
    ),
    "django": Cases("django_tests.py", outside=["autocommit", "on_commit"], values=["NaN"]),
    "node": Cases(
        "send.mjs",
        reported=["drizzle", "drizzle nested", "pg pool", "prisma", "prisma extended or nested", "typeorm"],
        unreported=["pg queued BEGIN", "wrapper"],
        outside=["drizzle", "drizzle ended", "pg client", "pg pool", "prisma", "typeorm", "typeorm manager", "wrapper"],
        values=["Error", "function in an array", "hole", "infinity", "invalid Date", "Map", "NaN", "object as a key"]
        + ["Promise", "Set", "symbol", "typed array", "undefined in an array", *INVALID_UNICODE],
    ),
    "go": Cases(
        "send.go",
        reported=["database/sql", "gorm", "gorm prepared", "pgxpool"],
        unreported=["pgx connection", "wrapper"],
        outside=["database/sql", "database/sql connection", "gorm", "pgx connection", "pgxpool", "wrapper"],
        values=["infinity", "NaN", *INVALID_UNICODE],
    ),
    "java": Cases(
        "Send.java",
        reported=["jdbc", "spring", "spring connection"],
        unreported=["jdbc BEGIN"],
        outside=["jdbc", "spring", "spring connection"],
        values=["infinity", "NaN", "NaN from a getter", *INVALID_UNICODE],
    ),
}
OPERATIONS = ["emit", "schedule", "cancel"]

# The function in `public` hides PostgreSQL's own, so that each event shows whether its transaction has called it.
PREPARATION = """
CREATE FUNCTION public.pg_current_xact_id() RETURNS xid8 LANGUAGE sql
    AS $$ SELECT set_config('test.check', 'unreported', true); SELECT pg_catalog.pg_current_xact_id() $$;
ALTER TABLE pillion.outbox ADD kind text DEFAULT coalesce(nullif(current_setting('test.check', true), ''), 'reported');
SELECT pillion.schedule('order', 'refused', 'Kept', '{"a": 1}', now() + interval '1 hour');
"""
EFFECTS = """SELECT string_agg(concat_ws(' ', aggregateid, type, payload, kind), '|') FROM (
    SELECT aggregateid, type, payload, kind FROM pillion.outbox UNION ALL
    SELECT aggregateid, type, payload, NULL FROM pillion.scheduled_events WHERE deliver_at > now() + interval '50 minutes') e"""


def check(cases, command, release, server, tables, is_pooled):
    database = "pooled" if is_pooled else "direct"
    server.postgres.query(f"CREATE DATABASE {database} OWNER service")
    server.query(database, tables + PREPARATION)
    place = f"127.0.0.1:{server.port(is_pooled)}/{database}"
    jdbc = f"jdbc:postgresql://{place}?user=service&prepareThreshold=0"  # PgBouncer may not keep prepared statements.
    variables = {"DATABASE_URL": f"postgresql://service@{place}", "JDBC_DATABASE_URL": jdbc, "RELEASE": release}
    output = run(command, variables)

    refusals = [line.removeprefix("refused: ") for line in output.splitlines() if line.startswith("refused: ")]
    expected = [f"{operation} with {name}" for name in cases.outside for operation in OPERATIONS] + cases.values
    expect_same("refusals", refusals, expected)

    expected = [f'{name} Kept {{"a": 1}}' for name in [*cases.reported, *cases.unreported, "refused"]]
    expected += [f'{name} Sent {{"a": 1}} reported' for name in cases.reported]
    expected += [f'{name} Sent {{"a": 1}} unreported' for name in cases.unreported]
    expect_same("events", server.query(database, EFFECTS).split("|"), expected)


def expect_same(description, found, expected):
    expect(f"missing {description}", sorted(set(expected) - set(found)), [])
    expect(description, sorted(found), sorted(expected))


def main(pillion, language, release, folder):
    cases, service = CASES[language], folder / "service"
    service.mkdir()
    build = ROOT / "tests/tests/subscriptions/build_worker.sh"
    program = ROOT / "tests/workers/sending" / cases.file
    command = run([build, pillion, language, program, service, release], seconds=1200).splitlines()
    tables = run([pillion, "generate", "test-tables"])
    with Server(folder / "server", "") as server:
        server.postgres.query("ALTER ROLE service CREATEDB; ALTER ROLE service SET search_path = public, pg_catalog")
        for is_pooled in [False, True]:
            check(cases, command, release, server, tables, is_pooled)
    print(f"{language}: sends only inside a transaction, directly and through PgBouncer", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(CASES):
        sys.exit(__doc__)
    for name in sys.argv[2:] or CASES:
        for libraries in dict.fromkeys(library.release for library in LIBRARIES if library.language == name):
            with scratch_folder() as scratch:
                main(Path(sys.argv[1]).resolve(), name, libraries, scratch)
