"""Sends 100 numbered records a second and reads them back with librdkafka: stream.py BOOTSTRAP TOPIC [PSQL...]

With a psql command, the records are inserted into the outbox instead of produced. The program prints `flowing` once the
start-up is over. After SIGTERM it waits for the remaining records, and prints the longest delay since then from
sending a record to reading it. It fails if a record is lost, repeated or out of order.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable

from confluent_kafka import Consumer, Producer, TopicPartition

INTERVAL = 0.01
WARM_UP_RECORDS = 50
# Other clients write to the same partition.
KEY = f"stream-{os.getpid()}"


def producer(bootstrap: str, topic: str) -> Callable[[str], object]:
    client = Producer({"bootstrap.servers": bootstrap, "acks": "all", "enable.idempotence": True})
    return lambda value: (client.produce(topic, value, KEY), client.poll(0))


def outbox(psql: list[str]) -> Callable[[str], object]:
    session = subprocess.Popen(psql, stdin=subprocess.PIPE, text=True, bufsize=1)
    insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)"
    return lambda value: print(f"{insert} VALUES ('order', '{KEY}', 'Placed', '{value}');", file=session.stdin)


def main(bootstrap: str, topic: str, *psql: str) -> None:
    stopping: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: stopping.append(number))
    settings = {"group.id": KEY, "enable.auto.commit": False, "isolation.level": "read_committed"}
    consumer = Consumer({"bootstrap.servers": bootstrap, **settings})
    _, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=30)
    consumer.assign([TopicPartition(topic, 0, end)])
    send = outbox(list(psql)) if psql else producer(bootstrap, topic)
    sent: list[float] = []
    received, first_measured, longest, due = 0, sys.maxsize, 0.0, 0.0
    while not stopping or received < len(sent):
        if not stopping and (now := time.monotonic()) >= due:
            send(json.dumps({"number": len(sent), "filler": "x" * 500}))
            sent.append(now)
            due = now + INTERVAL
        message = consumer.poll(INTERVAL if stopping else max(0.001, due - time.monotonic()))
        if message is None or message.error() or message.key() != KEY.encode():
            continue
        if (number := json.loads(message.value())["number"]) != received:
            sys.exit(f"read record {number} instead of record {received}")
        received += 1
        if number >= first_measured:
            longest = max(longest, time.monotonic() - sent[number])
        if number == 0:
            first_measured = len(sent) + WARM_UP_RECORDS
        elif number == first_measured:
            print("flowing", flush=True)
    print(f"longest delay: {longest * 1000:.1f} ms", flush=True)
    # Closing the clients could wait for a broker that is down.
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
