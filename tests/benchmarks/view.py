"""Compares transaction.visibility=committed with the same build without it, in alternating rounds on the same data."""

import argparse
import re
import statistics
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from confluent_kafka import Consumer, Producer, TopicPartition
from harness import Failed, pillion_broker, run, scratch_folder

# The transactions of each topic, the records of a transaction, and the bytes of a record.
BACKLOGS = {"one-record-batches": (64_000, 1, 300), "large-batches": (1_600, 250, 1000)}
WRITERS = 8
EVENTS = 500
CONCURRENT_READERS = 16
SETTINGS = {"memory.budget.bytes": 32 << 20}


def transactional_producer(broker, name, linger_ms):
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": name, "linger.ms": linger_ms})
    producer.init_transactions(60)
    return producer


def transact(producer, topic, records, size):
    producer.begin_transaction()
    for _ in range(records):
        producer.produce(topic, b"x" * size)
    producer.commit_transaction(60)


def fill(broker):
    def write(number):
        producer = transactional_producer(broker, f"writer-{number}", linger_ms=100)
        for topic, (transactions, records, size) in BACKLOGS.items():
            for _ in range(transactions // WRITERS):
                transact(producer, topic, records, size)

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write, range(WRITERS)))


def drain(broker, topic):
    """Returns the records per second that kcat reads."""
    transactions, records, _ = BACKLOGS[topic]
    count = transactions * records
    command = ["kcat", "-C", "-q", "-b", broker.address, "-t", topic, "-p", "0", "-o", "0", "-c", str(count), "-f", "."]
    # By default, librdkafka pauses for a second whenever its queue is full, and waits for its last fetch when it exits.
    for setting in ["queued.min.messages=10000000", "queued.max.messages.kbytes=2000000", "fetch.wait.max.ms=1"]:
        command += ["-X", setting]
    began = time.perf_counter()
    output = run(command)
    if len(output) != count:
        raise Failed(f"read {len(output)} of {count} records")
    return count / (time.perf_counter() - began)


def latency_ms(broker, topic):
    """Returns the median time from the beginning of a transaction until a waiting consumer has its record."""
    producer = transactional_producer(broker, "latency", linger_ms=0)
    transact(producer, topic, 1, 300)
    consumer = Consumer({"bootstrap.servers": broker.address, "group.id": "bench", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])

    def receive():
        record = consumer.poll(30)
        if record is None or record.error():
            raise Failed("a record did not arrive")
        return time.perf_counter()

    receive()
    times = []
    with ThreadPoolExecutor(1) as pool:
        for _ in range(EVENTS):
            arrival = pool.submit(receive)
            time.sleep(0.002)
            began = time.perf_counter()
            transact(producer, topic, 1, 300)
            times.append(arrival.result() - began)
    consumer.close()
    return statistics.median(times) * 1000


def measure_latency(broker):
    yield "latency, ms", latency_ms(broker, f"latency-{time.time_ns()}")


def measure_backlogs(broker):
    for topic in BACKLOGS:
        yield f"{topic}, thousand records/s", statistics.median(drain(broker, topic) for _ in range(3)) / 1000
    with ThreadPoolExecutor(CONCURRENT_READERS) as pool:
        list(pool.map(lambda _: drain(broker, "one-record-batches"), range(CONCURRENT_READERS)))
    status = Path(f"/proc/{broker.process.pid}/status").read_text()
    yield "peak resident memory, MiB", int(re.search(r"VmHWM:\s*(\d+)", status)[1]) / 1024


def compare(pillion, folder, rounds, measure):
    results = defaultdict(lambda: defaultdict(list))
    for number in range(rounds):
        for visibility in sorted(["all", "committed"], reverse=number % 2 == 1):
            with pillion_broker(pillion, folder, {**SETTINGS, "transaction.visibility": visibility}) as broker:
                for name, value in measure(broker):
                    results[name][visibility].append(value)
    for name, by_visibility in results.items():
        medians = {visibility: statistics.median(values) for visibility, values in by_visibility.items()}
        print(f"{name}: ratio {medians['committed'] / medians['all']:.2f}")
        for visibility, values in by_visibility.items():
            print(f"  {visibility}: {medians[visibility]:.2f} ({min(values):.2f} to {max(values):.2f})")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with scratch_folder() as folder:
        # Latency varies more, so it gets more rounds, and is measured before the backlogs load the disk.
        compare(arguments.pillion, folder, 2 * arguments.rounds, measure_latency)
        with pillion_broker(arguments.pillion, folder, {"log.durability": "async"}) as broker:
            fill(broker)
        compare(arguments.pillion, folder, arguments.rounds, measure_backlogs)


if __name__ == "__main__":
    main()
