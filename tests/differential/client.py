"""A logged-in client that records a summary of each response, so that two brokers' answers can be compared."""

import functools
import re
import time
from pathlib import Path

from harness import Failed, wait_for
from protocol import Connection, batch, errors, schemas, versions
from security import password

# A coordinator that is loading, or a transaction that is completing. Every client retries these.
TRANSIENT = {14, 15, 16, 51}
UNKNOWN_TOPIC_ID = bytes(range(1, 17))
NAME_FIELDS = ("Name", "Topic", "TopicName", "GroupId", "ResourceName", "User")


@functools.cache
def error_names():
    source = (Path(__file__).resolve().parents[2] / "wire/src/error_code.rs").read_text()
    return {int(code): name for name, code in re.findall(r"(\w+) = (-?\d+)", source)}


def latest(api):
    """Returns the newest stable version in Kafka's schema."""
    schema = schemas()[f"{api}Request"]
    return versions(schema["validVersions"])[-1] - schema.get("latestVersionUnstable", False)


def walk(value, path=""):
    """Yields the path, name and value of each scalar field. A path names its entries, without the user's prefix."""
    if isinstance(value, list):
        for item in value:
            yield from walk(item, path)
    elif isinstance(value, dict):
        path += next((f"[{str(value[name]).rpartition('.')[2]}]" for name in NAME_FIELDS if name in value), "")
        for name, field in value.items():
            if isinstance(field, list | dict):
                yield from walk(field, f"{path}.{name}")
            else:
                yield f"{path}.{name}".lstrip("."), name, field


def summary(response):
    """The error codes and authorized operations of a response, with their places."""
    parts = []
    for path, name, value in walk(response):
        if name.endswith("ErrorCode") and value:
            parts.append(f"{path.removesuffix('.ErrorCode')}={error_names().get(value, value)}")
        elif name.endswith("AuthorizedOperations") and value != -(2**31):
            parts.append(f"{path}={[bit for bit in range(31) if value >> bit & 1]}")
    return " ".join(sorted(parts)) or "ok"


class Client:
    """Records its answers in `answers`, under the question and the user's name."""

    def __init__(self, port, user, answers):
        self.port, self.user, self.answers, self.connection = port, user, answers, None

    def as_user(self, user):
        return Client(self.port, user, self.answers)

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def call(self, api, version=None, /, **request):
        """Sends a request without recording the answer."""
        if not self.connection:
            self.connection = Connection(self.port, seconds=30)
            if errors(self.connection.log_in(self.user, password(self.user))):
                raise Failed(f"{self.user} cannot log in")
        deadline = time.monotonic() + 20
        try:
            while True:
                response = self.connection.call(api, latest(api) if version is None else version, **request)
                if not errors(response) & TRANSIENT or time.monotonic() > deadline:
                    return response
                time.sleep(0.02)
        except OSError:
            self.close()
            raise

    def must(self, api, version=None, /, **request):
        """Sends a request that prepares a case, and that must succeed."""
        response = self.call(api, version, **request)
        if errors(response):
            raise Failed(f"{api}: {summary(response)}")
        return response

    def ask(self, case, api, version=None, /, show=None, **request):
        """Sends a request and records the answer. `show` picks further facts from the response."""
        version = latest(api) if version is None else version
        try:
            response = self.call(api, version, **request)
            answer = summary(response) + (f" -> {show(response)}" if show else "")
        except OSError as error:
            response, answer = None, "no answer" if isinstance(error, TimeoutError) else "connection closed"
        self.record(f"{api} v{version} {case}".strip(), answer)
        return response

    def record(self, question, answer):
        answers = self.answers.setdefault(question, {})
        assert self.user not in answers, f"{question} is asked twice"
        answers[self.user] = str(answer)

    def create_topics(self, *names, partitions=1, records=3):
        """Creates topics with `records` records in their first partition, and returns their ids."""
        topics = [{"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1} for name in names]
        ids = {topic["Name"]: topic["TopicId"] for topic in self.must("CreateTopics", Topics=topics)["Topics"]}
        for name in names:
            data = [{"Name": name, "PartitionData": [{"Records": batch([b"value"] * records)}]}]
            self.until_ok("Produce", 12, Acks=-1, TimeoutMs=30000, TopicData=data)
        return [ids[name] for name in names]

    def until_ok(self, api, version=None, /, **request):
        """Repeats a request until Kafka's broker has applied what its controller confirmed."""
        wait_for(f"{api} to succeed", lambda: not errors(self.call(api, version, **request)), 30, 0.01)

    def settle(self):
        """Waits until the broker has applied all earlier metadata changes, which it does in order."""
        self.create_topics(f"barrier-{time.monotonic_ns()}")

    def join(self, api, group, member, topic, **fields):
        """Joins a consumer or share group, waits for an assignment, and returns the member's epoch."""
        if api == "ConsumerGroupHeartbeat":
            fields |= {"RebalanceTimeoutMs": 300000, "TopicPartitions": []}
        identity = {"GroupId": group, "MemberId": member}
        response = self.must(api, **identity, SubscribedTopicNames=[topic], **fields)

        def is_assigned():
            nonlocal response
            if (response["Assignment"] or {}).get("TopicPartitions"):
                return True
            response = self.must(api, **identity, MemberEpoch=response["MemberEpoch"])

        wait_for("an assignment", is_assigned, 30, 0.02)
        return response["MemberEpoch"]
