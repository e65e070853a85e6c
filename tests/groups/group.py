"""A consumer group of real clients on a topic under load, observed through the members' events."""

import subprocess
import sys
import threading
import zlib
from pathlib import Path

from harness import KAFKA, Failed, run, wait_for
from protocol import Connection, batch

HERE = Path(__file__).resolve().parent
PARTITIONS = 6


def python_with_librdkafka():
    requirements = HERE.parent / "clients/python/requirements.txt"
    home = Path(
        run([KAFKA.with_name("fetch.sh"), "--cache"]).strip(), f"python-{zlib.crc32(requirements.read_bytes())}"
    )
    if not (home / "installed").exists():
        run([sys.executable, "-m", "venv", "--clear", home], seconds=900)
        run([home / "bin/pip", "install", "--requirement", requirements], seconds=900)
        (home / "installed").touch()
    return home / "bin/python"


class Producer(threading.Thread):
    """Writes numbers to the partitions in turn, across broker restarts, and remembers the acknowledged ones."""

    def __init__(self, port, topic):
        super().__init__(daemon=True)
        self.port, self.topic, self.acknowledged, self.stopping = port, topic, set(), threading.Event()

    def run(self):
        number = 0
        while not self.stopping.wait(0.1):
            try:
                with Connection(self.port) as connection:
                    while not self.stopping.wait(0.02):
                        number += 1
                        data = [{"Index": number % PARTITIONS, "Records": batch([b"%d" % number])}]
                        topics = [{"Name": self.topic, "PartitionData": data}]
                        response = connection.call("Produce", 12, Acks=-1, TimeoutMs=30000, TopicData=topics)
                        if not response["Responses"][0]["PartitionResponses"][0]["ErrorCode"]:
                            self.acknowledged.add(number)
            except OSError:
                continue

    def stop(self):
        self.stopping.set()
        self.join()


class Group:
    """Members are named `java-…` or `librdkafka-…`. All append to one file, which puts their events in order."""

    def __init__(self, broker, folder, name):
        self.broker, self.folder, self.name, self.hosts = broker, Path(folder), name, {}
        self.members, self.owners, self.consumed, self.reading = set(), {}, [], {}
        self.python = python_with_librdkafka()
        with Connection(broker.port) as connection:
            topic = {"Name": name, "NumPartitions": PARTITIONS, "ReplicationFactor": 1}
            connection.call("CreateTopics", 7, Topics=[topic])
        (self.folder / "events").touch()
        self.events, self.partial = (self.folder / "events").open(), ""
        self.producer = Producer(broker.port, name)
        self.producer.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.producer.stop()
        self.events.close()
        for host in self.hosts.values():
            host.kill()
            host.wait()

    def _command(self, verb, member, *rest):
        client = member.split("-")[0]
        if client not in self.hosts:
            command = [KAFKA, HERE / "Members.java"] if client == "java" else [self.python, HERE / "members.py"]
            with open(self.folder / "events", "a") as events, open(self.folder / f"{client}.log", "a") as log:
                command += [self.broker.address, self.name]
                self.hosts[client] = subprocess.Popen(
                    command, stdin=subprocess.PIPE, stdout=events, stderr=log, text=True
                )
        print(verb, member, *rest, file=self.hosts[client].stdin, flush=True)

    def start(self, member, protocol):
        self.members.add(member)
        self._command("start", member, protocol)

    def stop(self, *members):
        for member in members:
            self._command("stop", member)
        self.wait(f"{members} to stop", lambda: not self.members & set(members))

    def wait(self, what, condition):
        wait_for(what, lambda: self._read_events() or condition(), 180, 0.01)

    def settle(self):
        """Waits until every member owns partitions, and every partition's owner has read a new record."""
        self._read_events()
        self.reading.clear()

        def is_settled():
            return len(self.reading) == PARTITIONS and set(self.reading.values()) == self.members

        self.wait("every member to consume", is_settled)

    def _read_events(self):
        """Fails if a partition has two owners, or if a member reads a partition that it does not own."""
        self.broker.check()
        *lines, self.partial = (self.partial + self.events.read()).split("\n")
        for line in lines:
            event, member, partition, *value = line.split()
            owner = self.owners.get(partition)
            if event == "assigned" and owner in (None, member):
                self.owners[partition] = member
            elif event == "revoked" and owner == member:
                del self.owners[partition]
                self.reading.pop(partition, None)
            elif event == "record" and owner == member:
                self.consumed.append(int(value[0]))
                self.reading[partition] = member
            elif event == "stopped" and member not in self.owners.values():
                self.members.remove(member)
            else:
                raise Failed(f"unexpected event `{line}`; the owners are {self.owners}")
