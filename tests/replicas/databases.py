"""The PostgreSQL servers: the arbiter's primary and asynchronous standby, and the outbox's server.

The outbox has its own server, because a failover that loses published rows stops the connector by design."""

import shutil
import signal
import subprocess
from pathlib import Path

from harness import Program, run, wait_for
from network import Host, Network
from postgres import TABLE, Writer, binaries, is_user

# No fault drops the page cache, so syncs would only cost time.
SETTINGS = "listen_addresses=* unix_socket_directories= wal_level=logical fsync=off shared_buffers=16MB autovacuum=off"
SETTINGS += " dynamic_shared_memory_type=mmap wal_keep_size=64MB wal_retrieve_retry_interval=200ms"


class Server:
    def __init__(self, host: Host, folder: Path) -> None:
        self.host, self.binaries = host, binaries()
        self.url = f"postgresql://postgres@{host.address}/postgres"
        self._data, self._log = folder / host.name, folder / f"{host.name}.log"
        self._user = "postgres" if is_user("postgres") else "nobody"

    def create(self) -> None:
        self._fill("initdb", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C", "--wal-segsize=1")
        (self._data / "pg_hba.conf").write_text("host all all all trust\nhost replication all all trust\n")
        self.start()

    def follow(self, primary: "Server") -> None:
        """Replaces the data of this stopped server with a copy of the primary's, and starts it as a standby."""
        self._fill("pg_basebackup", "--dbname", primary.url, "--write-recovery-conf", "--checkpoint=fast")
        self.start()

    def _fill(self, program: str, *options: str) -> None:
        shutil.rmtree(self._data, ignore_errors=True)
        self._data.mkdir(mode=0o700)
        shutil.chown(self._data, self._user)
        run([f"{self.binaries}/{program}", "--no-sync", "--pgdata", self._data, *options], user=self._user)

    def start(self) -> None:
        options = [f"--{setting}" for setting in SETTINGS.split()]
        postgres = [f"{self.binaries}/postgres", "-D", self._data, *options]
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


class Arbiter:
    def __init__(self, network: Network, folder: Path) -> None:
        self.primary, self.standby = (Server(network.add(name), folder) for name in ("arbiter1", "arbiter2"))
        self.hosts = [self.primary.host, self.standby.host]
        self.url = f"postgresql://postgres@{','.join(host.address for host in self.hosts)}/postgres?connect_timeout=1"
        self._timeline, self._is_repaired = 1, True
        self.primary.create()

    def fail_over(self) -> bool:
        """Replaces the primary with the standby. Returns whether that lost a version of the replica set's row."""
        version = "SELECT timeline, version FROM pillion_replica_sets"
        before = self.primary.query(version)
        self.primary.crash()
        is_lossy = self.standby.query(version) != before
        self.standby.query("SELECT pg_promote()")
        self.primary, self.standby = self.standby, self.primary
        self._timeline, self._is_repaired = self._timeline + 1, False
        return is_lossy

    def is_repaired(self) -> bool:
        """Whether the members have written their row since the last failover."""
        if not self._is_repaired:
            self._is_repaired = self.primary.query("SELECT timeline FROM pillion_replica_sets") == [str(self._timeline)]
        return self._is_repaired


class Outbox(Server):
    """The rows in its table at the end are the events that must have been published."""

    def __init__(self, network: Network, folder: Path) -> None:
        super().__init__(network.add("outbox"), folder)
        self._writers = 0
        self.create()
        self.query(TABLE)

    def start_writing(self) -> None:
        self._writers += 1
        self._writer = Writer(self, f"writer{self._writers}", keys=10, per_second=5)
        self._writer.start()

    def stop_writing(self) -> None:
        self._writer.finish()
