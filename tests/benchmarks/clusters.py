"""Three pillion members, three Apache Kafka nodes or a single pillion, controlled and observed in the same way."""

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import kafka
from harness import Failed, Postgres, Program, free_ports, pillion_broker, wait_for
from measuring import memory_limited, must
from protocol import Connection, errors

STREAM_TOPIC, OUTBOX_TOPIC = "stream", "outbox.event.order"
TOPIC_ALREADY_EXISTS = 36


@dataclass
class Cluster:
    """Running nodes and their client ports, by node id. Only a replica set has `postgres`."""

    folder: Path
    nodes: dict[int, Program]
    ports: dict[int, int]
    timeout: int
    postgres: Postgres | None = None
    is_kafka: bool = False
    is_broken: bool = False

    def address(self, *nodes: int) -> str:
        return ",".join(f"127.0.0.1:{self.ports[node]}" for node in nodes or self.ports)

    def leader(self, topic: str, missing: int = 0) -> int | None:
        """Returns the leader of partition 0, if all running nodes agree on it and `missing` replicas are out of sync."""
        views = set()
        for node in (node for node, program in self.nodes.items() if program.is_alive()):
            response = self._call(node, "Metadata", 9, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
            if not response or errors(response):
                return None
            (partition,) = response["Topics"][0]["Partitions"]
            views.add(partition["LeaderId"] if len(partition["IsrNodes"]) == len(self.nodes) - missing else None)
        return views.pop() if len(views) == 1 else None

    def await_leader(self, topic: str, missing: int = 0) -> int:
        what = f"{len(self.nodes) - missing} in-sync replicas of {topic}"
        return wait_for(what, lambda: self.leader(topic, missing), self.timeout, pause=0.1)

    def create_topic(self, name: str, is_synced: bool = True) -> int:
        """Creates a topic with one partition on all nodes, and returns its leader. Pillion always syncs."""
        configs = [{"Name": "min.insync.replicas", "Value": str(min(2, len(self.nodes)))}]
        topic = {"Name": name, "NumPartitions": 1, "ReplicationFactor": len(self.nodes), "Configs": configs}
        if self.is_kafka:
            # Node 1 leads every new topic, so that the JVM that was warmed up as a leader is the one measured.
            assignment = {"PartitionIndex": 0, "BrokerIds": list(self.nodes)}
            topic |= {"NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [assignment]}
            configs += [{"Name": "flush.messages", "Value": "1"}] if is_synced else []

        def is_created() -> bool:
            for program in self.nodes.values():
                program.check()
            response = self._call(1, "CreateTopics", 7, Topics=[topic])
            return response is not None and errors(response) <= {TOPIC_ALREADY_EXISTS}

        wait_for(f"the creation of {name}", is_created, self.timeout)
        return self.await_leader(name)

    def delete_topic(self, name: str) -> None:
        with Connection(self.ports[1]) as connection:
            must(connection, "DeleteTopics", 5, TopicNames=[name], TimeoutMs=30000)

    def recover(self) -> int:
        """Resumes or restarts every node, and returns the leader once all are in sync."""
        if self.is_broken:
            raise Failed("the cluster did not recover from an earlier step")
        self.is_broken = True
        for program in self.nodes.values():
            if program.is_alive():
                program.process.send_signal(signal.SIGCONT)
            else:
                program.start()
        leader = self.create_topic(STREAM_TOPIC)
        self.is_broken = False
        return leader

    def _call(self, node: int, api: str, version: int, **request: Any) -> dict[str, Any] | None:
        with suppress(OSError), Connection(self.ports[node], seconds=10) as connection:
            return connection.call(api, version, **request)
        return None


@contextmanager
def pillion_members(pillion: Path, folder: Path, is_limited: bool = False) -> Iterator[Cluster]:
    """Runs three `pillion run` processes. One PostgreSQL holds their outbox and is their arbiter."""
    folder.mkdir()
    with ExitStack() as stack:
        postgres = Postgres(folder)
        stack.callback(postgres.stop)
        ports = free_ports(6)
        cluster = Cluster(folder, {}, dict(zip(kafka.NODES, ports)), 30, postgres)
        for node, peer_port in zip(kafka.NODES, ports[3:]):
            home = folder / f"node{node}"
            home.mkdir()
            command = [stack.enter_context(memory_limited(pillion, home)) if is_limited else pillion, "run"]
            command += ["--postgres", postgres.url, "--auto-init", "--cluster", postgres.url]
            command += ["--data-dir", home / "data", f"--listen=PLAINTEXT://{cluster.address(node)}"]
            command += [f"--set=node.id={node}"]
            command += [f"--set=cluster.listener=127.0.0.1:{peer_port}", "--set=ui.listen=127.0.0.1:0"]
            cluster.nodes[node] = Program(f"pillion node {node}", command, folder / f"node{node}.log")
            stack.callback(cluster.nodes[node].kill)
        cluster.create_topic(OUTBOX_TOPIC)
        yield cluster


@contextmanager
def kafka_nodes(folder: Path) -> Iterator[Cluster]:
    """Runs three nodes, each a broker and a controller."""
    folder.mkdir()
    os.environ.setdefault("KAFKA_HEAP_OPTS", "-Xmx1G")
    nodes = kafka.Cluster(folder, secured=False)
    for node in kafka.NODES:
        with open(nodes.properties(node), "a", encoding="utf-8") as properties:
            # By default, Kafka would remove a deleted topic's files and move leaders during a later measurement.
            properties.write("log.segment.delete.delay.ms=500\nauto.leader.rebalance.enable=false\n")
    try:
        nodes.start_all()
        yield Cluster(folder, nodes.programs, dict(zip(kafka.NODES, nodes.ports)), 120, is_kafka=True)
    finally:
        nodes.stop_all()


@contextmanager
def single_node(pillion: Path, folder: Path) -> Iterator[Cluster]:
    folder.mkdir()
    with pillion_broker(pillion, folder) as broker:
        yield Cluster(folder, {1: broker}, {1: broker.port}, 30)
