"""Writes what a single node and its database store to an archive for nodes.rs: write_node.py PROGRAM ARCHIVE."""

import json
import os
import shutil
import sys
import tarfile
import urllib.request
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "peers"))

from harness import Broker, Failed, Postgres, Program, free_ports, run, scratch_folder, wait_for

SETTINGS = r"""
ui.stuck.time.ms = 1000
transaction.visibility = "committed"
log.dirs = "data"
backup.url = "backups"
offsets.topic.num.partitions = 1
transaction.state.log.num.partitions = 1
num.partitions = 1
# Nothing expires, however old the archive is.
offsets.retention.minutes = 100000000
transactional.id.expiration.ms = 2147483647
log.retention.ms = -1
log.min.free.bytes = 0
ui.listen = "none"

[connector.outbox]
postgres.url = "{url}"
slot.name = "outbox"
publication.name = "outbox"
schedule.table = "scheduled_events"
outbox.retention.ms = 3000000000000

[connector.polled]
postgres.url = "{url}"
slot.name = "polled"
message.prefix = "none"
table.include.list = "public.polled"
source.mode = "polling"
snapshot = "initial"
poll.interval.ms = 50

[connector.tables]
postgres.url = "{url}"
slot.name = "tables"
publication.name = "tables"
capture = "tables"
preset = "readable"
snapshot.mode = "no_data"
resync.mode = "always"
table.include.list = 'public\.t\d+'

[subscription.billing]
postgres.url = "{url}"
topics = "outbox.event.order"
deduplicate.retention.ms = 3000000000000

[subscription.oversized]
postgres.url = "{url}"
topics = "large"
table = "oversized"
max.record.bytes = 1024

[subscription.typed]
postgres.url = "{url}"
topics = "typed"
table = "typed"
deduplicate.retention.ms = 3000000000000

[subscription.delayed]
postgres.url = "{url}"
topics = "delayed"
table = "delayed"
deduplicate.retention.ms = 3000000000000

[recurring.new_year]
cron = "0 0 1 1 *"
aggregate = "calendar"
type = "YearBegan"
"""
# The state of this many tables exceeds 16 KiB, from which a progress record has version 3.
TABLES = """
DO $$ BEGIN FOR n IN 0..279 LOOP
    WHILE lo_create(0) < 18000 + 10 * n LOOP END LOOP;
    EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY, body int)', n);
END LOOP; END $$;
"""
POLLED = """
CREATE TABLE polled (id serial PRIMARY KEY, aggregatetype text DEFAULT 'poll', aggregateid text DEFAULT '1',
    type text DEFAULT 'Polled', payload jsonb);
INSERT INTO polled (payload) VALUES ('1'), ('2');
"""
EVENTS = """
INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES
    ('00000000-0000-0000-0000-000000000001', 'order', 'a', 'Handled', '1'),
    (gen_random_uuid(), 'order', 'b', 'Failing', '2'),
    (gen_random_uuid(), 'order', 'c', 'Pending', '3');
INSERT INTO scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at) VALUES
    (gen_random_uuid(), 'order', 'd', 'Released', '4', now()),
    (gen_random_uuid(), 'order', 'e', 'Waiting', '5', '2999-01-01');
"""
# The commands whose output must stay the same.
READS = [
    "consume outbox.event.order --exit-at-end --read-committed --json",
    "consume outbox.event.poll --exit-at-end --read-committed --json",
    "consume pillion.public.t0 --exit-at-end --read-committed --json",
    "group describe readers --json",
]


@dataclass
class Node:
    """The program with its broker's port and its database. It runs in the folder of the files that are kept."""

    program: str
    port: int
    console_port: int
    postgres: Postgres
    processes: ExitStack

    def start(self, *flags: str) -> Program:
        command = [self.program, "run", "--config=node.toml", f"--listen=PLAINTEXT://127.0.0.1:{self.port}", *flags]
        command += [f"--set=ui.listen=127.0.0.1:{self.console_port}", "--set=log.retention.check.interval.ms=200"]
        process = Broker("pillion", command, Path.cwd().parent, "127.0.0.1", self.port)
        self.processes.callback(process.kill)
        return process

    def losses(self) -> list[dict[str, str]]:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.console_port}/api/overview", timeout=30) as response:
            problems = json.load(response)["problems"]
        return [{"code": one["code"], "lossId": one["lossId"]} for one in problems if one["lossId"]]

    def client(self, line: str, text: str = "") -> str:
        return run([self.program, *line.split(), f"--bootstrap=127.0.0.1:{self.port}"], text=text)

    def configured(self, line: str) -> str:
        variables = {"PILLION_BOOTSTRAP": f"127.0.0.1:{self.port}"}
        return run([self.program, *line.split(), "--config=node.toml"], variables)

    def until(self, condition: str) -> None:
        wait_for(condition, lambda: self.postgres.query(f"SELECT 1 WHERE {condition}"))


def create_schema(node: Node) -> None:
    """Connectors store OIDs and transaction ids, so each step skips to the same ones on any version of PostgreSQL."""
    steps = [
        lambda: TABLES,
        lambda: POLLED,
        lambda: node.configured("outbox init --connector outbox --scheduled --only migration"),
        lambda: node.configured("outbox init --connector outbox --trace-context"),
        lambda: node.configured("cdc init --connector tables --only migration"),
        lambda: node.configured("subscription init billing") + node.configured("subscription init oversized"),
        lambda: node.configured("subscription init typed"),
        lambda: node.configured("subscription init delayed"),
        # This adds the table of notes.
        lambda: node.configured("setup outbox --only migration"),
    ]
    schema = ""
    for number, step in enumerate(steps):
        skip = f"""
DO $$ BEGIN
    WHILE lo_create(0) < {21000 + 200 * number if number else 0} LOOP END LOOP;
    WHILE txid_current() < {1000 + 100 * number} LOOP COMMIT; END LOOP;
END $$;
"""
        statements = skip + step()
        node.postgres.query(statements)
        schema += statements
    Path("schema.sql").write_text(schema)
    # The test creates its slots on a new server, and can only move them forward to these ones' positions.
    node.postgres.query("SELECT pg_logical_emit_message(false, 'skip', ''), pg_switch_wal();" * 8)
    for command in ("outbox init --connector outbox", "cdc init --connector tables"):
        node.postgres.query(node.configured(f"{command} --only slot"))


def survive_accidents(node: Node) -> Program:
    """Leaves a restored history, a claim to the outbox, an accepted gap and a loss. Returns the running node."""

    def insert(kind: str) -> None:
        node.postgres.query(f"INSERT INTO outbox VALUES (gen_random_uuid(), '{kind}', 'a', 'Early', '0')")

    def publish(kind: str) -> None:
        insert(kind)
        node.client(f"consume outbox.event.{kind} --read-committed --wait --count 1")

    process = node.start()
    publish("first")
    node.client("consume outbox.event.poll --read-committed --wait --count 2")
    node.configured("backup now")
    # Only a restore that moves the slot back stores a claim.
    publish("lost")
    [[written]] = node.postgres.query("SELECT pg_current_wal_lsn()")
    node.until(f"(SELECT confirmed_flush_lsn >= '{written}' FROM pg_replication_slots WHERE slot_name = 'outbox')")
    process.kill()
    shutil.rmtree("data")
    node.configured("restore")
    with node.start("--resume-after-restore", "--set=connector.outbox.on.gap=recover"):
        publish("resumed")
        node.configured("backup now")
    insert("skipped")
    node.postgres.query("SELECT pg_replication_slot_advance('outbox', pg_current_wal_lsn())")
    process = node.start("--set=connector.outbox.adopt.slot=true")
    publish("adopted")
    progress = next(name for name in node.client("topic list --internal").split() if name.endswith("-outbox"))
    headers = f"consume {progress} --exit-at-end --read-committed --json"
    wait_for("pruning to count the rows before the gap", lambda: "until_ms" in node.client(headers), 30, pause=1)
    node.client("topic create expiring")
    node.client("produce expiring", "1\n2\n")
    node.client("consume expiring --group late --count 1")
    node.client("topic alter expiring --set retention.ms=1")
    wait_for("the gap and the loss", lambda: len(node.losses()) == 2)
    return process


def is_stored(folder: str, text: bytes) -> bool:
    return any(text in path.read_bytes() for path in Path("data").glob(f"{folder}/*.log"))


def leave_a_stopped_service(node: Node) -> None:
    """The catalogue remembers that this group belongs to a service, so a record that waits for it is a problem."""
    node.client("topic create watched")
    node.client("produce watched", "1\n")
    consume = [node.program, "consume", "watched", "--group=stopped-service", f"--bootstrap=127.0.0.1:{node.port}"]
    with Program("the consumer", consume, Path.cwd().parent / "consumer.log"):
        wait_for("the service's group", lambda: is_stored("__pillion_catalogue-0", b"service-group/stopped-service"))
    node.client("produce watched", "2\n")


def leave_unhandled_events(node: Node) -> None:
    """Leaves an event that is set aside, and the fingerprint of a discarded one."""
    node.client("topic create typed")
    node.postgres.query("SELECT typed_heartbeat('{Known}')")
    for key, kind in (("discarded", "Known"), ("aside", "Unknown")):
        node.client(f"produce typed -k {key} -H id={key} -H type={kind}", "1\n")
    node.until("EXISTS (TABLE typed) AND EXISTS (TABLE typed_skipped)")
    [[number]] = node.postgres.query("SELECT seq FROM typed")
    node.configured(f"subscription discard typed --seq {number}")


def leave_outcomes(node: Node) -> None:
    """Leaves a postponed event, a paused type, and an event that was discarded after a failure."""
    node.client("topic create delayed")
    for outcome in ("postponed", "paused", "discarded"):
        node.client(f"produce delayed -k {outcome} -H id={outcome} -H type={outcome}", "1\n")
    node.until("(SELECT count(*) FROM delayed) = 3")
    node.postgres.query("SELECT delayed_fail(seq, 'no stock') FROM delayed WHERE key = 'discarded'")
    node.postgres.query("SELECT delayed_report(ARRAY[seq], NULL, key, 'withdrawn', 3600) FROM delayed")
    # A handler can delay an event for only a year, and the archive is kept for longer.
    node.postgres.query("""
        UPDATE delayed SET retry_at = '2999-01-01' WHERE key = 'postponed';
        UPDATE delayed_types SET paused_until = '2999-01-01' WHERE name = 'paused'""")


def miss_a_recurring_event(node: Node) -> None:
    """Moves the stored time of the last run back, so that the next start sends the event."""
    if not node.postgres.query("UPDATE pillion.notes SET time_ms = 1 WHERE name LIKE '%recurring%' RETURNING 1"):
        raise Failed("the recurring event has no note")


def fill(node: Node) -> None:
    node.postgres.query("INSERT INTO t0 VALUES (1, 1); INSERT INTO t279 VALUES (1, 1)")
    for topic in ("outbox.event.poll --count 2", "pillion.public.t0 --count 1", "pillion.public.t279 --count 1"):
        node.client(f"consume {topic} --read-committed --wait")
    node.postgres.query(EVENTS)
    node.until("(SELECT count(*) FROM received_events) = 4")
    node.postgres.query("SELECT received_events_take_types('{Handled}')")
    node.postgres.query("SELECT received_events_fail(2, 'no such customer')")
    node.client("consume outbox.event.order --read-committed --group readers --group-protocol consumer --count 3")
    node.client("topic create large")
    node.client("produce large", "x" * 2000)
    wait_for("the subscription to fail", Path("data/failures.json").exists)
    node.configured("backup now")
    node.configured("restore --data-dir restored")

    # A table's first row changes the state. Near the state's end, the change is small enough to be written alone.
    [[streamed]] = node.postgres.query("INSERT INTO t278 VALUES (1, 1) RETURNING pg_current_wal_insert_lsn()")[:1]
    node.client("consume pillion.public.t278 --read-committed --wait --count 1")
    node.until(f"(SELECT confirmed_flush_lsn > '{streamed}' FROM pg_replication_slots WHERE slot_name = 'tables')")
    Path("expected.json").write_text(json.dumps({line: node.client(line) for line in READS}, indent=1))
    Path("losses.json").write_text(json.dumps(node.losses()))
    [progress] = [name for name in node.client("topic list --internal").split() if name.endswith("-tables")]
    keys = node.client(rf"consume {progress} --exit-at-end --read-committed --format %k\n").split()
    if keys[-1] != "tables/delta":
        raise Failed(f"the last progress record does not have version 3: {keys[-3:]}")


def dump(postgres: Postgres) -> None:
    """Writes the rows that the schema lacks, and what identifies the server."""
    tables = ["t0", "t278", "t279", "outbox", "scheduled_events", "received_events*", "oversized*", "typed*"]
    tables += ["delayed*", "pillion.notes"]
    rows = run([f"{postgres.binaries}/pg_dump", "--data-only", *(f"--table={name}" for name in tables), postgres.url])
    # Only recent versions of psql know \restrict.
    lines = [line for line in rows.splitlines(True) if not line.startswith(("\\restrict", "\\unrestrict"))]
    if not postgres.query("SELECT 1 FROM pillion.notes WHERE name LIKE '%claim%'"):
        raise Failed("the restore has stored no claim")
    Path("rows.sql").write_text("".join(lines))
    [[database]] = postgres.query("""
        SELECT json_build_object('system', system_identifier, 'transaction', txid_current(),
            'databaseOid', (SELECT oid::int8 FROM pg_database WHERE datname = 'shop'),
            'slots', (SELECT json_object_agg(slot_name, confirmed_flush_lsn) FROM pg_replication_slots))
        FROM pg_control_system()""")
    Path("database.json").write_text(json.dumps(json.loads(database) | {"port": postgres.port}))


def write(program: str, folder: Path, processes: ExitStack) -> None:
    # Autovacuum would take transaction ids.
    postgres = Postgres(folder, ["autovacuum=off"])
    processes.callback(postgres.stop)
    postgres.query("CREATE DATABASE shop")
    postgres.url = postgres.url.removesuffix("postgres") + "shop"
    Path("node.toml").write_text(SETTINGS.lstrip().format(url=postgres.url))
    node = Node(program, *free_ports(2), postgres, processes)
    create_schema(node)
    process = survive_accidents(node)
    leave_a_stopped_service(node)
    leave_unhandled_events(node)
    leave_outcomes(node)
    fill(node)
    process.kill()
    miss_a_recurring_event(node)
    if "pillion.format=4" not in Path("data/meta.properties").read_text():
        raise Failed("the node has made no conditional commit")
    dump(postgres)


def main() -> None:
    program, archive = (Path(argument).resolve() for argument in sys.argv[1:])
    if archive.exists():
        sys.exit(f"{archive} exists. A release's data is written once.")
    with scratch_folder() as folder, ExitStack() as processes:
        (folder / "kept").mkdir()
        os.chdir(folder / "kept")
        write(str(program), folder, processes)
        with tarfile.open(archive, "w:gz") as tar:
            for path in sorted(Path().iterdir()):
                tar.add(path)
    print(f"{archive}: {archive.stat().st_size} bytes")


if __name__ == "__main__":
    main()
