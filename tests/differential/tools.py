"""Kafka's own `kafka-acls` and `kafka-configs`, whose output must be the same on both brokers."""

import tempfile
from pathlib import Path

from harness import KAFKA, run
from security import java_login

COMMANDS = [
    "AclCommand --add --allow-principal User:tool --consumer --topic tool --group tool --producer",
    "AclCommand --remove --force --allow-principal User:tool --operation Create --topic tool",
    "AclCommand --list --principal User:tool",
    "ConfigCommand --alter --user tool --add-config SCRAM-SHA-512=[password=secret]",
    "ConfigCommand --alter --user tool --add-config producer_byte_rate=1000,request_percentage=50",
    "ConfigCommand --describe --user tool",
    "ConfigCommand --alter --group tool --add-config share.auto.offset.reset=earliest",
    "ConfigCommand --describe --group tool",
]


def kafka_tools(admin):
    with tempfile.TemporaryDirectory() as folder:
        login = ["--bootstrap-server", f"127.0.0.1:{admin.port}", "--command-config", java_login(Path(folder, "login"))]
        for command in COMMANDS:
            tool, *arguments = command.split()
            name = f"org.apache.kafka.tools.{tool}"
            output = run([KAFKA, name, *login, *arguments], seconds=300)
            # Neither broker promises an order of ACLs or settings.
            lines = (line.replace(",", " ").split() for line in output.splitlines())
            admin.record(command, sorted(sorted(words) for words in lines if words))
            admin.settle()


SCENARIOS = [kafka_tools]
