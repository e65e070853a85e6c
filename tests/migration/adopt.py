"""Pillion takes over the directory and server.properties of a secured Apache Kafka, and gives the directory back.

The directory has a SCRAM user, ACLs, a quota, a KIP-848 group, a share group and a group config. Each broker in turn must
find the groups as its predecessor left them, and then advances them.
"""

import argparse
import sys
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(TESTS / "peers"), str(TESTS / "differential")]

from group_input import ACCEPT, CONSUMER, REJECT, SHARE, ShareSession, acquired
from harness import KAFKA_DEFAULTS, Broker, Failed, kafka_broker, scratch_folder, wait_for
from protocol import Connection, scram_credential
from security import ADMIN, AUTHORIZER, SUPER_USERS, sasl_settings

from client import Client, summary

SETTINGS = {**sasl_settings("SASL_PLAINTEXT"), **AUTHORIZER, **SUPER_USERS}
# The members stay in their groups however slowly the brokers start.
for kind in ("consumer", "share"):
    SETTINGS |= {f"group.{kind}.session.timeout.ms": 900000, f"group.{kind}.max.session.timeout.ms": 900000}
SETTINGS |= {"offsets.topic.num.partitions": 3, "share.coordinator.state.topic.num.partitions": 3}


class Directory:
    """What the brokers must remember."""

    def __init__(self, admin):
        self.admin, self.offset, self.unacknowledged = admin, 0, set(range(10))
        admin.create_topics("orders", "secret")
        admin.must("AlterUserScramCredentials", Upsertions=[scram_credential("alice", "right")])
        read = {"ResourceType": 2, "Principal": "User:alice", "Host": "*", "Operation": 3, "PermissionType": 3}
        deny = read | {"ResourceName": "sec", "ResourcePatternType": 4, "Operation": 2, "PermissionType": 2}
        admin.must("CreateAcls", Creations=[read | {"ResourceName": "*"}, deny])
        quota = {
            "Entity": [{"EntityType": "user", "EntityName": "alice"}],
            "Ops": [{"Key": "consumer_byte_rate", "Value": 5e6}],
        }
        admin.must("AlterClientQuotas", Entries=[quota])
        admin.must("FindCoordinator", CoordinatorKeys=["billing"])
        self.epoch = admin.join(CONSUMER, "billing", "m", "orders")
        self.queue = ShareSession(admin, "queue", [("share.delivery.count.limit", "10")])

    def advance(self, *acknowledgements):
        """Commits the next offset, acknowledges some records and releases the others."""
        self.offset += 1
        topics = [{"Name": "orders", "Partitions": [{"CommittedOffset": self.offset}]}]
        member = {"GroupId": "billing", "MemberId": "m", "GenerationIdOrMemberEpoch": self.epoch}
        self.admin.must("OffsetCommit", 9, **member, Topics=topics)
        self.queue.admin.must(
            "ShareAcknowledge", **self.queue.acknowledge(*acknowledgements) | {"ShareSessionEpoch": -1}
        )
        self.unacknowledged -= {at for first, last, _ in acknowledgements for at in range(first, last + 1)}
        self.admin.close()
        self.queue.admin.close()

    def check(self, broker):
        def expect(what, actual, expected):
            if actual != expected:
                raise Failed(f"{broker}: {what}: expected {expected}, found {actual}")

        admin = self.admin
        admin.until_ok("ListOffsets", ReplicaId=-1, Topics=[{"Name": "queue", "Partitions": [{"Timestamp": -1}]}])
        with Connection(admin.port) as alice:
            expect("the SCRAM login", summary(alice.log_in("alice", "right", "SCRAM-SHA-256")), "ok")
            response = alice.call("Metadata", 12, Topics=[{"Name": "orders"}, {"Name": "secret"}])
            expect("the ACLs", summary(response), "Topics[secret]=TopicAuthorizationFailed")
        quotas = [
            value["Value"] for entry in admin.must("DescribeClientQuotas")["Entries"] for value in entry["Values"]
        ]
        expect("the quota", quotas, [5e6])
        resource = {"ResourceType": 32, "ResourceName": "queue", "ConfigurationKeys": ["share.auto.offset.reset"]}
        configs = admin.must("DescribeConfigs", Resources=[resource])["Results"][0]["Configs"]
        expect("the group config", [config["Value"] for config in configs], ["earliest"])

        (group,) = admin.must("ConsumerGroupDescribe", GroupIds=["billing"])["Groups"]
        members = [
            (one["MemberId"], one["MemberEpoch"], len(one["Assignment"]["TopicPartitions"])) for one in group["Members"]
        ]
        expect("the consumer group", members, [("m", self.epoch, 1)])
        self.epoch = admin.must(CONSUMER, GroupId="billing", MemberId="m", MemberEpoch=self.epoch)["MemberEpoch"]
        (topic,) = admin.must("OffsetFetch", 7, GroupId="billing", Topics=None)["Topics"]
        expect("the committed offset", topic["Partitions"][0]["CommittedOffset"], self.offset)

        (group,) = admin.must("ShareGroupDescribe", GroupIds=["queue"])["Groups"]
        expect("the share group", [one["MemberId"] for one in group["Members"]], ["m"])
        admin.must(SHARE, GroupId="queue", MemberId="m", MemberEpoch=group["Members"][0]["MemberEpoch"])
        self.queue.epoch = 0
        records = set()

        def fetch_more():
            # Records that were delivered several times come in smaller sets.
            records.update(acquired(self.queue.admin.must("ShareFetch", **self.queue.fetch())))
            return records >= self.unacknowledged

        wait_for("the unacknowledged records", fetch_more)
        fetch_more()
        expect("the unacknowledged records", records, self.unacknowledged)
        print(f"{broker} has the user, the ACLs, the quota and both groups", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=Path)
    program = parser.parse_args().pillion.resolve()
    with scratch_folder() as folder, kafka_broker(folder, SETTINGS, protocol="SASL_PLAINTEXT") as kafka:
        directory = Directory(Client(kafka.port, ADMIN, {}))
        directory.advance((0, 1, ACCEPT), (5, 5, REJECT))
        kafka.stop()
        command = [program, "broker", "--config", folder / "server.properties", "--data-dir", folder / "data"]
        command += [f"--set={key}={value}" for key, value in KAFKA_DEFAULTS.items()]
        with Broker(
            "pillion's broker", [*command, "--set", "log.min.free.bytes=0"], folder, "127.0.0.1", kafka.port
        ) as pillion:
            directory.check("pillion")
            directory.advance((2, 2, ACCEPT), (7, 7, ACCEPT))
            pillion.kill()
            pillion.start()
            directory.check("pillion after SIGKILL")
            directory.advance((9, 9, ACCEPT))
        kafka.start()
        directory.check("Kafka")


if __name__ == "__main__":
    main()
