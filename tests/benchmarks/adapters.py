"""Benchmarks each driver and ORM of the workers for Python and Node.js. `make bench-adapters` runs it.

One handler drains a backlog, and inserts one row for each event. Each release has its own database, with its own SQL.
"""

import argparse
import os
import socket
import statistics
import sys
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

from delivery import Program, connect, run, scratch_folder, wait_for
from measuring import number

from workers import EVENTS, TESTS, Contender, database_with_tables, drain

# Each library's language, and the argument of build_worker.sh that installs it.
LIBRARIES = {
    **dict.fromkeys(["psycopg", "psycopg-async"], ("python", "libraries")),
    **dict.fromkeys(
        ["sqlalchemy", "sqlalchemy-psycopg2", "sqlalchemy-async", "sqlalchemy-asyncpg"], ("python", "libraries")
    ),
    "django": ("django", "libraries"),
    **dict.fromkeys(["pg", "drizzle", "prisma"], ("node", "libraries")),
    **dict.fromkeys(["drizzle-1", "prisma-8"], ("node", "newest")),
}
PROGRAMS = {"python": "insert.py", "django": "insert.py", "node": "insert.mjs"}
LOAD = (1, 250, 20_000)
COUNTED_EVENTS = 200


def relay(listener, port, counts):
    """Counts a round trip whenever the client sends again after a response."""

    def copy(source, sink, state, is_client):
        with suppress(OSError), source:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                counts[0] += is_client and state["has_responded"]
                state["has_responded"] = not is_client
                sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)

    with suppress(OSError):
        while client := listener.accept()[0]:
            server, state = socket.create_connection(("127.0.0.1", port)), {"has_responded": True}
            for arguments in [(client, server, state, True), (server, client, state, False)]:
                threading.Thread(target=copy, args=arguments, daemon=True).start()


def round_trips(postgres, folder, contender):
    """Returns their number for each event. The start's own are too few to change the rounded result."""
    counts = [0]
    with socket.create_server(("127.0.0.1", 0)) as listener, connect(postgres.url) as database:
        threading.Thread(target=relay, args=[listener, postgres.port, counts], daemon=True).start()
        database.execute(f"TRUNCATE effects, {contender.table} RESTART IDENTITY")
        database.execute(EVENTS.format(type="Run", size=250, count=COUNTED_EVENTS))
        url = postgres.url.replace(f":{postgres.port}/", f":{listener.getsockname()[1]}/")
        with Program(
            "the worker", contender.command, folder / "worker.log", {"DATABASE_URL": url} | contender.variables
        ) as worker:
            wait_for(
                "the backlog's end",
                lambda: worker.check() or not database.execute(f"TABLE {contender.table} LIMIT 1").fetchone(),
            )
            return round(counts[0] / COUNTED_EVENTS)


def contender(pillion, name, folder):
    language, release = LIBRARIES[name]
    folder.mkdir()
    program = Path(__file__).with_name("inserting") / PROGRAMS[language]
    build = [TESTS / "tests/subscriptions/build_worker.sh", pillion, language, program, folder, release]
    return Contender(run(build, seconds=1200).splitlines(), "pillion.received_events", EVENTS, "Run", {"LIBRARY": name})


def main(programs, names, rounds):
    with scratch_folder() as folder, ExitStack() as stack:
        servers = []
        for index, pillion in enumerate(programs):
            (folder / str(index)).mkdir()
            servers.append(stack.enter_context(database_with_tables(pillion, folder / str(index))))

        print("| Library | Round trips | Events per second | Before: round trips | Ratio to before |\n|-|-|-|-|-|")
        for name in names:
            sides = [
                (postgres, folder, contender(pillion, name, folder / f"{name}-{index}"))
                for index, (pillion, postgres) in enumerate(zip(programs, servers, strict=True))
            ]
            trips = [round_trips(*side) for side in sides]
            rates = [[drain(*side, LOAD) for side in sides] for _ in range(rounds)]
            print(f"{name}: {rates}", file=sys.stderr)
            cells = [name, trips[0], number(statistics.median(rate[0] for rate in rates))]
            if len(sides) > 1:
                cells += [trips[1], f"{statistics.median(now / before for now, before in rates):.2f}"]
            print(f"| {' | '.join(map(str, cells))} |", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument("--before", type=os.path.abspath, help="an earlier release's program")
    parser.add_argument("--libraries", nargs="*", choices=LIBRARIES, default=list(LIBRARIES))
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    main([arguments.pillion, *filter(None, [arguments.before])], arguments.libraries, arguments.rounds)
