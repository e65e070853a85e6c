"""Writes what a replica set stores to an archive for replica_sets.rs: write_replica_set.py PROGRAM ARCHIVE."""

import json
import sys
import tarfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "peers"))

from harness import Failed, Postgres, Program, free_ports, pillion_broker, run, scratch_folder, wait_for

MEMBER = """\
capture = "tables"
table.include.list = "public.customers"
"column.mask.with.3.chars" = "public.customers.card"
authorizer.class.name = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
super.users = "User:admin"
sasl.enabled.mechanisms = "SCRAM-SHA-512"
sasl.scram.users = "admin=admin-password"
offsets.topic.num.partitions = 1
transaction.state.log.num.partitions = 1
share.coordinator.state.topic.num.partitions = 1
# Nothing expires, however old the archive is.
offsets.retention.minutes = 100000000
transactional.id.expiration.ms = 2147483647
log.retention.ms = -1
# A busy machine must not cause elections.
cluster.session.timeout.ms = 6000
replica.lag.time.max.ms = 6000
log.min.free.bytes = 0
ui.listen = "none"
"""
# The test repeats these statements and `cdc init`, so that the database and its objects get the same OIDs.
SCHEMA = """\
CREATE TABLE customers (id int PRIMARY KEY, card text);
INSERT INTO customers VALUES (1, 'in the snapshot');
"""
# The commands whose output must stay the same.
READS = [
    "consume orders --exit-at-end --json",
    "consume pillion.public.customers --exit-at-end --read-committed --json",
    "user list --json",
    "acl list --json",
    "quota list --json",
    "group describe readers --json",
    "group describe workers --json",
    "dead-letter list --topic dlq.jobs --json",
]


def write_dead_letters(pillion: Callable[..., str]) -> None:
    """Leaves one dismissed and one open dead letter."""
    pillion("topic create jobs --partitions 1")
    pillion("topic create dlq.jobs --partitions 1 --config errors.deadletterqueue.group.enable=true")
    pillion("produce jobs", "1\n2\n")
    settings = "--set share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.jobs"
    pillion(f"group config rejecters {settings}")
    pillion("consume jobs --share-group rejecters --count 2 --ack reject")
    pillion("consume dlq.jobs --count 2")
    pillion("dead-letter dismiss 0:0 --topic dlq.jobs")


def strand_a_node(program: str, folder: Path, postgres: Postgres) -> None:
    """Starts a node that has another cluster's data. The set refuses it, and its leader stores a loss."""
    with pillion_broker(program, folder, {"node.id": 3, "ui.listen": "none"}) as broker:
        run([program, "produce", "stranded", f"--bootstrap={broker.address}"], text="1\n")
    command = [*broker.command, f"--cluster={postgres.url}", "--set=cluster.listener=127.0.0.1:0"]
    with Program("the stranded node", command, folder / "stranded.log"):
        [file] = wait_for("the loss", lambda: list(folder.glob("kept/node*/pillion-loss-????????")))
    loss = {"lossId": file.name.removeprefix("pillion-loss-"), "directory": file.parent.name}
    (folder / "kept/loss.json").write_text(json.dumps(loss))


def write(program: str, folder: Path, processes: ExitStack) -> Path:
    kept = folder / "kept"
    kept.mkdir()
    (kept / "member.toml").write_text(MEMBER)
    (kept / "schema.sql").write_text(SCHEMA)
    for user in ("admin", "alice"):
        login = f"sasl.mechanism=SCRAM-SHA-512\nsasl.username={user}\nsasl.password={user}-password\n"
        (kept / f"{user}.properties").write_text(f"security.protocol=SASL_PLAINTEXT\n{login}")
    postgres = Postgres(folder)
    processes.callback(postgres.stop)
    postgres.query("CREATE DATABASE shop")
    postgres.url = postgres.url.removesuffix("postgres") + "shop"
    # The test creates its slot on a new server, and can only move it forward to this one's position.
    postgres.query(SCHEMA + "SELECT pg_logical_emit_message(false, 'skip', ''), pg_switch_wal();" * 8)
    # The connector stores the id of the transaction that creates the publication, so the test skips to the same one.
    postgres.query("DO $$ BEGIN WHILE txid_current() < 2000 LOOP COMMIT; END LOOP; END $$")
    run([program, "cdc", "init", "--apply", f"--config={kept}/member.toml", f"--postgres={postgres.url}"])

    ports, members = free_ports(6), []
    for node in range(3):
        command = [program, "run", f"--config={kept}/member.toml", f"--data-dir={kept}/node{node}"]
        command += [f"--cluster={postgres.url}", f"--postgres={postgres.url}", f"--set=node.id={node}"]
        command += [f"--listener=SASL_PLAINTEXT://127.0.0.1:{ports[node]}"]
        command += [f"--set=cluster.listener=127.0.0.1:{ports[node + 3]}"]
        members.append(Program(f"node{node}", command, folder / f"node{node}.log"))
        processes.callback(members[-1].kill)

    def pillion(line: str, text: str = "") -> str:
        client = [f"--bootstrap=127.0.0.1:{ports[0]}", f"--command-config={kept}/admin.properties"]
        return run(
            [program, *line.split(), *([f"--cluster={postgres.url}"] if "cluster" in line else client)], text=text
        )

    def is_formed() -> bool:
        for member in members:
            member.check()
        try:
            return pillion("cluster status").count("in sync") == 3
        except Failed:
            return False

    wait_for("three members", is_formed)
    pillion("consume pillion.public.customers --read-committed --wait --count 1")
    pillion("user create alice --password-stdin", "alice-password\n")
    pillion("acl grant alice --consume orders --group readers")
    pillion("quota set --user alice --fetch-rate 5MiB")
    pillion("topic create orders --partitions 1")
    pillion("produce orders", "1\n2\n3\n")
    # The logs then have more than one epoch.
    pillion("cluster switchover")
    wait_for("three members", is_formed)
    pillion("produce orders", "4\n5\n6\n")
    pillion("consume orders --group readers --count 4")
    pillion("group config workers --set share.auto.offset.reset=earliest")
    pillion("consume orders --share-group workers --count 2")
    write_dead_letters(pillion)
    strand_a_node(program, folder, postgres)
    streamed = postgres.query("INSERT INTO customers VALUES (2, 'streamed') RETURNING pg_current_wal_insert_lsn()")
    pillion("consume pillion.public.customers --read-committed --count 2")
    confirmed = f"SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn > '{streamed[0][0]}'"
    wait_for("the connector to confirm its progress", lambda: postgres.query(confirmed))
    (kept / "expected.json").write_text(json.dumps({line: pillion(line) for line in READS}, indent=1))
    for member in members:
        member.kill()
    [[database]] = postgres.query("""
        SELECT json_build_object('system', system_identifier, 'row', (SELECT to_json(r) FROM pillion_replica_sets r),
            'databaseOid', (SELECT oid::int8 FROM pg_database WHERE datname = 'shop'),
            'tableOid', 'customers'::regclass::oid::int8, 'slotLsn', (SELECT confirmed_flush_lsn FROM pg_replication_slots))
        FROM pg_control_system()""")
    (kept / "database.json").write_text(database)
    return kept


def main() -> None:
    program, archive = map(Path, sys.argv[1:])
    if archive.exists():
        sys.exit(f"{archive} exists. A release's data is written once.")
    with scratch_folder() as folder, ExitStack() as processes:
        kept = write(str(program.resolve()), folder, processes)
        with tarfile.open(archive, "w:gz") as tar:
            for path in sorted(kept.iterdir()):
                tar.add(path, path.name)
    print(f"{archive}: {archive.stat().st_size} bytes")


if __name__ == "__main__":
    main()
