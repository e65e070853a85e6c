"""The servers of the workers' tests, and the stage on which one case runs one library's service. No pillion runs."""

import itertools
import json
import os
import re
import shutil
import signal
import socket
import sys
import threading
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/peers"))
from harness import Failed, Postgres, Program, free_ports, run, tail, wait_for

PASSWORD = "correct-horse"
SERVICES = {
    "python": "service.py",
    "django": "manage.py",
    "node": "service.mjs",
    "go": "service.go",
    "java": "Service.java",
}


@dataclass(frozen=True)
class Library:
    name: str
    language: str
    has_pool: bool  # Whether the worker gets the service's pool, engine or settings, instead of a URL.
    release: str = "libraries"  # The argument of build_worker.sh that installs it.

    @property
    def is_package(self):
        """Whether the worker is a package that uses libraries.sql, and so has no copy of the settings."""
        return self.language in ("python", "django", "node")


LIBRARIES = [
    Library("psycopg", "python", False),
    Library("psycopg-async", "python", False),
    Library("sqlalchemy", "python", True),
    Library("sqlalchemy-psycopg2", "python", True),
    Library("sqlalchemy-async", "python", True),
    Library("sqlalchemy-asyncpg", "python", True),
    Library("django", "django", True),
    Library("pg", "node", False),
    Library("drizzle", "node", True),
    Library("drizzle-1", "node", True, "newest"),
    Library("prisma", "node", True),
    Library("prisma-8", "node", True, "newest"),
    Library("pgx", "go", False),
    Library("pgxpool", "go", True),
    Library("database/sql", "go", True),
    Library("jdbc", "java", False),
    Library("spring", "java", True),
]

TABLES = """
CREATE TABLE outbox (n serial, id uuid, aggregatetype text, aggregateid text, type text, payload jsonb, tracingspancontext text);
CREATE TABLE scheduled_events (LIKE outbox INCLUDING DEFAULTS, deliver_at timestamptz);
CREATE TABLE effects (n serial, name text, transaction bigint DEFAULT txid_current());
CREATE TABLE stored (caller text, due_on date, due_at timestamp, note text, details jsonb);
-- A rollback does not undo a sequence, and every snapshot sees its value.
CREATE SEQUENCE calls;
CREATE SEQUENCE gate;
CREATE FUNCTION wait_at_gate(number int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    WHILE coalesce(pg_sequence_last_value('gate'), 0) < number LOOP PERFORM pg_sleep(0.05); END LOOP;
    RETURN number;
END $$;
"""


def expect(description, found, expected):
    if found != expected:
        raise Failed(f"{description}: expected {expected!r}, found {found!r}")


def literal(text):
    return "'" + text.replace("'", "''") + "'"


def build(pillion, language, release, folder):
    """Returns the command of a language's test service."""
    folder.mkdir()
    tests = ROOT / "tests/tests/subscriptions"
    command = [tests / "build_worker.sh", pillion, language, tests / "services" / SERVICES[language], folder]
    return run([*command, release], seconds=1200).splitlines()


class Server:
    """PostgreSQL behind PgBouncer. Its role `service` is no superuser, and owns each case's database.

    PgBouncer is in transaction mode, except for the role `steady`, which has the same privileges.
    """

    def __init__(self, folder, subscription_sql):
        folder.mkdir()
        self.subscription_sql = subscription_sql
        self.postgres = Postgres(folder, ["fsync=off", "max_connections=300"])
        self.postgres.query("CREATE ROLE tenant; CREATE ROLE service LOGIN IN ROLE tenant")
        self.postgres.query("CREATE ROLE steady LOGIN IN ROLE service")
        (self.pooler_port,) = free_ports(1)
        (folder / "users.txt").write_text('"service" ""\n"steady" ""\n')
        # Round robin over several server connections exposes clients that rely on session state.
        (folder / "pgbouncer.ini").write_text(f"""[databases]
* = host=127.0.0.1 port={self.postgres.port}
[users]
steady = pool_mode=session
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {self.pooler_port}
unix_socket_dir =
auth_type = trust
auth_file = {folder}/users.txt
pool_mode = transaction
server_round_robin = 1
server_idle_timeout = 20
server_login_retry = 1
max_client_conn = 300
ignore_startup_parameters = extra_float_digits
""")
        command = [shutil.which("pgbouncer") or "/usr/sbin/pgbouncer", folder / "pgbouncer.ini"]
        self.pooler = Program("pgbouncer", command, folder / "pgbouncer.log", user=self.postgres.user)
        wait_for("PgBouncer to listen", lambda: self.pooler.check() or "listening on" in self.pooler.log.read_text())

    def create(self, database, is_set_up=True):
        self.postgres.query(f"CREATE DATABASE {database} OWNER service")
        sending = (ROOT / "cdc/src/setup/sending.sql").read_text().replace("{schema}", "public")
        self.query(database, TABLES + sending + (self.subscription_sql if is_set_up else ""))

    def query(self, database, sql, is_pooled=False):
        """Returns the values of all rows, separated by spaces."""
        url = f"postgresql://service@127.0.0.1:{self.port(is_pooled)}/{database}"
        psql = [f"{self.postgres.binaries}/psql", "-XAtq", "-F", " ", "-v", "ON_ERROR_STOP=1", url]
        return " ".join(run(psql, text=sql).split())

    def port(self, is_pooled):
        return self.pooler_port if is_pooled else self.postgres.port

    def crash(self):
        self.postgres.program.process.send_signal(signal.SIGQUIT)
        self.postgres.program.process.wait()
        self.postgres.program.start()
        wait_for("PostgreSQL to recover", self.postgres.answers)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.pooler.kill()
        self.postgres.program.process.send_signal(signal.SIGQUIT)
        self.postgres.stop()


class Address:
    """A port that leads to a server, as a DNS name does. Open connections stay with their server when it changes."""

    def __init__(self, target):
        self.target = target
        self.connection_count = 0
        self._silent_up_to = 0
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets = [self._listener]
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def silence(self):
        """The open connections never respond again, and are never closed."""
        self._silent_up_to = self.connection_count

    def close(self):
        for one in self._sockets:
            with suppress(OSError), one:
                one.shutdown(socket.SHUT_RDWR)

    def _accept(self):
        with suppress(OSError):
            while client := self._listener.accept()[0]:
                self.connection_count += 1
                try:
                    server = socket.create_connection(("127.0.0.1", self.target))
                except OSError:
                    client.close()
                    continue
                self._sockets += [client, server]
                for pair in [(client, server), (server, client)]:
                    threading.Thread(target=self._copy, args=[*pair, self.connection_count], daemon=True).start()

    def _copy(self, source, sink, number):
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(65536)) and number > self._silent_up_to:
                sink.sendall(data)
        if number > self._silent_up_to:
            with suppress(OSError):
                sink.shutdown(socket.SHUT_RDWR)


class Stage(ExitStack):
    """A database of its own, and the means to run one library's service on it."""

    _numbers = itertools.count(1)

    def __init__(self, library, command, is_pooled, server, folder):
        super().__init__()
        self.library, self.command, self.is_pooled, self.server = library, command, is_pooled, server
        self.database = f"case_{next(self._numbers)}"
        self.folder = folder / self.database
        self.folder.mkdir()
        self.address = Address(server.port(is_pooled))
        self.callback(self.address.close)
        self.worker = None

    def move_to_new_server(self):
        """Returns the earlier server. The address leads to the new one only after `follow`."""
        earlier = self.server
        self.server = self.enter_context(Server(self.folder / "server", earlier.subscription_sql))
        self.server.create(self.database)
        return earlier

    def follow(self):
        self.address.target = self.server.port(self.is_pooled)

    def urls(self):
        place = f"127.0.0.1:{self.address.port}/{self.database}"
        jdbc = f"jdbc:postgresql://{place}?user=service&password={PASSWORD}"
        return f"postgresql://service:{PASSWORD}@{place}", jdbc

    def start(self, **variables):
        url, jdbc = self.urls()
        defaults = {"DATABASE_URL": url, "JDBC_DATABASE_URL": jdbc, "EVENTS_SCHEMA": "public"}
        defaults |= {"LIBRARY": self.library.name, "RELEASE_FILE": self.folder / "release"}
        (self.folder / "release").unlink(missing_ok=True)
        environment = {name: str(value) for name, value in (defaults | variables).items()}
        self.worker = Program("the worker", self.command, self.folder / "worker.log", environment)
        self.callback(self.worker.kill)

    def release(self):
        (self.folder / "release").touch()

    def exit_code(self):
        wait_for("the worker to end", lambda: not self.worker.is_alive(), 90)
        return self.worker.process.returncode

    def stop(self):
        self.worker.process.send_signal(signal.SIGTERM)
        # The JVM reports the signal even after its shutdown hooks.
        expect("a clean stop", self.exit_code() in (0, 143), True)

    def log(self):
        return self.worker.log.read_text(errors="replace") if self.worker else ""

    def until_logged(self, pattern):
        wait_for(f"{pattern!r} in the log", lambda: re.search(pattern, self.log()), 60)

    def log_tail(self):
        return tail(self.worker.log, int(os.getenv("LOG_LINES", "12"))) if self.worker else ""

    def sql(self, statements):
        return self.server.query(self.database, statements)

    def until(self, query, expected, seconds=60):
        with suppress(Failed):
            wait_for(expected, lambda: self.sql(query) == expected or not self.worker.is_alive(), seconds, 0.1)
        expect(query, self.sql(query), expected)

    def deliver(self, *events, event_type="Run"):
        """Each event is its key, followed by its steps."""
        self.deliver_payloads(*[(key, {"steps": steps}) for key, *steps in events], event_type=event_type)

    def deliver_payloads(self, *events, event_type):
        """Each event is its key and its payload."""
        rows = (f"({literal(key)}, {literal(json.dumps(payload))})" for key, payload in events)
        self.sql(f"""INSERT INTO received_events (id, type, key, payload, topic, partition, record_offset, lane, record_time)
            SELECT gen_random_uuid(), '{event_type}', key, payload, 'orders', 0, 0, hashtext(key), '2027-03-01 12:00:00.25+00'
            FROM (VALUES {", ".join(rows)}) events (key, payload)""")
