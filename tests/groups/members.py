"""Runs librdkafka consumers, as Members.java runs Java ones: members.py BOOTSTRAP TOPIC

The group is named after the topic. Standard input takes `start NAME PROTOCOL` and `stop NAME`. Each line of standard
output is an event: `assigned NAME PARTITION`, `revoked NAME PARTITION`, `record NAME PARTITION VALUE`, `stopped NAME -`
or `failed NAME ERROR`.
"""

import os
import sys
import threading

from confluent_kafka import Consumer

running = set()


def say(*words):
    # One write per line, so that the lines of several processes do not mix.
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def consume(bootstrap, topic, name, protocol):
    def report(event):
        return lambda _, partitions: [say(event, name, one.partition) for one in partitions]

    settings = {"bootstrap.servers": bootstrap, "group.id": topic, "group.protocol": protocol}
    settings |= {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 500, "reconnect.backoff.max.ms": 1000}
    consumer = Consumer(settings)
    consumer.subscribe([topic], on_assign=report("assigned"), on_revoke=report("revoked"))
    while name in running:
        if (message := consumer.poll(0.1)) is None:
            continue
        if not message.error():
            say("record", name, message.partition(), message.value().decode())
        elif message.error().fatal():
            say("failed", name, message.error())
    consumer.close()
    say("stopped", name, "-")


for line in sys.stdin:
    command, member, *rest = line.split()
    if command == "stop":
        running.remove(member)
    else:
        running.add(member)
        threading.Thread(target=consume, args=(*sys.argv[1:], member, *rest)).start()
running.clear()
