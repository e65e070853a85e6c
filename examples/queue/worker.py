"""A work queue's worker: runs a command for each job, with the job on its standard input.

Usage: worker.py BROKER TOPIC GROUP COMMAND...

The command's exit status decides: 0 finishes the job, 75 (EX_TEMPFAIL) retries it, and any other rejects it.
"""

import os
import signal
import subprocess
import sys
import threading

from confluent_kafka import AcknowledgeType, ShareConsumer  # type: ignore[import-not-found, unused-ignore]


def main(broker: str, topic: str, group: str, *command: str) -> None:
    stopping = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())

    # region: worker
    settings = {
        "bootstrap.servers": broker,
        "group.id": group,
        "share.acknowledgement.mode": "explicit",
        "max.poll.records": 10,
    }
    outcomes = {0: AcknowledgeType.ACCEPT, os.EX_TEMPFAIL: AcknowledgeType.RELEASE}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([topic])
        while not stopping.is_set():
            for job in consumer.poll(0.5):
                if job.error():
                    print(f"cannot fetch a job: {job.error()}", file=sys.stderr)
                    continue
                result = subprocess.run(command, input=job.value() or b"", check=False, start_new_session=True)
                consumer.acknowledge(job, outcomes.get(result.returncode, AcknowledgeType.REJECT))
            for partition, error in consumer.commit_sync().items():
                if error:
                    print(f"jobs of {partition.topic} will run again: {error}", file=sys.stderr)
    # endregion


if __name__ == "__main__":
    if len(sys.argv) < 5:
        sys.exit(__doc__)
    main(*sys.argv[1:])
