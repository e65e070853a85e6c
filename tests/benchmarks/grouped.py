"""Benchmarks of KIP-848 groups and share groups. Each function measures one broker, and returns its figures by name."""

import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from group import Group
from harness import Failed, any_broker, wait_for
from measuring import (
    checked,
    cpu_seconds,
    create_topic,
    must,
    peak_megabytes,
    produce,
    random_batch,
    small_broker,
    until_ok,
)
from protocol import Connection

SHARE_PARTITIONS, SHARE_CONSUMERS = 4, 8


def join(program, folder, scale):
    """The time from starting a librdkafka consumer to its first record, with the default 5 s between heartbeats."""
    alone, second = [], []

    def start(member):
        started = time.monotonic()
        group.start(member, "consumer")
        group.wait("a record", lambda: member in group.reading.values())
        return (time.monotonic() - started) * 1000

    with any_broker(program, folder) as broker, Group(broker, folder, "orders") as group:
        start("librdkafka-warm-up")
        group.stop("librdkafka-warm-up")
        rounds = max(1, int(5 * scale))
        for number in range(rounds):
            # Kafka assigns at most once a second.
            time.sleep(1.5)
            alone.append(start(f"librdkafka-a{number}"))
            # The second member joins at evenly spread moments between the first member's heartbeats.
            time.sleep(5 * (number + 0.5) / rounds)
            second.append(start(f"librdkafka-b{number}"))
            group.stop(*group.members)
    return {
        "first member, median ms": statistics.median(alone),
        "second member, median ms": statistics.median(second),
        "second member, maximum ms": max(second),
    }


class Member:
    """Sends heartbeats at the interval that the broker sets, and confirms a new assignment at once, as Java does."""

    def __init__(self, connection, name):
        self.connection, self.name, self.epoch, self.owned, self.due = connection, name, 0, set(), 0
        self.news = {"RebalanceTimeoutMs": 300000, "SubscribedTopicNames": ["orders"], "TopicPartitions": []}

    def send(self):
        self.connection.send(
            "ConsumerGroupHeartbeat", 1, GroupId="g", MemberId=self.name, MemberEpoch=self.epoch, **self.news
        )

    def receive(self):
        response = checked("ConsumerGroupHeartbeat", self.connection.receive("ConsumerGroupHeartbeat", 1))
        self.epoch, self.news = response["MemberEpoch"], {}
        self.due = time.monotonic() + response["HeartbeatIntervalMs"] / 1000
        if assignment := response["Assignment"]:
            self.owned = {index for topic in assignment["TopicPartitions"] for index in topic["Partitions"]}
            self.news, self.due = assignment, 0


def members(program, folder, scale):
    """1,000 members join at once, each on its own connection, until each owns one of 1,000 partitions. Pillion has 64 MiB."""
    count = int(1000 * scale)
    with small_broker(program, folder, {}) as broker, ExitStack() as stack:
        admin = stack.enter_context(Connection(broker.port))
        create_topic(admin, "orders", count)
        until_ok(admin, "FindCoordinator", 3, Key="g")
        until_ok(admin, "OffsetFetch", 7, GroupId="g")
        crew = [Member(stack.enter_context(Connection(broker.port)), f"member-{number}") for number in range(count)]
        started, cpu = time.monotonic(), cpu_seconds(broker)
        while any(len(member.owned) != 1 or member.news for member in crew):
            if (now := time.monotonic()) > started + 120:
                raise Failed("the group did not settle in 120 s")
            due = [member for member in crew if member.due <= now]
            for member in due:
                member.send()
            for member in due:
                member.receive()
            time.sleep(0.005)
        seconds = time.monotonic() - started
        if len(set().union(*(member.owned for member in crew))) != count:
            raise Failed("two members own the same partition")
        return {
            f"seconds until {count} members settle": seconds,
            "broker CPU s": cpu_seconds(broker) - cpu,
            "peak resident MB": peak_megabytes(broker),
        }


def work_queue(port, group, topic_id, size, total, seconds):
    """Runs share consumers that accept each fetch's records with the next fetch. Returns confirmed records a second."""
    confirmed = [0] * SHARE_CONSUMERS

    def consume(number):
        request = {"GroupId": group, "MemberId": f"m{number}", "MaxRecords": size, "BatchSize": size, "MinBytes": 1}
        partition, epoch, ranges = number % SHARE_PARTITIONS, 0, []
        with Connection(port) as connection:
            while sum(confirmed) < total and time.monotonic() < started + seconds:
                batches = [
                    {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": [1]} for first, last in ranges
                ]
                topics = [
                    {
                        "TopicId": topic_id,
                        "Partitions": [{"PartitionIndex": partition, "AcknowledgementBatches": batches}],
                    }
                ]
                response = must(
                    connection, "ShareFetch", 2, **request, ShareSessionEpoch=epoch, MaxWaitMs=50, Topics=topics
                )
                confirmed[number] += sum(last - first + 1 for first, last in ranges)
                results = [result for topic in response["Responses"] for result in topic["Partitions"]]
                ranges = [
                    (one["FirstOffset"], one["LastOffset"]) for result in results for one in result["AcquiredRecords"]
                ]
                epoch += 1

    started = time.monotonic()
    with ThreadPoolExecutor(SHARE_CONSUMERS) as pool:
        list(pool.map(consume, range(SHARE_CONSUMERS)))
    return sum(confirmed) / (time.monotonic() - started)


def share(program, folder, scale):
    """Eight share consumers on four partitions, with records of 100 bytes. Kafka syncs only its share state topic."""
    figures, batches = {}, int(5000 * scale)

    def configure(kind, name, key, value):
        resource = {"ResourceType": kind, "ResourceName": name, "Configs": [{"Name": key, "Value": value}]}
        until_ok(admin, "IncrementalAlterConfigs", 1, Resources=[resource])

    def is_assigned(group, topic):
        response = admin.call("ShareGroupHeartbeat", 1, GroupId=group, MemberId="m0", SubscribedTopicNames=[topic])
        return (response["Assignment"] or {}).get("TopicPartitions")

    with any_broker(program, folder) as broker, Connection(broker.port) as admin:
        until_ok(admin, "FindCoordinator", 3, Key="g")
        for size in (10, 500):
            topic, records = f"jobs-{size}", random_batch(size, 100)
            topic_id = create_topic(admin, topic, SHARE_PARTITIONS)
            for partition in range(SHARE_PARTITIONS):
                produce(admin, topic, partition, records, batches)
            os.sync()
            for group in (f"warm-up-{size}", f"measured-{size}"):
                configure(32, group, "share.auto.offset.reset", "earliest")
                wait_for("an assignment", partial(is_assigned, group, topic))
                if not program:
                    configure(2, "__share_group_state", "flush.messages", "1")
                rate = work_queue(broker.port, group, topic_id, size, SHARE_PARTITIONS * batches * size, seconds=10)
            figures[f"acknowledged records/s, {size} per fetch"] = rate
    return figures
