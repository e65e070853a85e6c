"""The librdkafka clients: clients.py BOOTSTRAP FOLDER TIMEOUT_MS BACKOFF_MS. Clients.java runs the same ones in Java.

They append to FOLDER/history, as history.py describes:
- An idempotent producer writes to `source` until FOLDER/drain exists.
- A copier copies `source` to `copies` in transactions that carry its offsets. It aborts some, and abandons some.
- A reader for each group protocol reads both topics and the outbox's, and commits its offsets.

A damaged leader may serve a corrupt batch until it has healed. Its consumer then resumes at the committed offsets.
"""

import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count, islice
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from history import append

Log = Callable[..., None]

BOOTSTRAP, FOLDER, TIMEOUT_MS, BACKOFF_MS = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
TOPICS = ["source", "copies", "outbox.event.order", "outbox.event.payment"]
PARTITIONS = 3
VALUE = b"x" * 100
COMMON = {
    "bootstrap.servers": BOOTSTRAP,
    "socket.timeout.ms": TIMEOUT_MS,
    "topic.metadata.refresh.interval.ms": TIMEOUT_MS,
    **{f"{name}.backoff.ms": BACKOFF_MS for name in ("retry", "reconnect")},
    **{f"{name}.backoff.max.ms": 4 * BACKOFF_MS for name in ("retry", "reconnect")},
}
PRODUCER = {**COMMON, "enable.idempotence": True, "acks": "all", "request.timeout.ms": TIMEOUT_MS}
CONSUMER = {
    **COMMON,
    "isolation.level": "read_committed",
    "enable.auto.commit": False,
    "auto.offset.reset": "earliest",
    "check.crcs": True,
    "fetch.min.bytes": 10_000,
    "fetch.wait.max.ms": 100,
    "fetch.error.backoff.ms": BACKOFF_MS,
}


def produce(name: str, log: Log) -> None:
    def report(error: KafkaError | None, message: Message) -> None:
        if error:
            log("failed", message.key().decode(), error)
        else:
            offset = message.offset()
            log("ack", "source", message.partition(), -1 if offset is None else offset, message.key().decode())

    producer, numbers = Producer({**PRODUCER, "client.id": name, "message.timeout.ms": 0}), count()
    while not (FOLDER / "drain").exists():
        if len(producer) < 100:
            for number in islice(numbers, 2):
                producer.produce("source", VALUE, f"{name}:{number}", number % PARTITIONS, on_delivery=report)
        time.sleep(0.1)
        producer.poll(0)
    producer.flush()
    log("done")


def fetch_offsets(consumer: Consumer, partitions: list[TopicPartition], log: Log) -> list[TopicPartition]:
    offsets = consumer.committed(partitions, timeout=60)
    for one in offsets:
        if one.error:
            raise KafkaException(one.error)
        log("fetched", one.topic, one.partition, one.offset)
    return offsets


def is_corrupt(message: Message) -> bool:
    """librdkafka reports a corrupt batch, and then skips it."""
    codes = (KafkaError._BAD_MSG, KafkaError._NOT_IMPLEMENTED, KafkaError._BAD_COMPRESSION)
    return bool(message.error()) and message.error().code() in codes


def retry(call: Callable[..., None], *arguments: Any) -> None:
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def send_offsets(producer: Producer, *arguments: Any) -> None:
    """librdkafka 2.16 can block here forever, whatever the timeout, if the cached coordinator has left the metadata:
    https://github.com/confluentinc/librdkafka/issues/5511. The caller then replaces the producer."""
    executor = ThreadPoolExecutor(1)
    sending = executor.submit(retry, producer.send_offsets_to_transaction, *arguments)
    executor.shutdown(wait=False)
    sending.result(TIMEOUT_MS / 1000)


def copy(name: str, log: Log) -> None:
    consumer = Consumer({**CONSUMER, "client.id": name, "group.id": name})
    numbers, transactions = count(), count(1)

    def rewind() -> None:
        offsets = fetch_offsets(consumer, [TopicPartition("source", index) for index in range(PARTITIONS)], log)
        starts = [(one.partition, one.offset if one.offset >= 0 else OFFSET_BEGINNING) for one in offsets]
        consumer.assign([TopicPartition("source", *start) for start in starts])

    def copy_until_abandoning(producer: Producer) -> None:
        retry(producer.init_transactions)
        rewind()
        while True:
            messages = consumer.consume(200, 0.1)
            for message in filter(is_corrupt, messages):
                raise KafkaException(message.error())
            if not (messages := [message for message in messages if not message.error()]):
                continue
            transaction = next(transactions)
            log("begin", transaction, len(messages))
            producer.begin_transaction()
            for message in messages:
                key = f"{name}:{next(numbers)}:{transaction}:{message.partition()}:{message.offset()}"
                producer.produce("copies", VALUE, key, message.offset() % PARTITIONS)
            ends = {message.partition(): message.offset() + 1 for message in messages}
            offsets = [TopicPartition("source", *end) for end in ends.items()]
            # The process can crash if a producer that was replaced is fenced with records in flight.
            producer.flush()
            send_offsets(producer, offsets, consumer.consumer_group_metadata())
            # Faults should find transactions open.
            time.sleep(0.05)
            if transaction % 23 == 0:
                return
            if transaction % 5 == 2:
                retry(producer.abort_transaction)
                log("aborted", transaction)
                rewind()
                continue
            log("commit", transaction)
            retry(producer.commit_transaction)
            log("committed", transaction)
            for end in ends.items():
                log("offset", "source", *end)

    while True:
        try:
            copy_until_abandoning(Producer({**PRODUCER, "client.id": name, "transactional.id": name}))
        except (KafkaException, TimeoutError) as error:
            log("error", repr(error))
            time.sleep(BACKOFF_MS / 1000)


def read(protocol: str, name: str, log: Log) -> None:
    def on_assign(_: Consumer, partitions: list[TopicPartition]) -> None:
        for one in partitions:
            log("assigned", one.topic, one.partition)

    def subscribe() -> Consumer:
        consumer = Consumer({**CONSUMER, **session, "client.id": name, "group.id": name, "group.protocol": protocol})
        consumer.subscribe(TOPICS, on_assign=on_assign)
        return consumer

    session = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500} if protocol == "classic" else {}
    consumer = subscribe()
    # The reader never commits a lower offset than before, so the group's offsets must never decrease.
    ends: dict[tuple[str, int], int] = {}
    uncommitted: set[tuple[str, int]] = set()
    while True:
        commit_time = time.monotonic() + 0.2
        while time.monotonic() < commit_time:
            if (message := consumer.poll(0.1)) is None:
                continue
            if error := message.error():
                log("failed" if error.fatal() else "error", error)
                # librdkafka never starts the partitions of an assignment whose offsets it has failed to fetch.
                if is_corrupt(message) or "Failed to fetch committed offsets" in error.str():
                    consumer.close()
                    consumer = subscribe()
                continue
            partition = message.topic(), message.partition()
            log("read", *partition, message.offset(), message.key().decode())
            ends[partition] = max(ends.get(partition, 0), message.offset() + 1)
            uncommitted.add(partition)
        try:
            if offsets := [TopicPartition(*partition, ends[partition]) for partition in uncommitted]:
                fetch_offsets(consumer, [TopicPartition(*partition) for partition in uncommitted], log)
                for one in consumer.commit(offsets=offsets, asynchronous=False):
                    if not one.error:
                        log("offset", one.topic, one.partition, one.offset)
                        uncommitted.remove((one.topic, one.partition))
        except KafkaException as error:
            log("error", error)


def run(client: Callable[[str, Log], None], name: str) -> None:
    log = partial(append, (FOLDER / "history").open("ab", buffering=0), name)
    try:
        client(name, log)
    except Exception as error:
        log("failed", repr(error))
        raise


ROLES = {"producer": produce, "copier": copy, **{name: partial(read, name) for name in ("classic", "consumer")}}
for role, client in ROLES.items():
    threading.Thread(target=run, args=(client, f"librdkafka-{role}")).start()
# Executors refuse work once the main thread has ended.
threading.Event().wait()
