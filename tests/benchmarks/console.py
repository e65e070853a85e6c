"""Benchmarks the console's searches beside the tools that an operator would use instead. `make bench-console` runs it.

A generated project has two services and no workers, so every event waits in both subscriptions. A tenth as many rows
become dead letters. Each search looks for one event in the middle, and must find exactly that one.
"""

import argparse
import json
import os
import signal
import time
import urllib.parse
import urllib.request

from delivery import Postgres, Program, Servers, alternating, connect, free_ports, run, scratch_folder, wait_for
from measuring import print_comparison

SERVICES = ["orders", "billing"]
TOPIC = "outbox.event.order"
LETTERS = "outbox.dead-letter"
COUNT = "SELECT count(*) FROM pillion.received_events"
SEND = """INSERT INTO pillion.outbox (aggregatetype, aggregateid, type, payload)
    SELECT %s, %s || n || '.', 'Placed', jsonb_build_object('customer', 'customer-' || n || '.', 'note', repeat(md5(n::text), 7))
    FROM generate_series(1, %s) n"""


class Project:
    def __init__(self, servers, size):
        postgres = Postgres(servers.directory("postgres"), ["track_commit_timestamp=on"])
        servers.callback(postgres.stop)
        servers.callback(postgres.program.process.send_signal, signal.SIGINT)
        self.urls = {name: f"{postgres.url.rsplit('/', 1)[0]}/{name}" for name in SERVICES}
        for name in SERVICES:
            postgres.query(f"CREATE DATABASE {name}")
        self.broker, self.console = (f"127.0.0.1:{port}" for port in free_ports(2))
        folder = servers.directory("project")
        variables = [f"{name.upper()}_DATABASE_URL={url}" for name, url in self.urls.items()]
        run([servers.program, "init", f"--config={folder / 'pillion.toml'}", *SERVICES])
        variables += [
            f"PILLION_CONFIG={folder / 'pillion.toml'}",
            f"PILLION_LISTENERS=PLAINTEXT://{self.broker}",
            f"PILLION_UI_LISTEN={self.console}",
            f"PILLION_LOG_DIRS={folder / 'data'}",
            "PILLION_LOG_MIN_FREE_BYTES=0",
            "PILLION_ON_ERROR=dead-letter",
        ]
        self.pillion = ["env", *variables, servers.program]
        run([*self.pillion, "setup", "--apply"])
        servers.enter_context(Program("pillion", [*self.pillion, "run"], folder / "pillion.log"))
        with connect(self.urls["orders"]) as sender:
            sender.execute(SEND, ["no topic", "letter-", size // 10])
            sender.execute(SEND, ["order", "order-", size])
        for url in self.urls.values():
            with connect(url) as receiver:
                wait_for("the events", lambda: receiver.execute(COUNT).fetchone()[0] == size, seconds=600, pause=1)
                receiver.execute("VACUUM ANALYZE")

    def pages(self, path, items, **parameters):
        """Returns the number of rows on all pages."""
        count = 0
        while True:
            url = f"http://{self.console}/api/{path}?{urllib.parse.urlencode(parameters)}"
            with urllib.request.urlopen(url, timeout=60) as response:
                page = json.load(response)
            count += len(page[items])
            if page["resume"] is None:
                return count
            parameters["resume"] = page["resume"]

    def timeline_command(self, key):
        return len(json.loads(run([*self.pillion, "timeline", key, "--json"]))["events"])

    def kcat(self, topic, text):
        # A short wait lets kcat notice the end of a partition at once.
        read = f"kcat -C -e -q -b {self.broker} -t {topic} -X fetch.wait.max.ms=1 -X queued.min.messages=10000000"
        return int(run(["sh", "-c", f"{read} -f '%k %s\\n' | grep -cF {text}"]))

    def psql(self, key):
        query = f"SELECT count(*) FROM pillion.received_events WHERE '{key}' IN (key, id, type)"
        return int(run(["psql", "-XAtc", query, self.urls["billing"]]))


def searches(project, size):
    """Each search, as the console's and as the other tool's."""
    key, customer, letter = f"order-{size // 2}.", f"customer-{size // 2}.", f"letter-{size // 20}."
    return {
        "a text in a topic's values": {
            "pillion": lambda: project.pages("messages", "records", topic=TOPIC, value=customer),
            "kcat and grep": lambda: project.kcat(TOPIC, customer),
        },
        "a key's timeline in the console": {
            "pillion": lambda: project.pages("timeline", "events", q=key),
            "kcat and grep": lambda: project.kcat(TOPIC, key),
        },
        "a key's timeline on the command line": {
            "pillion": lambda: project.timeline_command(key),
            "kcat and grep": lambda: project.kcat(TOPIC, key),
        },
        "a key among the waiting events": {
            "pillion": lambda: project.pages("subscription/events", "events", name="billing", search=key),
            "psql": lambda: project.psql(key),
        },
        "a key among the dead letters": {
            "pillion": lambda: project.pages("dead-letters", "letters", connector="orders", search=letter),
            "kcat and grep": lambda: project.kcat(LETTERS, letter),
        },
    }


def measurements(program, sizes, rounds):
    for size in sizes:
        with scratch_folder() as folder, Servers(program, folder) as servers:
            for name, sides in searches(Project(servers, size), size).items():
                for side in alternating(list(sides), rounds):
                    start = time.perf_counter()
                    found = sides[side]()
                    milliseconds = (time.perf_counter() - start) * 1000
                    assert found == 1, f"{side} has {found} results for {name}"
                    yield f"{size:,} events: {name}, ms", side, milliseconds


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument("--sizes", type=int, nargs="+", default=[1000, 500_000])
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    print_comparison(measurements(arguments.pillion, arguments.sizes, arguments.rounds))
