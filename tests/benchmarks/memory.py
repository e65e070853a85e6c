"""Drains the backlogs of a generated project's services in a 64 MiB cgroup, and prints the medians of the rounds."""

import argparse
import os
import re
import subprocess
import sys
import time
import urllib.request
from contextlib import ExitStack, suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from harness import Failed, Postgres, Program, free_ports, run, scratch_folder, wait_for
from measuring import memory_limited, print_comparison

POSTGRES = ["max_connections=400", "max_replication_slots=60", "max_wal_senders=60", "max_wal_size=8GB"]
TRANSACTION_ROWS = 100


class Project:
    """Each service has a database, and subscribes to the events of the next service."""

    def __init__(self, stack, program, folder, count, settings):
        self.folder = folder
        self.services = [f"s{number}" for number in range(count)]
        self.postgres = Postgres(folder, POSTGRES)
        stack.callback(self.postgres.stop)
        self.postgres.query("".join(f"CREATE DATABASE {service};" for service in self.services))
        server = self.postgres.url.rpartition("/")[0]
        self.environment = {f"{service.upper()}_DATABASE_URL": f"{server}/{service}" for service in self.services}
        file = self.write_file(program)
        run([program, "setup", "--config", file, "--role", "postgres", "--apply"], self.environment, seconds=600)
        broker, self.console = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.program = program
        self.command = [stack.enter_context(memory_limited(program, folder)), "run", "--config", file]
        self.command += ["--listen", f"PLAINTEXT://{broker}", "--data-dir", folder / "data"]
        self.command += [f"--set={it}" for it in (f"ui.listen={self.console}", "log.min.free.bytes=0", *settings)]

    def write_file(self, program):
        subprocess.run([program, "init", *self.services], cwd=self.folder, check=True, capture_output=True)
        file = self.folder / "pillion.toml"
        senders = iter([*self.services[1:], self.services[0]])

        def subscription(_):
            return f'topics = "outbox.event.{next(senders)}"\nmax.pending = 10000000'

        file.write_text(re.sub(r"(?m)^topics\.pattern.*", subscription, file.read_text()))
        return file

    def write(self, services, events, size):
        rows = min(events, TRANSACTION_ROWS)
        for service in services:
            self.postgres.query(f"""\\connect {service}
                SET synchronous_commit = off;
                DO $$ BEGIN FOR batch IN 1..{events // rows} LOOP
                    INSERT INTO pillion.outbox (id, aggregatetype, aggregateid, type, payload)
                    SELECT gen_random_uuid(), '{service}', n, 'Placed', to_jsonb(repeat(md5(n::text), {size // 32}))
                    FROM generate_series(1, {rows}) n;
                    COMMIT;
                END LOOP; END $$""")
        self.postgres.query("CHECKPOINT")
        return len(services) * (events // rows) * rows

    def counts(self):
        """Returns the numbers of published and of delivered events."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        text = ""
        with suppress(OSError), opener.open(f"http://{self.console}/metrics", timeout=60) as response:
            text = response.read().decode()
        names = ("connector_published_events_total", "subscription_delivered_events_total")
        return [sum(map(float, re.findall(rf"(?m)^pillion_{name}\S* (\S+)$", text))) for name in names]

    def start(self):
        # The cgroup pays for the program's code only if no other process has cached it.
        with open(self.program, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return Program("pillion", self.command, self.folder / "log", self.environment)

    def warm_up(self):
        with self.start() as process:
            health = [self.program, "health", "--console", self.console]
            wait_for("the start", lambda: subprocess.run(health, capture_output=True, check=False).returncode == 0)
            self.wait_for_events(process, self.write(self.services, 1, 32))

    def drain(self, services, events, size):
        total = self.write(services, events, size)
        with self.start() as process:
            return self.wait_for_events(process, total)

    def wait_for_events(self, process, total):
        """Returns the seconds until all events were published and delivered, and the highest sample of the heap."""
        started = time.monotonic()
        figures = {"heap and stacks (MiB)": 0}

        def is_done():
            process.check()
            heap = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{process.process.pid}/status").read_text())
            if heap:
                figures["heap and stacks (MiB)"] = max(figures["heap and stacks (MiB)"], int(heap[1]) / 1024)
            for name, count in zip(("published (s)", "delivered (s)"), self.counts(), strict=True):
                if count > total:
                    raise Failed(f"pillion counted {count:.0f} events instead of {total}")
                if count == total:
                    figures.setdefault(name, time.monotonic() - started)
            return "published (s)" in figures and "delivered (s)" in figures

        wait_for(f"{total} events", is_done, seconds=900, pause=0.1)
        return figures


def one_side(side, program, count, arguments):
    with scratch_folder() as folder, ExitStack() as stack:
        project = Project(stack, program.resolve(), folder, count, arguments.set)
        project.warm_up()
        backlogs = [("one", project.services[:1], 200_000, 256)]
        # An earlier release may not survive these.
        if side == "pillion":
            backlogs += [("each", project.services, 1500, 8000), ("each", project.services, 12, 900_000)]
        for who, services, full_size, size in backlogs:
            events = max(2, int(full_size * arguments.scale))
            for name, value in project.drain(services, events, size).items():
                yield f"{count} services, {who} with {events:,} events of {size:,} bytes: {name}", side, value


def measurements(arguments):
    sides = [("pillion", arguments.pillion)]
    if arguments.before:
        sides.append(("before", arguments.before))
    for _ in range(arguments.rounds):
        for count in arguments.services:
            for side, program in sides:
                yield from one_side(side, program, count, arguments)
        sides.reverse()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=Path)
    parser.add_argument("--before", type=Path, help="an earlier build, to compare one service's backlog with")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--services", type=int, nargs="+", default=[2, 20])
    parser.add_argument("--scale", type=float, default=1, help="the factor for the sizes of the backlogs")
    parser.add_argument("--set", action="append", default=[], help="a further setting of pillion's")
    print_comparison(measurements(parser.parse_args()))
