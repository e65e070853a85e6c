"""Java and librdkafka consumers of both group protocols, through rebalances and a broker that is killed.

One group migrates from the classic protocol to KIP-848 and back while it consumes. No partition may have two owners, and
every acknowledged record must be consumed.
"""

import argparse
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from group import Group
from harness import Failed, any_broker, scratch_folder
from protocol import Connection

SETTINGS = {
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.heartbeat.interval.ms": 1000,
    "group.consumer.min.heartbeat.interval.ms": 1000,
    "offsets.topic.num.partitions": 3,
}


def scenario(broker, group):
    def expect(step, group_type):
        group.settle()
        with Connection(broker.port) as connection:
            types = [listed["GroupType"].lower() for listed in connection.call("ListGroups", 5)["Groups"]]
        if types != [group_type]:
            raise Failed(f"{step}: expected a {group_type} group, found {types}")
        print(f"{step}: {group_type} group of {', '.join(sorted(group.members))}", flush=True)

    def restart():
        broker.kill()
        broker.start()

    def restart_while_rebalancing(member, protocol):
        before = dict(group.owners)
        group.start(member, protocol)
        group.wait("a rebalance to begin", lambda: group.owners != before)
        restart()

    group.start("java-old", "classic")
    group.start("librdkafka-old", "classic")
    expect("started", "classic")
    restart_while_rebalancing("java-old2", "classic")
    expect("killed in a rebalance", "classic")

    group.start("java-new", "consumer")
    group.start("librdkafka-new", "consumer")
    expect("upgrading", "consumer")
    restart()
    expect("killed with both protocols", "consumer")
    group.stop("java-old", "java-old2", "librdkafka-old")
    expect("upgraded", "consumer")
    for member in ("librdkafka-new2", "java-new2"):
        restart_while_rebalancing(member, "consumer")
        expect("killed in a rebalance", "consumer")

    group.start("java-back", "classic")
    group.start("librdkafka-back", "classic")
    expect("downgrading", "consumer")
    group.stop("java-new", "java-new2", "librdkafka-new", "librdkafka-new2")
    expect("downgraded", "classic")
    restart()
    expect("killed after the downgrade", "classic")

    group.producer.stop()
    group.wait("every acknowledged record", lambda: group.producer.acknowledged <= set(group.consumed))
    group.stop(*group.members)
    repeated = len(group.consumed) - len(set(group.consumed))
    print(f"{len(group.producer.acknowledged)} records, none lost, {repeated} consumed twice")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", nargs="?", help="without it, the test runs against Apache Kafka")
    program = parser.parse_args().pillion
    with (
        scratch_folder() as folder,
        any_broker(program, folder, SETTINGS) as broker,
        Group(broker, folder, "orders") as group,
    ):
        scenario(broker, group)


if __name__ == "__main__":
    main()
