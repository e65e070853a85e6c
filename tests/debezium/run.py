#!/usr/bin/env python3
"""From Debezium to pillion and back, as docs/debezium.md says it, under load.

Debezium publishes an outbox to a broker and is stopped; pillion goes on from its slot, behind the row that Debezium's
offsets name; then pillion is stopped and Debezium goes on without its old offsets. Services write all the while. A
reader of committed records must see every committed event once, and the events of each key in order.

    tests/peers/with.sh debezium -- tests/debezium/run.py [--rows N] [PILLION]

with.sh sets DEBEZIUM, which takes `run --pg URL --bootstrap HOST:PORT --sink connect --slot NAME --offsets FILE` and
publishes as a Connect worker with StringConverter would, until SIGTERM. PILLION is the program, target/debug/pillion by
default. Needs PostgreSQL's initdb, postgres and psql. KEEP=1 leaves the logs.
"""

import argparse
import os
import re
import shlex
import shutil
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "outgrow"))
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "peers"))

from harness import Failed, Postgres, Program, pillion_broker, run, tail, wait_for  # noqa: E402
from postgres import Writer  # noqa: E402
from reading import check, events  # noqa: E402

WRITERS = 4
SLOT = "debezium"


class Move:
    """A database, a broker, and whoever publishes at the moment."""

    def __init__(self, pillion, folder):
        self.pillion, self.folder, self.started = pillion, folder, time.monotonic()
        self.postgres = Postgres(folder)
        run([pillion, "outbox", "init", "--apply", "--slot", SLOT, "--postgres", self.postgres.url])
        self.broker = pillion_broker(pillion, folder, {"num.partitions": 6})
        self.address = self.broker.address
        self.publisher, self.writers = None, []

    def say(self, text):
        print(f"{time.monotonic() - self.started:7.1f} s  {text}", flush=True)

    def debezium(self, offsets):
        command = shlex.split(os.environ["DEBEZIUM"]) + [
            "run", "--pg", self.postgres.url, "--bootstrap", self.address, "--sink", "connect", "--slot", SLOT,
            "--offsets", f"{self.folder}/{offsets}"]
        self.publisher = Program("Debezium", command, f"{self.folder}/debezium.log")

    def connector(self, *settings):
        command = [self.pillion, "cdc", "--postgres", self.postgres.url, "--slot", SLOT, "--bootstrap", self.address]
        for setting in settings:
            command += ["--set", setting]
        self.publisher = Program("the connector", command, f"{self.folder}/connector.log")

    def seen(self):
        try:
            return events(self.pillion, self.address, {})
        except Failed:
            # A topic is made with its first event.
            return []

    def until_more(self, rows):
        goal = len(self.seen()) + rows
        def enough():
            self.publisher.check()
            return len(self.seen()) >= goal
        wait_for(f"{rows} more events", enough, 180, 1)

    def end(self):
        for writer in self.writers:
            writer.ending.set()
        for program in (self.publisher, self.broker):
            if program:
                program.kill()
        self.postgres.stop()


def last_position(path):
    """`lsn` of the last offset in Debezium's file: the last row it published."""
    with open(path, "rb") as file:
        found = re.findall(rb'"lsn":(\d+)', file.read())
    if not found:
        raise Failed(f"Debezium left no offset in {path}")
    return found[-1].decode()


def scenario(this, rows):
    this.debezium("offsets.dat")
    this.writers = [Writer(this.postgres, f"writer{at}", 25, 25) for at in range(WRITERS)]
    for writer in this.writers:
        writer.start()
    this.until_more(rows)
    this.publisher.stop()
    by_debezium = len(this.seen())
    position = last_position(f"{this.folder}/offsets.dat")
    this.say(f"{by_debezium} events by Debezium, the last at {position}; pillion goes on from its slot")

    # Without a word about what is published it refuses a slot that it knows nothing of.
    this.connector()
    wait_for("the connector to refuse", lambda: not this.publisher.is_alive(), 60)
    if "adopt.slot" not in tail(f"{this.folder}/connector.log", 20):
        raise Failed("the connector does not say how to adopt the slot")
    this.connector(f"slot.start.lsn={position}")
    this.until_more(rows)
    if this.publisher.stop() != 0:
        raise Failed("the connector did not end in order")
    by_pillion = len(this.seen()) - by_debezium
    check(published(this), this.seen())
    this.say(f"{by_pillion} events by pillion, each once and keys in order; Debezium goes on without its old offsets")

    this.debezium("offsets-of-the-way-back.dat")
    this.until_more(rows)
    for writer in this.writers:
        writer.finish()
    rows = this.postgres.query("SELECT id FROM outbox")
    wait_for("the last events", lambda: len(this.seen()) >= len(rows), 180, 2)
    this.publisher.stop()
    check(rows, this.seen())
    this.say(f"{len(rows)} events: {by_debezium} by Debezium, {by_pillion} by pillion, "
             f"{len(rows) - by_debezium - by_pillion} by Debezium; each once, keys in order")


def published(this):
    """Rows up to the slot's position, which is all that was published when the connector ended in order."""
    seen = {event[2] for event in this.seen()}
    return [row for row in this.postgres.query("SELECT id FROM outbox") if row[0] in seen]


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rows", type=int, default=1500, help="events that each of the three publishes at least")
    parser.add_argument("pillion", nargs="?", default=os.path.join(
        os.environ.get("CARGO_TARGET_DIR", "target"), "debug", "pillion"))
    arguments = parser.parse_args()
    if "DEBEZIUM" not in os.environ:
        sys.exit("DEBEZIUM is not set. Run `make from-debezium`, which fetches Debezium and sets it.")
    folder = tempfile.mkdtemp(prefix="pillion-debezium-")
    os.chmod(folder, 0o755)
    outcome, this = 1, None
    try:
        this = Move(os.path.abspath(arguments.pillion), folder)
        scenario(this, arguments.rows)
        outcome = 0
    except Failed as failure:
        print(f"debezium: {failure}", file=sys.stderr)
    finally:
        if this:
            this.end()
        if outcome or os.environ.get("KEEP"):
            print(f"left in {folder}", file=sys.stderr)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    sys.exit(outcome)


if __name__ == "__main__":
    main()
