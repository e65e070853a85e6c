"""A user's tests with the wheel's fixtures. run.py runs them where the wheel is installed."""

import os
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import pillion


def cli(broker, *arguments):
    command = [pillion.executable(), *arguments, "--bootstrap", broker.bootstrap_servers]
    return subprocess.check_output(command, text=True, timeout=60)


def test_an_outbox_row_reaches_a_consumer(pillion_outbox):
    addresses = [pillion_outbox.bootstrap_servers, pillion_outbox.postgres_url]
    subprocess.run([Path(__file__).with_name("outbox.sh"), pillion.executable(), *addresses], check=True, timeout=120)


@pytest.mark.parametrize("pillion_settings", [{"num.partitions": 7, "auto.create.topics.enable": False}])
def test_settings_apply(pillion_broker):
    cli(pillion_broker, "topic", "create", "orders")
    assert cli(pillion_broker, "topic", "describe", "orders").splitlines()[-1].split()[0] == "6"


def test_parallel_brokers_are_separate():
    def topics(name):
        with pillion.Broker() as broker:
            cli(broker, "topic", "create", name)
            return cli(broker, "topic", "list")

    names = ["alpha", "beta", "gamma"]
    with ThreadPoolExecutor() as pool:
        for own, listed in zip(names, pool.map(topics, names)):
            assert [name for name in names if name in listed] == [own]


def test_the_services_variables_do_not_configure_the_broker(monkeypatch):
    monkeypatch.setenv("PILLION_CONFIG", "missing.toml")
    pillion.Broker().stop()


def test_a_forked_child_does_not_keep_the_broker_running():
    broker = pillion.Broker()
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        os.close(writer)
        os.read(reader, 1)
        os._exit(0)
    broker.stop()
    os.close(writer)
    os.waitpid(child, 0)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(broker.bootstrap_servers.split(":"))


def test_a_failed_start_shows_the_log():
    with pytest.raises(pillion.PillionError, match=r"(?s)exited before.*num\.partitions"):
        pillion.Broker(settings={"num.partitions": "many"})


def test_a_crash_is_reported_with_the_log():
    broker = pillion.Broker()
    processes = subprocess.check_output(["ps", "-Aww", "-o", "pid,command"], text=True).splitlines()
    (process,) = [line for line in processes if f"--data-dir {os.environ['TMPDIR']}" in line]
    os.kill(int(process.split()[0]), signal.SIGKILL)
    with pytest.raises(pillion.PillionError, match=r"(?s)code 137.*listening"):
        broker.stop()


def test_a_start_is_bounded(tmp_path):
    os.mkfifo(tmp_path / "never-written.toml")
    with pytest.raises(pillion.PillionError, match="did not start within"):
        pillion.Broker(args=["--config", str(tmp_path / "never-written.toml")], timeout=0.5)


def test_only_a_broker_with_postgres_uses_the_project_in_the_current_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BACKUP_URL", str(tmp_path / "backups"))
    subprocess.run([pillion.executable(), "init"], check=True)
    file = tmp_path / "pillion.toml"
    file.write_text(file.read_text().replace("# backup =", "backup ="))
    with pillion.Broker():
        pass
    with pillion.Broker(postgres=True) as broker:
        subprocess.run(["psql", broker.postgres_url, "-c", "TABLE pillion.outbox"], check=True)
    assert not (tmp_path / "backups").exists()
