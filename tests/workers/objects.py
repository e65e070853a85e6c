"""Runs the cases that only Go and Java have: each object through which a handler can reach its connection.

Usage: objects.py PILLION [go|java]

A program in `objects` has a handler for each case, which the event's key selects. It also checks its spans and metrics.
"""

import sys
from pathlib import Path

from cases import NO_RETRIES
from stage import ROOT, Library, Server, Stage, expect, literal

sys.path.insert(0, str(ROOT / "tests/peers"))
from harness import run, scratch_folder

ENDED = "must not commit or roll back"
PROGRAMS = {"go": "handlers.go", "java": "Handlers.java"}
# Each handler that commits leaves these effects. All insert `undone` wherever a rollback must follow.
COMMITTING = {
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
        "keys": "00000000-0000-0000-0000-000000000007 100 2027-03-01T00:00:00Z 8",
    },
}
# Each of these fails with such an error, and has no effect, although most ignore the refusal.
FAILING = {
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
        "payload": "cannot parse the payload",
    },
}
# The service's own settings must not weaken a guard.
URL_PARAMETERS = {"go": ["", "?default_query_exec_mode=exec"], "java": ["", "&autosave=always&cleanupSavepoints=true"]}


def check(stage, parameters):
    language = stage.library.language
    committing, failing = COMMITTING[language], FAILING[language]
    stage.server.create(stage.database)
    stage.sql(f"{NO_RETRIES}; ALTER TABLE effects ADD key text DEFAULT current_setting('test.key', true)")
    stage.deliver(*[(key,) for key in [*committing, *failing]], event_type="Case")
    stage.deliver(("a",), ("b",), event_type="Batch")
    stage.sql(f"UPDATE received_events SET tracingspancontext = 'traceparent=00-{'1' * 32}-{'2' * 16}-01' WHERE type = 'Batch'")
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
    expect("effects of failures", stage.sql("SELECT count(*) FROM effects WHERE name = 'undone'"), "0")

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
        for language in languages:
            (folder / language).mkdir()
            program = ROOT / "tests/workers/objects" / PROGRAMS[language]
            command = run([build, pillion, language, program, folder / language, "libraries"], seconds=1200).splitlines()
            for is_pooled in [False, True]:
                for parameters in URL_PARAMETERS[language]:
                    with Stage(Library(language, language, True), command, is_pooled, server, folder) as stage:
                        check(stage, parameters)
            print(f"{language}: no object breaks a handler's transaction, directly or through PgBouncer", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(PROGRAMS):
        sys.exit(__doc__)
    with scratch_folder() as scratch:
        main(Path(sys.argv[1]).resolve(), sys.argv[2:] or PROGRAMS, scratch)
