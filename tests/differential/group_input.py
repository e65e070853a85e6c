"""Invalid and unusual requests to consumer groups (KIP-848), share groups (KIP-932) and group configs."""

import struct

from harness import wait_for
from protocol import batch

from client import UNKNOWN_TOPIC_ID

CONSUMER, SHARE = "ConsumerGroupHeartbeat", "ShareGroupHeartbeat"
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)


def group_config(group, key, value, operation=0):
    configs = [{"Name": key, "Value": value, "ConfigOperation": operation}]
    return [{"ResourceType": 32, "ResourceName": group, "Configs": configs}]


def consumer_joins(admin):
    admin.create_topics("joins")
    valid = {"MemberId": "m", "RebalanceTimeoutMs": 30000, "SubscribedTopicNames": ["joins"], "TopicPartitions": []}
    changes = [{}, {"GroupId": ""}, {"GroupId": " "}, {"MemberId": ""}, {"InstanceId": ""}, {"RackId": ""}]
    changes += [{"RebalanceTimeoutMs": -1}, {"SubscribedTopicNames": None}, {"SubscribedTopicNames": []}]
    changes += [{"SubscribedTopicNames": ["a b"]}, {"TopicPartitions": None}]
    changes += [{"TopicPartitions": [{"TopicId": UNKNOWN_TOPIC_ID, "Partitions": [0]}]}]
    changes += [{"ServerAssignor": name} for name in ("range", "uniform", "sticky", "")]
    changes += [{"MemberEpoch": epoch} for epoch in (1, -1, -2, -3)] + [{"MemberEpoch": -2, "InstanceId": "i"}]
    patterns = ["", "joi.*", "[", "(a", "*", "a{2,1}", "a{1001}", r"(a)\1", "(?=a)", "(?i)J.*", r"\Qa.b\E", r"\pL+"]
    changes += [{"SubscribedTopicRegex": pattern} for pattern in [*patterns, "(a+)+b", "(?P<n>a)", "a{,2}", "a++"]]
    for number, change in enumerate(changes):
        admin.ask(f"joining with {change}", CONSUMER, **{"GroupId": f"joins-{number}"} | valid | change)
    admin.ask("joining without a member id", CONSUMER, 0, **valid | {"GroupId": "joins", "MemberId": ""})


def consumer_epochs(admin):
    ask, (topic_id,) = admin.ask, admin.create_topics("epochs")
    group = {"GroupId": "epochs"}
    epoch = admin.join(CONSUMER, "epochs", "m", "epochs")
    topics = [{"Name": "epochs", "Partitions": [{"CommittedOffset": 1}]}]
    producer = admin.must("InitProducerId", TransactionalId="epochs", TransactionTimeoutMs=900000)
    txn = {"TransactionalId": "epochs"} | {key: producer[key] for key in ("ProducerId", "ProducerEpoch")}
    for case, member, at in [
        ("current epoch", "m", epoch),
        ("old epoch", "m", 0),
        ("future epoch", "m", epoch + 5),
        ("unknown member", "x", epoch),
        ("no member", "", -1),
    ]:
        commit = {**group, "MemberId": member, "GenerationIdOrMemberEpoch": at, "Topics": topics}
        for version in (8, 9):
            ask(f"consumer group, {case}", "OffsetCommit", version, **commit)
        ask(f"consumer group, {case}", "TxnOffsetCommit", 5, **txn, **commit)
        fetch = {**group, "MemberId": member or None, "MemberEpoch": at, "Topics": None}
        ask(f"consumer group, {case}", "OffsetFetch", 9, Groups=[fetch])
    admin.must("EndTxn", **txn, Committed=True)
    owned = [{"TopicId": topic_id, "Partitions": [0]}]
    ask("current epoch", CONSUMER, **group, MemberId="m", MemberEpoch=epoch, TopicPartitions=owned)
    ask("future epoch", CONSUMER, **group, MemberId="m", MemberEpoch=epoch + 5)
    ask("unknown member of a group", CONSUMER, **group, MemberId="x", MemberEpoch=epoch)
    ask("unknown member leaves", CONSUMER, **group, MemberId="x", MemberEpoch=-1)
    ask("consumer group with members", "DeleteGroups", GroupsNames=["epochs"])
    ask("subscribed topic", "OffsetDelete", **group, Topics=[{"Name": "epochs", "Partitions": [{}]}])
    ask("consumer group", "Heartbeat", **group, MemberId="m", GenerationId=epoch)
    ask("leaving", CONSUMER, **group, MemberId="m", MemberEpoch=-1, show=lambda response: response["MemberEpoch"])
    ask("after leaving", CONSUMER, **group, MemberId="m", MemberEpoch=epoch)
    ask("empty consumer group", "DeleteGroups", GroupsNames=["epochs"])


def static_members(admin):
    admin.create_topics("static")
    epoch = admin.join(CONSUMER, "static", "m", "static", InstanceId="i")
    joining = {"RebalanceTimeoutMs": 30000, "SubscribedTopicNames": ["static"], "TopicPartitions": []}
    for case, member, instance, at, fields in [
        ("instance in use", "n", "i", 0, joining),
        ("wrong member id", "n", "i", epoch, {}),
        ("unknown instance", "m", "j", epoch, {}),
        ("wrong member leaves", "n", "i", -2, {}),
        ("leaving for a while", "m", "i", -2, {}),
        ("replacement", "n", "i", 0, joining),
        ("replaced member", "m", "i", epoch, {}),
    ]:
        identity = {"GroupId": "static", "MemberId": member, "InstanceId": instance, "MemberEpoch": at}
        admin.ask(f"static, {case}", CONSUMER, **identity, **fields)
    for instance in ("j", "i"):
        admin.ask(f"static, {instance}", "LeaveGroup", GroupId="static", Members=[{"GroupInstanceId": instance}])


def group_types(admin):
    """The APIs of each type of group, on groups of the other types."""
    ask, _ = admin.ask, admin.create_topics("types", "kept")
    subscription = struct.pack(">hih5si", 0, 1, 5, b"types", -1)
    classic = {"SessionTimeoutMs": 300000, "RebalanceTimeoutMs": 30000, "ProtocolType": "consumer"}
    classic["Protocols"] = [{"Name": "range", "Metadata": subscription}]
    admin.must("JoinGroup", 3, **classic | {"ProtocolType": "connect"}, GroupId="type-connect")
    admin.join(CONSUMER, "type-consumer", "m", "types")
    admin.join(SHARE, "type-share", "m", "types")
    commit = [{"Name": "types", "Partitions": [{"CommittedOffset": 1}]}]
    admin.must("OffsetCommit", 9, GroupId="type-offsets", Topics=[commit[0] | {"Name": "kept"}])

    def listed(response):
        groups = [group for group in response["Groups"] if group["GroupId"].startswith("type-")]
        return sorted((g["GroupId"], g["GroupType"], g["ProtocolType"], g["GroupState"]) for g in groups)

    for types in ([], ["classic"], ["Consumer"], ["share"], ["other"]):
        ask(f"types {types}", "ListGroups", TypesFilter=types, show=listed)
    for group in ("type-connect", "type-consumer", "type-share", "type-offsets", ""):
        case, joining = f"on {group!r}", {"GroupId": group, "MemberId": "n", "SubscribedTopicNames": ["types"]}
        ask(case, "DescribeGroups", Groups=[group])
        ask(case, "ConsumerGroupDescribe", GroupIds=[group])
        ask(case, "ShareGroupDescribe", GroupIds=[group])
        ask(case, "OffsetCommit", 9, GroupId=group, Topics=commit)
        ask(case, "OffsetFetch", 9, Groups=[{"GroupId": group, "Topics": None}])
        ask(case, "OffsetDelete", GroupId=group, Topics=[{"Name": "types", "Partitions": [{}]}])
        ask(case, "DescribeShareGroupOffsets", Groups=[{"GroupId": group, "Topics": None}])
        ask(case, "AlterShareGroupOffsets", GroupId=group, Topics=[{"TopicName": "types", "Partitions": [{}]}])
        ask(case, "DeleteShareGroupOffsets", GroupId=group, Topics=[{"TopicName": "types"}])
        ask(case, SHARE, **joining)
        ask(case, CONSUMER, **joining, RebalanceTimeoutMs=30000, TopicPartitions=[])
        ask(case, "JoinGroup", **classic, GroupId=group)
        ask(f"{case}, another protocol type", "JoinGroup", **classic | {"ProtocolType": "other"}, GroupId=group)
        ask(case, "DeleteGroups", GroupsNames=[group])


def share_members(admin):
    admin.create_topics("members")
    epoch = admin.join(SHARE, "members", "m", "members")
    everything = [{"GroupId": "members", "Topics": None}]
    admin.ask("before the first fetch", "DescribeShareGroupOffsets", Groups=everything, show=lag)
    valid = {"GroupId": "members", "MemberId": "n", "SubscribedTopicNames": ["members"]}
    changes = [{"MemberId": ""}, {"MemberId": "x" * 37}, {"RackId": ""}]
    changes += [{"SubscribedTopicNames": names} for names in (None, [])]
    changes += [{"MemberId": "x", "MemberEpoch": at} for at in (1, -1, -2)]
    changes += [{"GroupId": "no-members", "MemberEpoch": at} for at in (1, -1)]
    admin.ask("future epoch", SHARE, GroupId="members", MemberId="m", MemberEpoch=epoch + 5)
    for change in changes:
        admin.ask(f"{change}", SHARE, **valid | change)


class ShareSession:
    """A member of a new share group that has acquired the offsets 0 to 9 of a new topic."""

    def __init__(self, admin, name, configs=()):
        self.admin, self.name, self.epoch = admin.as_user(admin.user), name, 0
        for key, value in [("share.auto.offset.reset", "earliest"), *configs]:
            admin.must("IncrementalAlterConfigs", Resources=group_config(name, key, value))
        (self.topic_id,) = admin.create_topics(name, records=10)
        admin.join(SHARE, name, "m", name)
        wait_for("records", lambda: acquired(self.admin.must("ShareFetch", **self.fetch())), 30, 0.02)

    def acknowledge(self, *batches, partition=0):
        """Returns the session's next request, with acknowledgements given as first offset, last offset and types."""
        batches = [
            {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types} for first, last, *types in batches
        ]
        topics = [
            {"TopicId": self.topic_id, "Partitions": [{"PartitionIndex": partition, "AcknowledgementBatches": batches}]}
        ]
        self.epoch += 1
        return {"GroupId": self.name, "MemberId": "m", "ShareSessionEpoch": self.epoch - 1, "Topics": topics}

    def fetch(self, *batches, partition=0):
        return self.acknowledge(*batches, partition=partition) | {
            "MaxRecords": 100,
            "BatchSize": 100,
            "MaxWaitMs": 200,
            "MinBytes": 1,
        }


def acquired(response):
    """Returns the delivery count of each acquired offset."""
    ranges = [one for topic in response["Responses"] for p in topic["Partitions"] for one in p["AcquiredRecords"]]
    return {at: one["DeliveryCount"] for one in ranges for at in range(one["FirstOffset"], one["LastOffset"] + 1)}


def lag(response):
    """The start offset is not compared, because Kafka reports the last one that it stored."""
    partitions = [p for group in response["Groups"] for topic in group["Topics"] for p in topic["Partitions"]]
    return [partition["Lag"] for partition in partitions]


def acknowledgements(admin):
    session = ShareSession(admin, "acks")
    ask = session.admin.ask
    for case, batches in {
        "reversed range": [(3, 1, ACCEPT)],
        "overlapping": [(0, 3, ACCEPT), (2, 5, ACCEPT)],
        "descending": [(4, 5, ACCEPT), (0, 1, ACCEPT)],
        "no types": [(0, 1)],
        "too few types": [(0, 2, ACCEPT, ACCEPT)],
        "unknown type": [(0, 0, 9)],
        "negative type": [(0, 0, -1)],
        "renew without the flag": [(0, 0, RENEW)],
        "beyond the end": [(50, 60, ACCEPT)],
        "partly beyond the end": [(8, 60, ACCEPT)],
        "negative offsets": [(-5, -2, ACCEPT)],
        "no batches": [],
        "accept": [(1, 1, ACCEPT)],
        "accept again": [(1, 1, ACCEPT)],
        "valid, then accepted": [(0, 0, REJECT), (1, 1, ACCEPT)],
        "mixed types": [(2, 5, RELEASE, REJECT, GAP, ACCEPT)],
        "accept a released record": [(2, 2, ACCEPT)],
        "accept the first": [(0, 0, ACCEPT)],
        "below the start offset": [(0, 0, ACCEPT)],
        "sharing one offset": [(6, 7, ACCEPT), (7, 8, ACCEPT)],
    }.items():
        ask(case, "ShareAcknowledge", **session.acknowledge(*batches))
    ask("renew", "ShareAcknowledge", **session.acknowledge((9, 9, RENEW)), IsRenewAck=True)
    ask("renew", "ShareAcknowledge", 1, **session.acknowledge((9, 9, RENEW)))
    ask("missing partition", "ShareAcknowledge", **session.acknowledge((0, 0, ACCEPT), partition=7))
    ask("after a release", "ShareFetch", **session.fetch(), show=acquired)
    ask("overlapping", "ShareFetch", **session.fetch((6, 8, ACCEPT), (6, 9, ACCEPT)), show=acquired)
    ask("missing partition", "ShareFetch", **session.fetch(partition=7))
    ask("renew with a wait", "ShareFetch", **session.fetch((9, 9, RENEW)), IsRenewAck=True)
    other = {"MemberId": "n", "ShareSessionEpoch": 0}
    ask("second member", "ShareFetch", **session.fetch() | other, show=acquired)
    ask(
        "another member's record",
        "ShareAcknowledge",
        **session.acknowledge((9, 9, ACCEPT)) | other | {"ShareSessionEpoch": 1},
    )


def share_sessions(admin):
    session = ShareSession(admin, "sessions")
    ask = session.admin.ask
    for api, request in [("ShareFetch", session.fetch()), ("ShareAcknowledge", session.acknowledge((0, 0, ACCEPT)))]:
        changes = [{"ShareSessionEpoch": 99}, {"ShareSessionEpoch": -2}, {"GroupId": None}]
        changes += [{"MemberId": member, "ShareSessionEpoch": 1} for member in (None, "", "x", "x" * 37)]
        for change in [*changes, {"MemberId": "x", "ShareSessionEpoch": -1}]:
            ask(f"{change}", api, **request | change)
    session.epoch -= 2
    ask("opening a session", "ShareAcknowledge", **session.acknowledge((0, 0, ACCEPT)) | {"ShareSessionEpoch": 0})
    ask("opening with acknowledgements", "ShareFetch", **session.fetch((0, 0, ACCEPT)) | {"ShareSessionEpoch": 0})
    ask("closing", "ShareAcknowledge", **session.acknowledge((0, 4, ACCEPT)) | {"ShareSessionEpoch": -1})
    ask("after closing", "ShareFetch", **session.fetch())
    session.epoch = 0
    released = wait_for("the release", lambda: acquired(session.admin.must("ShareFetch", **session.fetch())), 20)
    admin.record("ShareFetch records that the closed session held", released)


def share_offsets(admin):
    session = ShareSession(admin, "attempts", [("share.delivery.count.limit", "2")])
    ask, group = session.admin.ask, {"GroupId": "attempts"}

    def describe(case):
        ask(case, "DescribeShareGroupOffsets", Groups=[group | {"Topics": None}], show=lag)

    def alter(case, offset, partition=0):
        partitions = [{"PartitionIndex": partition, "StartOffset": offset}]
        ask(case, "AlterShareGroupOffsets", **group, Topics=[{"TopicName": "attempts", "Partitions": partitions}])

    for attempt in (1, 2):
        session.admin.must("ShareAcknowledge", **session.acknowledge((0, 9, RELEASE)))
        ask(f"after release {attempt} of 2", "ShareFetch", **session.fetch(), show=acquired)
    data = [{"Name": "attempts", "PartitionData": [{"Records": batch([b"value"] * 5)}]}]
    admin.must("Produce", 12, Acks=-1, TimeoutMs=30000, TopicData=data)
    ask("record limit", "ShareFetch", **session.fetch() | {"MaxRecords": 2, "ShareAcquireMode": 1}, show=acquired)
    session.admin.must("ShareAcknowledge", **session.acknowledge((10, 11, ACCEPT)) | {"ShareSessionEpoch": -1})
    describe("after acknowledgements")
    admin.must(SHARE, **group, MemberId="m", MemberEpoch=-1)
    alter("missing partition", 0, partition=7)
    alter("rewinding", 3)
    describe("after rewinding")
    for case in ("deleting", "deleting again"):
        ask(case, "DeleteShareGroupOffsets", **group, Topics=[{"TopicName": "attempts"}])
    describe("after deleting")
    ask("empty share group", "DeleteGroups", GroupsNames=["attempts"])
    alter("deleted group", 3)


def added_share_partition(admin):
    session = ShareSession(admin, "growing")
    admin.must("IncrementalAlterConfigs", Resources=group_config("growing", "share.auto.offset.reset", "latest"))
    admin.must("CreatePartitions", Topics=[{"Name": "growing", "Count": 2, "Assignments": None}], TimeoutMs=30000)
    data = [{"Name": "growing", "PartitionData": [{"Index": 1, "Records": batch([b"value"] * 3)}]}]
    admin.until_ok("Produce", 12, Acks=-1, TimeoutMs=30000, TopicData=data)
    member = {"GroupId": "growing", "MemberId": "m", "MemberEpoch": 0, "SubscribedTopicNames": ["growing"]}

    def is_assigned():
        topics = (admin.must(SHARE, **member)["Assignment"] or {}).get("TopicPartitions", [])
        return any(1 in topic["Partitions"] for topic in topics)

    wait_for("the new partition", is_assigned, 30, 0.1)
    admin.ask("first fetch", "ShareFetch", **session.fetch(partition=1) | {"MaxWaitMs": 10000}, show=acquired)


def group_configs(admin):
    values = {
        "consumer.session.timeout.ms": ["50000", "1", "9999999", "x", ""],
        "consumer.heartbeat.interval.ms": ["6000", "1", "50000"],
        "share.session.timeout.ms": ["50000", "1"],
        "share.heartbeat.interval.ms": ["6000", "1"],
        "share.record.lock.duration.ms": ["20000", "1", "9999999"],
        "share.delivery.count.limit": ["3", "1", "99"],
        "share.partition.max.record.locks": ["500", "1"],
        "share.renew.acknowledge.enable": ["false", "x"],
        "share.auto.offset.reset": [
            "earliest",
            "EARLIEST",
            "none",
            "by_duration:PT1H",
            "by_duration:-PT1H",
            "by_duration",
        ],
        "share.isolation.level": ["read_committed", "x"],
        "errors.deadletterqueue.topic.name": ["dlq.a", "__a", ""],
        "errors.deadletterqueue.copy.record.enable": ["true", "x"],
        "unknown.key": ["1"],
    }
    api = "IncrementalAlterConfigs"
    for key, candidates in values.items():
        for value in candidates:
            admin.ask(f"group {key}={value}", api, Resources=group_config("configs", key, value), ValidateOnly=True)
    key = "share.isolation.level"
    admin.ask("group without a name", api, Resources=group_config("", key, "read_committed"))
    for case, value, operation in [
        ("null", None, 0),
        ("append", "x", 2),
        ("delete", None, 1),
        ("set", "read_committed", 0),
    ]:
        admin.ask(f"group, {case}", api, Resources=group_config("configs", key, value, operation))
    admin.settle()

    def shown(response):
        return [(c["Value"], c["ConfigSource"]) for result in response["Results"] for c in result["Configs"]]

    for group, name in [("configs", name) for name in values] + [("", key)]:
        resource = {"ResourceType": 32, "ResourceName": group, "ConfigurationKeys": [name]}
        admin.ask(f"group {group!r} {name}", "DescribeConfigs", Resources=[resource], show=shown)


SCENARIOS = [consumer_joins, consumer_epochs, static_members, group_types, share_members, acknowledgements]
SCENARIOS += [share_sessions, share_offsets, added_share_partition, group_configs]
