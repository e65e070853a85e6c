"""Sends events with each worker inside the transactions of its language's usual pools and ORMs. No pillion runs.

Usage: sending.py PILLION [python|django|node|go|java]

For each library, a program in `sending` commits one event and one scheduled event, with the library's name as their
key. It also cancels a scheduled event, and rolls back a second transaction. Django's own tests make its assertions.
"""

import signal
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.path.insert(0, str(ROOT / "tests/peers"))
from harness import Failed, Postgres, run, scratch_folder

PROGRAMS = {
    "python": (
        "send.py",
        ["asyncpg", "psycopg async", "psycopg pool", "psycopg2"]
        + ["sqlalchemy async", "sqlalchemy connection", "sqlalchemy run_sync", "sqlalchemy session"],
    ),
    "django": ("django_tests.py", []),
    "node": ("send.mjs", ["drizzle", "pg pool", "prisma", "typeorm"]),
    "go": ("send.go", ["database/sql", "gorm", "pgxpool"]),
    "java": ("Send.java", ["jdbc", "spring"]),
}
EFFECTS = """SELECT concat_ws(' ', aggregateid, type, payload) FROM (
    SELECT aggregateid, type, payload FROM pillion.outbox UNION ALL
    SELECT aggregateid, type, payload FROM pillion.scheduled_events WHERE deliver_at > now() + interval '50 minutes') e
    ORDER BY aggregateid, type"""


def check(pillion, language, folder):
    file, libraries = PROGRAMS[language]
    service = folder / "service"
    service.mkdir()
    build = ROOT / "tests/tests/subscriptions/build_worker.sh"
    command = run([build, pillion, language, HERE / "sending" / file, service, "libraries"], seconds=1200).splitlines()

    postgres = Postgres(folder)
    try:
        postgres.query(run([pillion, "generate", "test-tables"]))
        jdbc = f"jdbc:postgresql://127.0.0.1:{postgres.port}/postgres?user=postgres"
        run(command, {"DATABASE_URL": postgres.url, "JDBC_DATABASE_URL": jdbc})
        found = [effect for (effect,) in postgres.query(EFFECTS)]
    finally:
        postgres.program.process.send_signal(signal.SIGINT)
        postgres.stop()
    expected = [f'{name} {event_type} {{"a": 1}}' for name in libraries for event_type in ("Kept", "Sent")]
    if found != expected:
        raise Failed(f"{language}: expected {expected}, found {found}")
    print(f"{language}: sends inside the transactions of {', '.join(libraries) or 'its tests'}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(PROGRAMS):
        sys.exit(__doc__)
    for name in sys.argv[2:] or PROGRAMS:
        with scratch_folder() as scratch:
            check(Path(sys.argv[1]).resolve(), name, scratch)
