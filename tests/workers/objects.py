"""Runs the cases that only one library has, such as each object through which a handler can reach its connection.

Usage: objects.py PILLION [python|django|node|go|java]

A program in `objects` has a handler for each case, which the event's key selects. Go's and Java's also check their
spans and metrics.
"""

import sys
from pathlib import Path

from cases import NO_RETRIES
from stage import ROOT, SERVICES, Library, Server, Stage, expect, literal

sys.path.insert(0, str(ROOT / "tests/peers"))
from harness import run, scratch_folder

ENDED = "must not commit or roll back"
ELSEWHERE = "need the transaction of its event"
BESIDE = "other statements of the handler ran beside it"
# Each library's language and program.
PROGRAMS = {
    "psycopg": ("python", "handlers.py"),
    "sqlalchemy": ("python", "handlers.py"),
    "django": ("django", "django_handlers.py"),
    "pg": ("node", "handlers.mjs"),
    "drizzle": ("node", "handlers.mjs"),
    "go": ("go", "handlers.go"),
    "java": ("java", "Handlers.java"),
}
# Each handler that commits or discards leaves these effects. All insert `undone` wherever a rollback must follow.
COMMITTING = {
    "psycopg": {
        "tasks inside": "kept",
        "task group": "",
        "copy and template": "a; commit; copied",
        "literal": "a Rollback and retry",
        "own cursor": "",
        "after own cursor": "tenant:",
    },
    "sqlalchemy": {
        "after a cancellation": "kept",
        "copy": "copied",
        "failed flush": "kept next",
        "closed": "kept next",
        "other database": "kept",
        "unused": "",
        "tenant hook": "tenant:blue",
        "before_commit": "announced announced sent sent",
        "context variable": "alice",
        "schema map": "",
        "after schema map": "in:blue",
        "bind": "postgresql",
        "replica": "kept",
        "driver cursor": "",
        "after driver cursor": "tenant:",
    },
    "django": {
        "locking iterator": "after:first first",
        "durable": "kept",
        "driver cursor": "",
        "after driver cursor": "tenant:",
        "setting of on_commit": "",
        "after on_commit": "tenant:",
    },
    "pg": {"callback": "kept", "concurrent statements": "1 2 3", "not awaited": "sent"}
    | {"stream": "tenant:blue", "tagged template": "tenant:green", "postponed timer": "sent"},
    "drizzle": {
        "lazy query": "kept",
        "concurrent commits": "1 2 3",
        "outcome beside a read": "",
        "not awaited": "sent",
    },
    "go": {
        "conn savepoint": "kept",
        "conn kept": "",
        "conn late": "refused refused refused",
        "rollback after commit": "kept",
        "cancelled rollback": "kept",
        "quoted words": "kept",
        "copy and large objects": "copied large",
        "sql rows": "1 2 prepared",
        "sql goroutines": "1 2 3 4",
        "sql options": "kept",
        "gorm": "created nested session",
        "keys": "-7 00000000-0000-0000-0000-000000000007 1.5 2027-02-28T23:00:00Z 8 9 named",
    },
    "java": {
        "statement kept": "",
        "statement late": "refused refused refused refused",
        "rollback after commit": "kept open",
        "prepared savepoint": "kept",
        "quoted words": "kept",
        "copy": "copied",
        "cursor": "1000",
        "transactional": "committed read",
        "thread beside a commit": "after beside",
        "wrapped connection": "false",
        "keys": "00000000-0000-0000-0000-000000000007 100 2027-03-01T00:00:00Z 8",
    },
}
# Each of these fails with such an error, and has no effect, although most ignore the refusal.
FAILING = {
    "psycopg": {"beside": BESIDE, "not awaited": "has not awaited", "thread": "time limit", "exit of a task": "exit"},
    "sqlalchemy": {"cancelled": "TimeoutError", "routed": "afterwards", "driver rollback": ENDED}
    | {"driver commit": ENDED, "ignored flush": "ignored an SQL error", "not awaited": "has not awaited"}
    | {"engine as bind": "must not be given its engine"},
    "django": {"marked": "for a rollback", "overdue": "time limit"},
    "pg": {"beside": BESIDE, "service's pool": ELSEWHERE},
    "drizzle": {"service's pool": ELSEWHERE},
    "go": {
        "conn commit": ENDED,
        "conn rollback": ENDED,
        "conn query": ENDED,
        "conn batch": ENDED,
        "pgconn": ENDED,
        "rows conn": ENDED,
        "batch": ENDED,
        "prepare": ENDED,
        "sql prepare": ENDED,
        "open rows": "Close its rows",
        "open inner": "before an inner transaction had ended",
        "sql beside": "ran beside it",
        "sql isolation": "SET TRANSACTION ISOLATION LEVEL",
        "goexit": "ended its goroutine",
        "payload": "cannot parse the payload",
    },
    "java": {
        "statement connection": ENDED,
        "result connection": ENDED,
        "metadata connection": ENDED,
        "unwrapped": ENDED,
        "batch": ENDED,
        "prepared": ENDED,
        "isolation": "another isolation level",
        "transactional then failure": "afterwards",
        "thread beside a rollback": BESIDE,
        "wrapped pool": "afterwards",
        "requires new": "outside the event's transaction",
        "payload": "cannot parse the payload",
    },
}
NOTE_SENT = """CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN INSERT INTO effects (key, name) VALUES (NEW.aggregateid, 'sent'); RETURN NULL; END $$;
    CREATE TRIGGER note AFTER INSERT ON outbox FOR EACH ROW WHEN (NEW.type = 'Noted') EXECUTE FUNCTION note()"""
REPORT_TELEMETRY = ["go", "java"]
# The service's own settings must not weaken a guard.
URL_PARAMETERS = {"go": ["", "?default_query_exec_mode=exec"], "java": ["", "&autosave=always&cleanupSavepoints=true"]}


def check(stage, parameters):
    name = stage.library.name
    committing, failing = COMMITTING[name], FAILING[name]
    if name == "django" and stage.is_pooled:
        # A hook runs after the commit, so its setting stays with the pooler's session, as in the service's own code.
        committing = {key: effects for key, effects in committing.items() if key != "after on_commit"}
    stage.server.create(stage.database)
    stage.sql(f"{NO_RETRIES}; ALTER TABLE effects ADD key text DEFAULT current_setting('test.key', true)")
    stage.sql(NOTE_SENT)
    stage.server.create(f"{stage.database}_other", is_set_up=False)
    stage.deliver(*[(key,) for key in [*failing, *committing]], event_type="Case")
    if name in REPORT_TELEMETRY:
        stage.deliver(("a",), ("b",), event_type="Batch")
        stage.sql(
            f"UPDATE received_events SET tracingspancontext = 'traceparent=00-{'1' * 32}-{'2' * 16}-01' WHERE type = 'Batch'"
        )
    url, jdbc = stage.urls()
    stage.start(DATABASE_URL=url + parameters, JDBC_DATABASE_URL=jdbc + parameters)
    stage.until("SELECT count(*), count(error) FROM received_events", f"{len(failing)} {len(failing)}")

    for key, effects in committing.items():
        found = stage.sql(f"""SELECT error FROM received_events WHERE key = {literal(key)};
            SELECT name FROM effects WHERE key = {literal(key)} ORDER BY name COLLATE "C" """)
        expect(key, found, effects)
    for key, error in failing.items():
        found = stage.sql(f"SELECT error FROM received_events WHERE key = {literal(key)}")
        expect(f"{key} fails with {found!r}, which has {error!r}", error in found, True)
    if name == "sqlalchemy":
        expect("the other database", stage.server.query(f"{stage.database}_other", "SELECT name FROM effects"), "kept")
    expect("effects of failures", stage.sql("SELECT count(*) FROM effects WHERE name = 'undone'"), "0")

    if name in REPORT_TELEMETRY:
        check_telemetry(stage, committing, failing)
    else:
        stage.stop()


def check_telemetry(stage, committing, failing):
    stage.release()
    expect("the exit code", stage.exit_code(), 0)
    lines = [line for line in stage.log().splitlines() if line.startswith("telemetry: ")]
    totals = {"Batch handled": (1, 2), "Case failed": (len(failing),) * 2, "Case handled": (len(committing),) * 2}
    expected = [f"messaging.process.duration {name} {attempts}" for name, (attempts, _) in totals.items()]
    expected += [f"messaging.client.consumed.messages {name} {events}" for name, (_, events) in totals.items()]
    expected += [f"spans with error.type {len(failing)}", "links of process Batch 2"]
    expect("the telemetry", sorted(line.removeprefix("telemetry: ") for line in lines), sorted(expected))


def main(pillion, languages, folder):
    build = ROOT / "tests/tests/subscriptions/build_worker.sh"
    with Server(folder / "server", run([pillion, "subscription", "init", "billing"])) as server:
        for name, (language, file) in PROGRAMS.items():
            if language not in languages:
                continue
            (folder / name).mkdir()
            program = ROOT / "tests/workers/objects" / file
            command = run([build, pillion, language, program, folder / name, "libraries"], seconds=1200).splitlines()
            for is_pooled in [False, True]:
                for parameters in URL_PARAMETERS.get(name, [""]):
                    with Stage(Library(name, language, True), command, is_pooled, server, folder) as stage:
                        check(stage, parameters)
            print(f"{name}: no object breaks a handler's transaction, directly or through PgBouncer", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(SERVICES):
        sys.exit(__doc__)
    with scratch_folder() as scratch:
        main(Path(sys.argv[1]).resolve(), sys.argv[2:] or SERVICES, scratch)
