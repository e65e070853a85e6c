"""Every API, asked by users with different ACLs about existing and missing resources.

Each user has resources of its own, whose names start with the user's name and a dot. `other` is a topic, a group and a
transactional id that no prefixed ACL covers.
"""

from protocol import batch, scram_credential

from client import UNKNOWN_TOPIC_ID, walk

TYPES = {"topic": 2, "group": 3, "cluster": 4, "txn": 5}
OPERATIONS = [
    "Unknown",
    "Any",
    "All",
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "ClusterAction",
    "DescribeConfigs",
    "AlterConfigs",
]
OPERATIONS += ["IdempotentWrite"]
EVERYTHING = "topicAll_groupAll_txnAll_clusterAll"
# A user's name lists its ACLs.
USERS = [
    "none",
    *(
        f"topic{name}"
        for name in ["Describe", "Read", "Write", "Create", "Delete", "Alter", "DescribeConfigs", "AlterConfigs"]
    ),
    *(f"group{name}" for name in ["Describe", "Read", "Delete", "DescribeConfigs", "AlterConfigs"]),
    *(f"cluster{name}" for name in ["Describe", "Create", "Alter", "ClusterAction", "DescribeConfigs", "AlterConfigs"]),
    *["clusterIdempotentWrite", "txnDescribe", "txnWrite"],
    *["groupAll_topicDescribe", "groupRead_topicRead", "groupDescribe_topicDescribe", "groupDelete_topicRead"],
    *["txnWrite_topicWrite", "txnWrite_topicDescribe", "txnWrite_groupRead", "txnWrite_groupRead_topicRead"],
    *["topicCreate_topicDescribe", "clusterCreate_topicDescribe", "topicWrite_denytopicWrite"],
    "everything",
    *(
        f"everything_deny{name}"
        for name in ["topicAll", "topicDescribe", "topicRead", "groupAll", "txnAll", "clusterAll"]
    ),
    "everything_elsewhere",
]


def acls(user):
    """Returns the ACLs that a user's name lists. `elsewhere` restricts them to a host that is not this one."""
    host = "127.0.0.2" if user.endswith("elsewhere") else "*"
    for word in user.replace("everything", EVERYTHING).split("_"):
        for kind, resource_type in TYPES.items():
            if word.removeprefix("deny").startswith(kind):
                yield {
                    "ResourceType": resource_type,
                    "ResourceName": "kafka-cluster" if kind == "cluster" else f"{user}.",
                    "ResourcePatternType": 3 if kind == "cluster" else 4,
                    "Principal": f"User:{user}",
                    "Host": host,
                    "Operation": OPERATIONS.index(word.partition(kind)[2]),
                    "PermissionType": 2 if word.startswith("deny") else 3,
                }


def listed(client, field):
    """Shows which of the user's own resources a listing contains, and whether it contains `other`."""

    def show(response):
        names = {str(value).removeprefix(f"{client.user}.") for _, name, value in walk(response) if name == field}
        return sorted(names & {"other", "topic", "group", "txn"})

    return show


def commit(admin, group, topic):
    admin.must("OffsetCommit", 9, GroupId=group, Topics=[{"Name": topic, "Partitions": [{"CommittedOffset": 1}]}])


def prepare(admin):
    """Creates the ACLs and each user's topic. Returns the topics' ids by user."""
    admin.must("CreateAcls", Creations=[acl for user in USERS for acl in acls(user)])
    ids = admin.create_topics(*(f"{user}.topic" for user in USERS), "other")
    admin.must("FindCoordinator", KeyType=0, CoordinatorKeys=["other"])
    admin.must("FindCoordinator", KeyType=1, CoordinatorKeys=["other"])
    commit(admin, "other", "other")
    admin.must("InitProducerId", TransactionalId="other", TransactionTimeoutMs=900000)
    return dict(zip(USERS, ids))


def topics_of(client, topic_id):
    return [("existing", f"{client.user}.topic", topic_id), ("missing", f"{client.user}.missing", UNKNOWN_TOPIC_ID)]


def records(_, client, topic_id):
    ask = client.ask
    for case, name, uuid in topics_of(client, topic_id):
        for version in (12, 13):
            data = [{"Name": name, "TopicId": uuid, "PartitionData": [{"Records": batch([b"value"])}]}]
            ask(case, "Produce", version, Acks=-1, TimeoutMs=30000, TopicData=data)
        topics = [{"Topic": name, "TopicId": uuid, "Partitions": [{"PartitionMaxBytes": 1000}]}]
        for version in (12, 18):
            ask(case, "Fetch", version, Topics=topics)
        ask(f"{case}, opening a session", "Fetch", Topics=topics, SessionEpoch=0)
        if "cluster" not in client.user and "everything" not in client.user:
            ask(f"{case}, as a replica", "Fetch", 12, Topics=topics, ReplicaId=7)
        ask(case, "ListOffsets", ReplicaId=-1, Topics=[{"Name": name, "Partitions": [{"Timestamp": -1}]}])
        ask(case, "OffsetForLeaderEpoch", ReplicaId=-1, Topics=[{"Topic": name, "Partitions": [{}]}])
        ask(case, "DescribeProducers", Topics=[{"Name": name, "PartitionIndexes": [0]}])
        ask(case, "DeleteRecords", Topics=[{"Name": name, "Partitions": [{"Offset": 0}]}], TimeoutMs=30000)
    both = [{"Name": name, "PartitionData": [{"Records": batch([b"v"])}]} for name in (f"{client.user}.topic", "other")]
    ask("own and other", "Produce", 12, Acks=-1, TimeoutMs=30000, TopicData=both)


def metadata(_, client, topic_id):
    ask = client.ask
    options = {"AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True}

    def reveals(response):
        return [(any(topic["TopicId"]), len(topic["Partitions"])) for topic in response["Topics"]]

    for case, name, uuid in topics_of(client, topic_id):
        ask(case, "Metadata", Topics=[{"Name": name}], show=reveals, **options)
        ask(f"{case}, by id", "Metadata", Topics=[{"Name": None, "TopicId": uuid}], show=reveals, **options)
        ask(case, "DescribeTopicPartitions", Topics=[{"Name": name}], show=reveals)
    ask("creating a topic", "Metadata", Topics=[{"Name": f"{client.user}.automatic"}])
    ask("all topics", "Metadata", Topics=None, show=listed(client, "Name"))
    ask("cluster operations", "Metadata", 10, Topics=[], IncludeClusterAuthorizedOperations=True)
    everything = client.call("DescribeTopicPartitions")
    client.record("DescribeTopicPartitions all topics", listed(client, "Name")(everything))


def topic_administration(admin, client, topic_id):
    ask, user = client.ask, client.user
    _, doomed_id = admin.create_topics(f"{user}.doomed", f"{user}.doomed-by-id")

    def has_configs(response):
        return [bool(topic["Configs"]) for topic in response["Topics"]]

    for case, name in [("existing", "topic"), ("new", "new"), ("invalid name", "a b")]:
        topics = [{"Name": f"{user}.{name}", "NumPartitions": 1, "ReplicationFactor": 1}]
        ask(case, "CreateTopics", Topics=topics, show=has_configs)
    for case, name, _ in topics_of(client, topic_id):
        topics = [{"Name": name, "Count": 2, "Assignments": None}]
        ask(case, "CreatePartitions", Topics=topics, ValidateOnly=True, TimeoutMs=30000)
    for case, name, uuid in [("existing", "doomed", doomed_id), ("missing", "missing", UNKNOWN_TOPIC_ID)]:
        ask(case, "DeleteTopics", Topics=[{"Name": f"{user}.{name}"}], TimeoutMs=30000)
        ask(f"{case}, by id", "DeleteTopics", Topics=[{"TopicId": uuid}], TimeoutMs=30000)


def configs(_, client, __):
    ask, user = client.ask, client.user
    for case, kind, name, key in [
        ("existing topic", 2, f"{user}.topic", "retention.ms"),
        ("missing topic", 2, f"{user}.missing", "retention.ms"),
        ("group", 32, f"{user}.group", "consumer.session.timeout.ms"),
        ("broker", 4, "1", None),
        ("broker logger", 8, "1", None),
    ]:
        resource = {"ResourceType": kind, "ResourceName": name}
        ask(case, "DescribeConfigs", Resources=[resource | {"ConfigurationKeys": None}])
        resource["Configs"] = [{"Name": key, "Value": "50000"}] if key else []
        for api in ("AlterConfigs", "IncrementalAlterConfigs"):
            ask(case, api, Resources=[resource], ValidateOnly=True)
    ask("topics", "ListConfigResources", ResourceTypes=[2], show=listed(client, "ResourceName"))


def cluster(_, client, __):
    ask, topic = client.ask, f"{client.user}.topic"
    ask("", "ApiVersions", ClientSoftwareName="test", ClientSoftwareVersion="1")
    ask("", "DescribeCluster", IncludeClusterAuthorizedOperations=True)
    ask("", "DescribeQuorum", Topics=[{"TopicName": "__cluster_metadata", "Partitions": [{}]}])
    ask("", "DescribeLogDirs", Topics=None, show=listed(client, "Name"))
    ask("", "AlterReplicaLogDirs", Dirs=[{"Path": "/missing", "Topics": [{"Name": topic, "Partitions": [0]}]}])
    ask("", "ElectLeaders", TopicPartitions=[{"Topic": topic, "Partitions": [0]}])
    ask("", "AlterPartitionReassignments", Topics=[{"Name": topic, "Partitions": [{"Replicas": [1]}]}])
    ask("", "ListPartitionReassignments")
    ask("", "UpdateFeatures", FeatureUpdates=[{"Feature": "missing", "MaxVersionLevel": 1}], ValidateOnly=True)
    marker = {"ProducerId": 999999, "Topics": [{"Name": f"{client.user}.missing", "PartitionIndexes": [0]}]}
    ask("", "WriteTxnMarkers", Markers=[marker])


def security(_, client, __):
    ask, name = client.ask, f"{client.user}.subject"
    entry = {"Operation": 3, "PermissionType": 3}
    acl = {"ResourceType": 2, "ResourceName": name, "Principal": "User:nobody", "Host": "*"}
    matching = {"ResourceTypeFilter": 2, "ResourceNameFilter": name, "PrincipalFilter": None, "HostFilter": None}
    ask("", "CreateAcls", Creations=[acl | entry])
    ask("", "DescribeAcls", **matching, **entry)
    ask("", "DeleteAcls", Filters=[matching | entry])
    quota = {"Entity": [{"EntityType": "user", "EntityName": name}], "Ops": [{"Key": "producer_byte_rate", "Value": 9}]}
    ask("", "AlterClientQuotas", Entries=[quota])
    ask("", "DescribeClientQuotas")
    ask("", "AlterUserScramCredentials", Upsertions=[scram_credential(name, "password")])
    ask("missing user", "DescribeUserScramCredentials", Users=[{"Name": "nobody"}])


def offsets(admin, client, topic_id):
    ask, group, topic = client.ask, f"{client.user}.group", f"{client.user}.topic"
    commit(admin, group, topic)
    commit(admin, group, "other")
    for case, name, uuid in topics_of(client, topic_id):
        for version in (9, 10):
            topics = [{"Name": name, "TopicId": uuid, "Partitions": [{"CommittedOffset": 2}]}]
            ask(f"{case} topic", "OffsetCommit", version, GroupId=group, Topics=topics)
        topics = [{"Name": name, "PartitionIndexes": [0]}]
        groups = [{"GroupId": group, "Topics": [topics[0] | {"TopicId": uuid}]}]
        for version in (1, 7, 9, 10):
            ask(f"{case} topic", "OffsetFetch", version, GroupId=group, Topics=topics, Groups=groups)
    for case, name in [("existing", group), ("missing", f"{client.user}.missing")]:
        groups = [{"GroupId": name, "Topics": None}]
        ask(f"all topics, {case} group", "OffsetFetch", 9, Groups=groups, show=listed(client, "Name"))
        for topic_case, topic_name, _ in topics_of(client, topic_id):
            topics = [{"Name": topic_name, "Partitions": [{}]}]
            ask(f"{case} group, {topic_case} topic", "OffsetDelete", GroupId=name, Topics=topics)


def classic_groups(admin, client, _):
    ask, user = client.ask, client.user
    commit(admin, f"{user}.group", "other")
    ask("", "ListGroups", show=listed(client, "GroupId"))
    for case, kind, key in [("group", 0, f"{user}.group"), ("transaction", 1, f"{user}.txn")]:
        for version in (3, 6):
            ask(case, "FindCoordinator", version, KeyType=kind, Key=key, CoordinatorKeys=[key])
    for case, group in [("existing", f"{user}.group"), ("missing", f"{user}.missing")]:
        for version in (5, 6):
            ask(case, "DescribeGroups", version, Groups=[group], IncludeAuthorizedOperations=True)
        ask(case, "Heartbeat", GroupId=group, MemberId="stranger")
        ask(case, "SyncGroup", GroupId=group, MemberId="stranger", ProtocolType="consumer", ProtocolName="range")
        ask(case, "LeaveGroup", GroupId=group, Members=[{"MemberId": "stranger"}])
        ask(case, "DeleteGroups", GroupsNames=[group])
    protocol = {"ProtocolType": "test", "Protocols": [{"Name": "test"}]}
    ask("", "JoinGroup", GroupId=f"{user}.joined", SessionTimeoutMs=30000, RebalanceTimeoutMs=30000, **protocol)


def transactions(admin, client, topic_id):
    ask, user = client.ask, client.user
    txn, group = f"{user}.txn", f"{user}.txn-group"
    ask("idempotent", "InitProducerId", TransactionalId=None)
    ask("transactional", "InitProducerId", TransactionalId=txn, TransactionTimeoutMs=900000)
    response = admin.must("InitProducerId", TransactionalId=txn, TransactionTimeoutMs=900000)
    identity = {
        "TransactionalId": txn,
        "ProducerId": response["ProducerId"],
        "ProducerEpoch": response["ProducerEpoch"],
    }
    old_identity = {f"V3AndBelow{key}": value for key, value in identity.items()}
    own, missing = ({"Name": name, "Partitions": [0]} for _, name, _ in topics_of(client, topic_id))
    for case, topics in [
        ("existing", [own]),
        ("missing", [missing]),
        ("own and other", [own, own | {"Name": "other"}]),
    ]:
        ask(case, "AddPartitionsToTxn", 3, **old_identity, V3AndBelowTopics=topics)
    ask("as a broker", "AddPartitionsToTxn", Transactions=[identity | {"Topics": [own]}])
    admin.must("AddPartitionsToTxn", 3, **old_identity, V3AndBelowTopics=[own, own | {"Name": "other"}])
    data = {"Records": batch([b"value"], (identity["ProducerId"], identity["ProducerEpoch"]), transactional=True)}
    topics = [{"Name": own["Name"], "PartitionData": [data]}]
    ask("transactional", "Produce", 11, TransactionalId=txn, Acks=-1, TimeoutMs=30000, TopicData=topics)
    ask("", "AddOffsetsToTxn", **identity, GroupId=group)
    admin.must("AddOffsetsToTxn", **identity, GroupId=group)
    for case, name, uuid in topics_of(client, topic_id):
        for version in (4, 6):
            topics = [{"Name": name, "TopicId": uuid, "Partitions": [{"CommittedOffset": 1}]}]
            ask(case, "TxnOffsetCommit", version, **identity, GroupId=group, Topics=topics)
    for case, name in [("existing", txn), ("missing", f"{user}.missing")]:
        ask(case, "DescribeTransactions", TransactionalIds=[name], show=listed(client, "Topic"))
    ask("", "ListTransactions", show=listed(client, "TransactionalId"))
    ask("", "EndTxn", **identity, Committed=True)
    admin.must("InitProducerId", TransactionalId=txn, TransactionTimeoutMs=900000)


def consumer_groups(admin, client, topic_id):
    ask, group, api = client.ask, f"{client.user}.consumers", "ConsumerGroupHeartbeat"
    admin.join(api, group, "first", f"{client.user}.topic")
    for case, name in [("existing", group), ("missing", f"{client.user}.missing")]:
        ask(case, "ConsumerGroupDescribe", GroupIds=[name], IncludeAuthorizedOperations=True)
    joining = {"GroupId": group, "RebalanceTimeoutMs": 30000, "TopicPartitions": []}
    for case, name, _ in topics_of(client, topic_id):
        ask(f"{case} topic", api, **joining, MemberId=case, SubscribedTopicNames=[name])
    ask("regular expression", api, **joining, MemberId="pattern", SubscribedTopicRegex="other")
    ask("unknown member", api, GroupId=group, MemberId="stranger", MemberEpoch=5)


def share_groups(admin, client, topic_id):
    ask, group, api = client.ask, f"{client.user}.queue", "ShareGroupHeartbeat"
    admin.join(api, group, "first", f"{client.user}.topic")
    first_fetch = {"Topics": [{"TopicId": topic_id, "Partitions": [{}]}], "MaxRecords": 1, "BatchSize": 1}
    admin.must("ShareFetch", GroupId=group, MemberId="first", **first_fetch, MinBytes=1, MaxWaitMs=100)
    groups = [("existing", group), ("missing", f"{client.user}.missing")]
    for case, name in groups:
        ask(case, "ShareGroupDescribe", GroupIds=[name], IncludeAuthorizedOperations=True)
        everything = [{"GroupId": name, "Topics": None}]
        ask(
            f"all topics, {case} group",
            "DescribeShareGroupOffsets",
            Groups=everything,
            show=listed(client, "TopicName"),
        )
    for case, name, uuid in topics_of(client, topic_id):
        ask(f"{case} topic", api, GroupId=group, MemberId=case, SubscribedTopicNames=[name])
        member = {"GroupId": group, "MemberId": case}
        fetch = {"Topics": [{"TopicId": uuid, "Partitions": [{}]}], "MaxRecords": 10, "BatchSize": 10}
        ask(f"{case} topic", "ShareFetch", **member, **fetch)
        accept = {"AcknowledgementBatches": [{"FirstOffset": 900, "LastOffset": 900, "AcknowledgeTypes": [1]}]}
        topics = [{"TopicId": uuid, "Partitions": [accept]}]
        ask(f"{case} topic, acknowledging", "ShareFetch", **member, **fetch | {"Topics": topics}, ShareSessionEpoch=1)
        ask(f"{case} topic", "ShareAcknowledge", **member, Topics=topics, ShareSessionEpoch=2)
        topics = [{"TopicName": name, "Partitions": [0]}]
        ask(f"{case} topic", "DescribeShareGroupOffsets", Groups=[{"GroupId": group, "Topics": topics}])
    for member in ("first", "existing", "missing"):
        admin.call(api, GroupId=group, MemberId=member, MemberEpoch=-1)
    for case, name, _ in topics_of(client, topic_id):
        topics = [{"TopicName": name, "Partitions": [{"StartOffset": 1}]}]
        ask(f"{case} topic", "AlterShareGroupOffsets", GroupId=group, Topics=topics)
        ask(f"{case} topic", "DeleteShareGroupOffsets", GroupId=group, Topics=[{"TopicName": name}])


FAMILIES = [records, metadata, topic_administration, configs, cluster, security, offsets, classic_groups, transactions]
FAMILIES += [consumer_groups, share_groups]
