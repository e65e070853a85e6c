"""Starts the image with Python's Kafka module, in its ZooKeeper and KRaft modes."""

import os
import subprocess

from testcontainers.community.kafka import KafkaContainer

for mode, container in {
    "ZooKeeper": KafkaContainer(os.environ["IMAGE"]),
    "KRaft": KafkaContainer(os.environ["KRAFT_IMAGE"]).with_kraft(),
}.items():
    with container.with_kwargs(network=os.environ["NETWORK"]) as kafka:
        subprocess.run([os.environ["CHECK"], f"Python, {mode}", kafka.get_bootstrap_server()], check=True)
