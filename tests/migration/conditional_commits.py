"""Apache Kafka continues a transactional producer on a directory in which pillion has made conditional commits.

Their records in __transaction_state have tagged fields that Kafka does not know. Kafka takes the directory back once
after a clean stop, and once after a kill, a restart and a clean stop.
"""

import argparse
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from harness import KAFKA_DEFAULTS, Broker, Failed, kafka_broker, run, scratch_folder, wait_for
from protocol import Connection, batch, errors, varint

ID = "connector"
TOPICS = ("orders", "progress")
# docs/contributing/formats.md describes these tags.
WHOLE_TRANSACTION_TAG = 28780
STORED_TAGS = (28780, 28781)


class MarkingConnection(Connection):
    """Marks each Produce request as a whole transaction."""

    def send_frame(self, frame):
        # The last byte is the number of tagged fields. The one new field has a length of 1 and the value true.
        super().send_frame(frame[:-1] + varint(1) + varint(WHOLE_TRANSACTION_TAG) + varint(1) + b"\x01")


class Producer:
    """A transactional producer that keeps its id and epoch while the brokers change."""

    def __init__(self, port):
        self.port = port
        self.committed = []
        self.call("FindCoordinator", 4, KeyType=1, CoordinatorKeys=[ID])
        self.take_identity(self.call("InitProducerId", 5, TransactionalId=ID, TransactionTimeoutMs=900000))

    def take_identity(self, response):
        self.identity = {key: response[key] for key in ("ProducerId", "ProducerEpoch")}

    def call(self, api, version, connect=Connection, **request):
        """Repeats a request while the broker loads its partitions or completes a transaction."""
        response = {}

        def succeeds():
            with connect(self.port) as connection:
                response.update(connection.call(api, version, **request))
            return not errors(response)

        wait_for(f"{api} to succeed", succeeds, 60)
        return response

    def produce(self, value, connect=Connection):
        records = batch([value.encode()], tuple(self.identity.values()), transactional=True)
        data = [{"Name": topic, "PartitionData": [{"Records": records}]} for topic in TOPICS]
        self.call("Produce", 12, connect, TransactionalId=ID, Acks=-1, TimeoutMs=30000, TopicData=data)

    def end(self, commit):
        self.take_identity(self.call("EndTxn", 5, TransactionalId=ID, Committed=commit, **self.identity))

    def commit(self, connect=Connection):
        value = f"event-{len(self.committed)}"
        self.produce(value, connect)
        self.end(commit=True)
        self.committed.append(value)


def check_stored_tags(data):
    stored = b"".join(path.read_bytes() for path in data.glob("__transaction_state-*/*.log"))
    for tag in STORED_TAGS:
        if varint(tag) not in stored:
            raise Failed(f"pillion has not stored the tagged field {tag}")


def check_records(program, producer):
    def has_all_commits():
        consume = [program, "consume", "-b", f"127.0.0.1:{producer.port}", "--read-committed", "--exit-at-end"]
        return all(run([*consume, topic]).split() == producer.committed for topic in TOPICS)

    wait_for("Kafka to serve exactly the committed records", has_all_commits, 60)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=Path)
    program = parser.parse_args().pillion.resolve()
    with scratch_folder() as folder, kafka_broker(folder, {"transaction.state.log.num.partitions": 3}) as kafka:
        producer = Producer(kafka.port)
        run([program, "topic", "create", "-b", f"127.0.0.1:{kafka.port}", *TOPICS, "--partitions", "1"])
        producer.commit()
        command = [program, "broker", "--config", folder / "server.properties", "--data-dir", folder / "data"]
        command += [f"--set={key}={value}" for key, value in KAFKA_DEFAULTS.items()]
        command += ["--set", "log.min.free.bytes=0"]
        for is_killed in (False, True):
            kafka.stop()
            with Broker("pillion's broker", command, folder, "127.0.0.1", kafka.port) as pillion:
                for _ in range(10):
                    producer.commit(MarkingConnection)
                if is_killed:
                    producer.produce("aborted")
                    pillion.kill()
                    pillion.start()
            check_stored_tags(folder / "data")
            kafka.start()
            if is_killed:
                producer.end(commit=False)
            producer.commit()
            check_records(program, producer)
            print(f"Kafka has all {len(producer.committed)} commits, and has continued the producer", flush=True)


if __name__ == "__main__":
    main()
