"""Processes for the Python tests: start them with a log file, wait for conditions, and stop them by process id."""

import glob
import os
import pwd
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

KAFKA = Path(__file__).resolve().parent / "kafka.sh"
OUTBOX_TABLE = """\
CREATE TABLE outbox (
  id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
  type varchar(255) NOT NULL, payload jsonb, tracingspancontext text);
"""


class Failed(Exception):
    """A test failure, described for the person who runs the test."""


@contextmanager
def scratch_folder():
    """A folder for one test run. A failure ends the program, and leaves the folder with its logs."""
    folder = Path(tempfile.mkdtemp(prefix="pillion-test-"))
    # PostgreSQL may run as another user.
    folder.chmod(0o755)
    try:
        yield folder
    except Failed as failure:
        sys.exit(f"failed: {failure}\nThe logs are in {folder}.")
    shutil.rmtree(folder)


def free_ports(count):
    """Returns ports on which nothing listens."""
    sockets = [socket.socket() for _ in range(count)]
    for one in sockets:
        one.bind(("127.0.0.1", 0))
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


def wait_for(what, condition, seconds=120, pause=0.2):
    """Polls `condition` until it returns a true value, and returns that value."""
    limit = time.monotonic() + seconds
    while not (found := condition()):
        if time.monotonic() > limit:
            raise Failed(f"timed out after {seconds} s waiting for {what}")
        time.sleep(pause)
    return found


def tail(path, lines=5):
    return "\n".join(Path(path).read_text(encoding="utf-8", errors="replace").splitlines()[-lines:])


def run(command, environment=None, user=None, text=None, seconds=120):
    """Runs a command with `text` as its input, and returns its output."""
    environment = {**os.environ, **(environment or {})}
    done = subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=seconds, env=environment, user=user, check=False
    )
    if done.returncode != 0:
        raise Failed(f"{' '.join(map(str, command[:4]))} …: {(done.stderr or done.stdout).strip()[-2000:]}")
    return done.stdout


class Program:
    """A process that runs until it is stopped. Its output is appended to `log`."""

    def __init__(self, name, command, log, environment=None, user=None):
        self.name, self.command, self.log, self.user = name, command, log, user
        self.environment = {**os.environ, **(environment or {})}
        self.start()

    def start(self):
        with open(self.log, "ab") as output:
            self.process = subprocess.Popen(
                self.command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                env=self.environment,
                start_new_session=True,
                user=self.user,
            )

    def is_alive(self):
        return self.process.poll() is None

    def check(self):
        if not self.is_alive():
            raise Failed(f"{self.name} exited unexpectedly: {tail(self.log)}")

    def kill(self):
        if self.is_alive():
            self.process.kill()
        self.process.wait()

    def stop(self, seconds=60):
        """Sends SIGTERM, then SIGKILL after `seconds`. Returns the exit code."""
        if self.is_alive():
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(seconds)
            except subprocess.TimeoutExpired:
                self.kill()
                raise Failed(f"{self.name} did not stop in {seconds} s") from None
        return self.process.returncode

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()


class Broker(Program):
    """A broker on the loopback interface. `start` returns when it listens, and may be called again after `kill`."""

    def __init__(self, name, command, folder, host, port, environment=None):
        self.port, self.address = port, f"{host}:{port}"
        super().__init__(name, command, f"{folder}/broker.log", environment)

    def start(self):
        # Without this check, a test with a fixed port could run against somebody's real broker.
        try:
            socket.create_server(("127.0.0.1", self.port)).close()
        except OSError as error:
            raise Failed(f"cannot listen on port {self.port}: {error.strerror}. Stop the program using it.") from None
        super().start()
        try:
            wait_for(f"{self.name} to listen", self._listens)
        except BaseException:
            self.kill()
            raise

    def _listens(self):
        self.check()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0


def pillion_broker(pillion, folder, settings=None, host="127.0.0.1", port=None, protocol="PLAINTEXT"):
    """Starts pillion's broker with its data in `folder`/data. It advertises `host`."""
    port = port or free_ports(1)[0]
    command = [pillion, "broker", "--data-dir", f"{folder}/data"]
    command += ["--listener", f"{protocol}://127.0.0.1:{port}={host}:{port}"]
    # How full the machine's disk is must not affect a test.
    for key, value in {"log.min.free.bytes": 0, **(settings or {})}.items():
        command += ["--set", f"{key}={value}"]
    return Broker("pillion's broker", command, folder, host, port)


def kafka_broker(folder, settings=None, host="127.0.0.1", port=None, protocol="PLAINTEXT"):
    """Starts one node of Apache Kafka, like `pillion_broker`. `folder`/data must not exist yet."""
    free, controller = free_ports(2)
    port = port or free
    settings = {"node.id": 1, **(settings or {})}
    properties = {
        "process.roles": "broker,controller",
        "controller.quorum.voters": f"{settings['node.id']}@127.0.0.1:{controller}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"{protocol}://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
        "advertised.listeners": f"{protocol}://{host}:{port}",
        "inter.broker.listener.name": protocol,
        **({"sasl.mechanism.inter.broker.protocol": "PLAIN"} if "SASL" in protocol else {}),
        "listener.security.protocol.map": f"CONTROLLER:PLAINTEXT,{protocol}:{protocol}",
        "log.dirs": f"{folder}/data",
        "offsets.topic.replication.factor": 1,
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        "share.coordinator.state.topic.replication.factor": 1,
        "share.coordinator.state.topic.min.isr": 1,
        **settings,
    }
    path = Path(folder, "server.properties")
    path.write_text("".join(f"{key}={value}\n" for key, value in properties.items()), encoding="utf-8")
    # Any cluster id will do. The first call may have to fetch Kafka.
    run([KAFKA, "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qk", "-c", path], seconds=900)
    environment = {"KAFKA_HEAP_OPTS": "-Xmx1G"}
    if key_set := settings.get("sasl.oauthbearer.jwks.endpoint.url"):
        environment["KAFKA_OPTS"] = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={key_set}"
    return Broker("Apache Kafka", [KAFKA, "kafka.Kafka", path], folder, host, port, environment)


# Kafka's values of the settings whose defaults differ in pillion.
KAFKA_DEFAULTS = {
    "transaction.visibility": "all",
    "log.retention.basis": "timestamp",
    "log.retention.readers": "ignore",
    "group.share.auto.offset.reset": "latest",
    "group.share.redelivery.backoff.ms": "0",
    "group.share.delivery.count.limit": "5",
    "offsets.retention.minutes": 10080,
}


def any_broker(program, folder, settings=None, **listener):
    """Starts Apache Kafka if `program` is None, and otherwise that pillion with Kafka's defaults."""
    Path(folder).mkdir(parents=True, exist_ok=True)
    if program is None:
        return kafka_broker(folder, settings, **listener)
    return pillion_broker(Path(program).resolve(), folder, {**KAFKA_DEFAULTS, **(settings or {})}, **listener)


def postgres_binaries():
    """The folder of initdb: as tests find it, PILLION_POSTGRES_BINARIES, then the newest of Debian's, then the path."""
    named = os.environ.get("PILLION_POSTGRES_BINARIES")
    newest = sorted(glob.glob("/usr/lib/postgresql/*/bin"), key=lambda path: int(path.split("/")[4].split(".")[0]))
    on_path = shutil.which("initdb")
    for folder in [named, *reversed(newest), on_path and os.path.dirname(os.path.realpath(on_path))]:
        if folder and os.path.exists(f"{folder}/initdb"):
            return folder
    raise Failed("no initdb found: install PostgreSQL, or name its folder in PILLION_POSTGRES_BINARIES")


class Postgres:
    """A server with its data under `folder`. Each of `settings` has the form `name=value`."""

    def __init__(self, folder, settings=(), server_binaries=None):
        self.binaries, self.folder = postgres_binaries(), folder
        # A fetched version has no client programs.
        server_binaries = server_binaries or self.binaries
        # Postgres does not run as root.
        self.user = None
        if os.geteuid() == 0:
            self.user = next((name for name in ("postgres", "nobody") if is_user(name)), None)
        data = f"{folder}/postgres"
        os.mkdir(data)
        if self.user:
            shutil.chown(data, self.user)
        run(
            [
                f"{server_binaries}/initdb",
                "--no-sync",
                "--auth=trust",
                "--username=postgres",
                "--encoding=UTF8",
                "--locale=C",
                "--pgdata",
                data,
            ],
            user=self.user,
        )
        (self.port,) = free_ports(1)
        command = [
            f"{server_binaries}/postgres",
            "-D",
            data,
            "-p",
            str(self.port),
            "-h",
            "127.0.0.1",
            "-c",
            "unix_socket_directories=",
            "-c",
            "wal_level=logical",
            "-c",
            "track_commit_timestamp=on",
        ]
        command += [f"--{setting}" for setting in settings]
        self.program = Program("postgres", command, f"{folder}/postgres.log", user=self.user)
        self.url = f"postgresql://postgres@127.0.0.1:{self.port}/postgres"
        wait_for("postgres to answer", self.answers, 60)
        self.query(OUTBOX_TABLE)

    def answers(self):
        self.program.check()
        command = [f"{self.binaries}/psql", "-X", self.url, "-c", "select 1"]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def query(self, sql):
        """Rows as lists of texts."""
        output = run(
            [f"{self.binaries}/psql", "-X", "-A", "-t", "-F", "\t", "-v", "ON_ERROR_STOP=1", self.url], text=sql
        )
        return [line.split("\t") for line in output.splitlines() if line]

    def stop(self):
        self.program.stop()


def is_user(name):
    try:
        pwd.getpwnam(name)
        return True
    except KeyError:
        return False
