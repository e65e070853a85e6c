"""The database that holds the outbox and the arbiter's row: a PostgreSQL 18 primary, and an asynchronous standby with a
synchronized copy of the connector's slot. A failover can lose commits, but none that the connector has published."""

import shutil
import signal
import subprocess
from functools import cache
from pathlib import Path

from harness import OUTBOX_TABLE, Program, is_user, postgres_binaries, run, wait_for
from network import Host, Network
from postgres import Writer

# No fault drops the page cache, so syncs would only cost time.
SETTINGS = (
    "listen_addresses=* unix_socket_directories= wal_level=logical track_commit_timestamp=on fsync=off "
    "shared_buffers=16MB autovacuum=off"
)
SETTINGS += " dynamic_shared_memory_type=mmap wal_keep_size=64MB wal_retrieve_retry_interval=200ms io_method=sync"
SETTINGS += " synchronized_standby_slots=standby primary_slot_name=standby hot_standby_feedback=on"
SETTINGS += " sync_replication_slots=on wal_receiver_status_interval=1"


@cache
def server_binaries() -> str:
    """The first call on a machine fetches them. They include no client programs."""
    return run([Path(__file__).resolve().parent.parent / "postgres/versions/fetch.sh", "18"], seconds=900).strip()


class Server:
    def __init__(self, host: Host, folder: Path) -> None:
        self.host, self.binaries = host, postgres_binaries()
        self.url = f"postgresql://postgres@{host.address}/postgres"
        self._data, self._log = folder / host.name, folder / f"{host.name}.log"
        self._user = "postgres" if is_user("postgres") else "nobody"

    def create(self) -> None:
        self._empty()
        options = ["--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C", "--wal-segsize=1"]
        run([f"{server_binaries()}/initdb", "--no-sync", "--pgdata", self._data, *options], user=self._user)
        (self._data / "pg_hba.conf").write_text("host all all all trust\nhost replication all all trust\n")
        self.start()
        # The templates would triple the time that a standby takes to copy.
        for name in ("template0", "template1"):
            self.query(f"ALTER DATABASE {name} IS_TEMPLATE false; DROP DATABASE {name};")

    def follow(self, primary: Server) -> None:
        """Replaces the data of this stopped server with a base backup of the primary, and starts it as a standby."""
        self._empty()
        skipped = " ".join(f"--exclude='{name}'" for name in ("postmaster.*", "pg_replslot/*", "pg_dynshmem/*"))
        # An older pg_basebackup refuses this server. Files may change or vanish during a base backup.
        pack = f"tar -cC {primary._data} {skipped} --exclude='pg_wal/{'?' * 24}' --ignore-failed-read ."
        primary.query(f"""
            SELECT pg_create_physical_replication_slot('standby', true);
            SELECT pg_backup_start('standby', true);
            \\! {pack} | tar -xC {self._data}
            SELECT labelfile FROM pg_backup_stop(false) \\gset
            \\o {self._data}/backup_label
            \\qecho -n :labelfile
        """)
        shutil.chown(self._data / "backup_label", self._user)
        (self._data / "standby.signal").touch()
        (self._data / "postgresql.auto.conf").write_text(f"primary_conninfo = '{primary.url}'\n")
        self.start()

    def _empty(self) -> None:
        shutil.rmtree(self._data, ignore_errors=True)
        self._data.mkdir(mode=0o700)
        shutil.chown(self._data, self._user)

    def start(self) -> None:
        options = [f"--{setting}" for setting in SETTINGS.split()]
        postgres = [f"{server_binaries()}/postgres", "-D", self._data, *options]
        command = self.host.command("setpriv", "--reuid", self._user, *postgres)
        self._program = Program(self.host.name, command, self._log)
        wait_for(f"{self.host.name} to start", self._responds, pause=0.1)

    def _responds(self) -> bool:
        self._program.check()
        probe = [f"{self.binaries}/pg_isready", "--quiet", "--dbname", self.url]
        return subprocess.run(probe, check=False).returncode == 0

    def crash(self) -> None:
        self._program.process.send_signal(signal.SIGQUIT)
        self._program.process.wait()

    def query(self, sql: str) -> list[str]:
        return run([f"{self.binaries}/psql", "-XAt", "-v", "ON_ERROR_STOP=1", self.url], text=sql).splitlines()


class Database:
    """The rows in the outbox table at the end are the events that must have been published."""

    def __init__(self, network: Network, folder: Path) -> None:
        self.primary, self.standby = (Server(network.add(name), folder) for name in ("postgres1", "postgres2"))
        self.hosts = [self.primary.host, self.standby.host]
        self.url = f"postgresql://postgres@{','.join(host.address for host in self.hosts)}/postgres?connect_timeout=1"
        self._timeline, self._is_repaired, self._writers = 1, True, 0
        self.primary.create()
        self.primary.query(OUTBOX_TABLE)
        self.standby.follow(self.primary)

    def start_writing(self) -> None:
        self._writers += 1
        self.writer_name = f"writer{self._writers}"
        self._writer = Writer(self.primary, self.writer_name, keys=10, per_second=5)
        self._writer.start()

    def stop_writing(self) -> None:
        self._writer.finish()

    def wait_for_slot_copy(self) -> None:
        def is_copied() -> list[str]:
            # The copy becomes permanent only after the connector has confirmed a newer list of running transactions.
            self.primary.query("SELECT pg_log_standby_snapshot()")
            return self.standby.query("SELECT 1 FROM pg_replication_slots WHERE synced AND NOT temporary")

        wait_for("the standby's copy of the slot", is_copied)

    def crash_primary(self) -> bool:
        """Returns whether the standby lacks the newest version of the replica set's row."""
        version = "SELECT timeline, version FROM pillion_replica_sets"
        before = self.primary.query(version)
        self.primary.crash()
        return self.standby.query(version) != before

    def promote(self) -> None:
        """Swaps the roles of the crashed primary and the standby. The connector waits until it has a standby again."""
        self.standby.query("SELECT pg_promote()")
        self.primary, self.standby = self.standby, self.primary
        self._timeline, self._is_repaired = self._timeline + 1, False
        self.standby.follow(self.primary)

    def is_repaired(self) -> bool:
        """Whether the members have written their row since the last failover."""
        if not self._is_repaired:
            self._is_repaired = self.primary.query("SELECT timeline FROM pillion_replica_sets") == [str(self._timeline)]
        return self._is_repaired
