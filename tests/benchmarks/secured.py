"""Benchmarks of TLS and ACLs. Each function measures one broker, and returns its figures by name."""

import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from harness import Failed, any_broker, wait_for
from measuring import cpu_seconds, create_topic, must, peak_megabytes, produce, random_batch, small_broker
from protocol import Connection
from security import ADMIN, AUTHORIZER, SUPER_USERS, password, sasl_settings, tls_client, tls_settings

USER = "service"
ALLOW_ALL = {"ResourceType": 2, "Principal": f"User:{USER}", "Host": "*", "Operation": 2, "PermissionType": 3}


def settings(program, folder, synced):
    """SASL_SSL with an authorizer. Either both brokers sync every batch, or neither does."""
    both = {**sasl_settings("SASL_SSL", [USER]), **tls_settings(folder), **AUTHORIZER, **SUPER_USERS}
    if program:
        return both if synced else both | {"log.durability": "async"}
    return both | {"log.flush.interval.messages": 1} if synced else both


def log_in(broker, context, user):
    connection = Connection(broker.port, context)
    if connection.log_in(user, password(user))["ErrorCode"]:
        raise Failed(f"{user} cannot log in")
    return connection


def fetch(connection, topic, partition, offset, max_bytes=1 << 20):
    partitions = [{"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": max_bytes}]
    response = must(
        connection, "Fetch", 12, MinBytes=1, MaxWaitMs=500, Topics=[{"Topic": topic, "Partitions": partitions}]
    )
    return response["Responses"][0]["Partitions"][0]["Records"]


def timed(broker, work, connections):
    """Runs `work` on each connection at once. Returns the elapsed seconds and the broker's CPU seconds."""
    started, cpu = time.monotonic(), cpu_seconds(broker)
    with ThreadPoolExecutor() as pool:
        list(pool.map(work, connections, range(len(connections))))
    return time.monotonic() - started, cpu_seconds(broker) - cpu


def throughput(program, folder, scale, synced):
    records, count = random_batch(100, 1024), int((5000 if synced else 10000) * scale)
    gigabytes = 2 * count * len(records) / 1e9

    def write(connection, partition):
        produce(connection, topic, partition, records, count)

    def read(connection, partition):
        batches = 0
        while batches < count:
            batches += len(fetch(connection, topic, partition, batches * 100)) // len(records)

    with (
        any_broker(program, folder, settings(program, folder, synced), protocol="SASL_SSL") as broker,
        ExitStack() as stack,
    ):
        context = tls_client(folder / "ca.pem")
        admin, *connections = (stack.enter_context(log_in(broker, context, user)) for user in (ADMIN, USER, USER))
        must(admin, "CreateAcls", 3, Creations=[ALLOW_ALL | {"ResourceName": "*"}])
        for topic in ("warm-up", "measured"):
            create_topic(admin, topic, 2)
            os.sync()
            costs = {"produce": timed(broker, write, connections)}
            os.sync()
            costs["fetch"] = timed(broker, read, connections)
    figures = {}
    for name, (seconds, cpu) in costs.items():
        figures |= {f"{name}, MB/s": gigabytes * 1000 / seconds, f"{name}, broker CPU s/GB": cpu / gigabytes}
    return figures


def tls(program, folder, scale):
    """Two connections write and read 2 GB in batches of 100 records of 1 KiB, after as much to warm up. No syncs."""
    return throughput(program, folder, scale, synced=False)


def tls_synced(program, folder, scale):
    """Like `tls`, with 1 GB, and both brokers sync before they acknowledge."""
    return throughput(program, folder, scale, synced=True)


def acls(program, folder, scale):
    """One-record produce requests, alternately without ACLs and with 1,000, of which 100 name the topic."""
    records, count, costs = random_batch(1, 100), int(40000 * scale), {0: [], 1000: []}
    rules = [ALLOW_ALL | {"ResourceName": "orders"}]
    rules += [ALLOW_ALL | {"ResourceName": "orders", "Principal": f"User:other{n}"} for n in range(99)]
    rules += [ALLOW_ALL | {"ResourceName": f"orders{n}", "ResourcePatternType": 3 + n % 2} for n in range(900)]
    everything = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
    everything |= dict.fromkeys(["ResourceNameFilter", "PrincipalFilter", "HostFilter"])
    both = settings(program, folder, synced=False) | {"allow.everyone.if.no.acl.found": "true"}
    context = tls_client(folder / "ca.pem")

    def stored():
        return sum(len(resource["Acls"]) for resource in must(admin, "DescribeAcls", 3, **everything)["Resources"])

    with (
        any_broker(program, folder, both, protocol="SASL_SSL") as broker,
        log_in(broker, context, ADMIN) as admin,
        log_in(broker, context, USER) as user,
    ):
        create_topic(admin, "orders", 1)
        for number in (0, 1000, 1000, 0) * 2 + (0, 1000):
            must(admin, "DeleteAcls", 3, Filters=[everything])
            if number:
                must(admin, "CreateAcls", 3, Creations=rules)
            wait_for("the ACLs to apply", lambda number=number: stored() == number)
            costs[number].append(timed(broker, lambda one, at: produce(one, "orders", at, records, count, 20), [user]))
    figures = {}
    for number, runs in costs.items():
        # The first run of each kind warms up.
        seconds, cpu = map(statistics.median, zip(*runs[1:]))
        figures |= {
            f"{number} ACLs, requests/s": count / seconds,
            f"{number} ACLs, broker CPU µs/request": cpu / count * 1e6,
        }
    return figures | {
        "requests/s, 1000 ACLs / 0 ACLs": figures["1000 ACLs, requests/s"] / figures["0 ACLs, requests/s"]
    }


def connections(program, folder, scale):
    """1,000 open SASL_SSL connections, each of which writes and reads 16 KiB three times. Pillion has 64 MiB."""
    records, count = random_batch(16, 1024), int(1000 * scale)
    with (
        small_broker(program, folder, settings(program, folder, synced=True), protocol="SASL_SSL") as broker,
        ExitStack() as stack,
    ):
        context = tls_client(folder / "ca.pem")
        admin = stack.enter_context(log_in(broker, context, ADMIN))
        must(admin, "CreateAcls", 3, Creations=[ALLOW_ALL | {"ResourceName": "*"}])
        create_topic(admin, "orders", 1)
        started = time.monotonic()
        clients = [stack.enter_context(log_in(broker, context, USER)) for _ in range(count)]
        seconds = time.monotonic() - started
        for number, client in enumerate(clients * 3):
            produce(client, "orders", 0, records, 1)
            if len(fetch(client, "orders", 0, number * 16)) != len(records):
                raise Failed("a fetch did not return the batch that was just written")
        return {"logins/s": count / seconds, f"peak resident MB, {count} connections": peak_megabytes(broker)}
