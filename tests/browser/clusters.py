"""The clusters that a console can show: its own broker, a replica set seen from a follower, and Apache Kafka.

Each is an asynchronous context manager for a `Pillion` whose `url` is the console, and whose `run` reaches the cluster.
"""

import asyncio
import contextlib
import pathlib
import subprocess
import sys
import tempfile
import urllib.parse

from chromium import PATIENCE

from pillion import Pillion

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "peers"))
from harness import kafka_broker


def own(program, *arguments):
    return Pillion(program, "broker", *arguments)


@contextlib.asynccontextmanager
async def postgres(program):
    """The URL of an empty database."""
    async with Pillion(program, "dev") as database:
        await database.ready()
        url = await database.find("out", r"^PostgreSQL\s+(\S+)")
        command = ["psql", url, "-Xqc", "create database other"]
        await asyncio.to_thread(subprocess.run, command, check=True, timeout=PATIENCE)
        yield urllib.parse.urlsplit(url)._replace(path="/other").geturl()


@contextlib.asynccontextmanager
async def follower(program, *arguments):
    def member(url, node):
        settings = [f"node.id={node}", "cluster.size=2", "cluster.listener=127.0.0.1:0"]
        # A member that is frozen for some seconds stays in the set.
        settings += ["cluster.session.timeout.ms=60000", "replica.lag.time.max.ms=60000"]
        return Pillion(program, "broker", "--cluster", url, *(f"--set={one}" for one in settings), *arguments)

    async with postgres(program) as url, member(url, 1) as leader:
        await leader.ready()
        async with member(url, 2) as second:
            await second.ready()
            yield second


class Connector(Pillion):
    """`pillion cdc`, whose console shows the cluster at `address`."""

    def __init__(self, program, address, *arguments):
        super().__init__(program, "cdc", "--bootstrap", address, *arguments)
        self.address = address


@contextlib.asynccontextmanager
async def kafka(program, *arguments):
    with tempfile.TemporaryDirectory(prefix="pillion-kafka-") as folder:
        settings = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
        with await asyncio.to_thread(
            kafka_broker, folder, {**settings, "group.initial.rebalance.delay.ms": 0}
        ) as broker:
            async with postgres(program) as url:
                source = ["--postgres", url, "--slot", "beside_kafka", "--auto-init"]
                async with Connector(program, broker.address, *source, *arguments) as connector:
                    await connector.ready()
                    yield connector


CLUSTERS = {"own": own, "follower": follower, "kafka": kafka}
