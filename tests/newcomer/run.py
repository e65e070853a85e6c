#!/usr/bin/env python3
"""Follows the README's quick start and times each step.

    tests/newcomer/run.py [--clone] [PILLION]

Each command must appear in README.md word for word; only the addresses are replaced by free ones. With --clone, it starts
from a clone of this repository and `cargo install`, in temporary folders. Needs PostgreSQL's initdb, postgres and psql.
"""

import argparse
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "peers"))

from harness import Failed, Postgres, Program, free_ports, run, tail, wait_for  # noqa: E402

ROOT = pathlib.Path(__file__).resolve().parents[2]
INSTALL = "cargo install --locked --path pillion"
INIT = "pillion outbox init --postgres postgresql://postgres@localhost/shop --apply"
RUN = "pillion run --postgres postgresql://postgres@localhost/shop"
READ = r"pillion consume outbox.event.order --read-committed --wait --count 1 --format '%k %s\n'"
ORDERS = "CREATE TABLE orders (id int PRIMARY KEY, state text)"
EVENT = '42 {"total": 100}'


class Way:
    """The steps so far."""

    def __init__(self):
        self.readme = (ROOT / "README.md").read_text(encoding="utf-8")
        self.spent = 0.0

    def step(self, what, typed, act):
        """Does what README.md has the reader type, and says how long it took."""
        if typed not in self.readme:
            raise Failed(f"README.md no longer says: {typed}")
        started = time.monotonic()
        result = act()
        taken = time.monotonic() - started
        self.spent += taken
        print(f"{taken:8.2f} s  {what:<22} {typed.splitlines()[0]}", flush=True)
        return result

    def event(self):
        """The transaction that writes the order and its event."""
        found = re.search(r"<<'SQL'\n(BEGIN;.*?COMMIT;\n)SQL\n", self.readme, re.DOTALL)
        if not found:
            raise Failed("README.md has no transaction to copy")
        return found.group(1)


def install(way, folder):
    """From a clone to a program."""
    clone = f"{folder}/clone"
    started = time.monotonic()
    run(["git", "clone", "--quiet", str(ROOT), clone])
    print(f"{time.monotonic() - started:8.2f} s  {'clone':<22} git clone", flush=True)
    root = f"{folder}/installed"
    environment = {name: value for name, value in os.environ.items() if name != "CARGO_TARGET_DIR"}
    def build():
        done = subprocess.run([*INSTALL.split(), "--root", root], cwd=clone, env=environment, check=False,
                              stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        if done.returncode != 0:
            raise Failed(f"{INSTALL}: {done.stderr[-2000:]}")
    way.step("build", INSTALL, build)
    return f"{root}/bin/pillion"


def read(pillion, address):
    """Consumes the first event."""
    command = [pillion, *shlex.split(READ)[1:], "-b", address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    if done.stdout.strip() != EVENT:
        raise Failed(f"expected {EVENT}, but got: {done.stdout}{done.stderr}")


def walk(way, pillion, folder):
    postgres = Postgres(folder)
    server = None
    try:
        postgres.query("DROP TABLE outbox")
        way.step("create a table", ORDERS, lambda: postgres.query(ORDERS))
        url = lambda typed: typed.replace("postgresql://postgres@localhost/shop", postgres.url)  # noqa: E731
        way.step("prepare the database", INIT, lambda: run([pillion, *url(INIT).split()[1:]]))
        port, console = free_ports(2)
        command = [pillion, *url(RUN).split()[1:], "--listen", f"127.0.0.1:{port}", "--data-dir", f"{folder}/data",
                   "--set", "log.min.free.bytes=0", "--set", f"ui.listen=127.0.0.1:{console}"]
        log = f"{folder}/pillion.log"
        def start():
            program = Program("pillion run", command, log)
            health = [pillion, "health", "--console", f"127.0.0.1:{console}"]
            def ready():
                program.check()
                return subprocess.run(health, capture_output=True, check=False).returncode == 0
            wait_for("pillion to be ready", ready, 60, 0.02)
            return program
        server = way.step("run it", RUN, start)
        way.step("write an event", way.event(), lambda: postgres.query(way.event()))
        way.step("read it", READ, lambda: read(pillion, f"127.0.0.1:{port}"))
    finally:
        if server:
            server.stop()
        postgres.stop()
    if server.process.returncode != 0:
        raise Failed(f"pillion ended with {server.process.returncode}: {tail(log)}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pillion", nargs="?", default=str(ROOT / "target" / "release" / "pillion"))
    parser.add_argument("--clone", action="store_true", help="begin with a clone and build what is walked with")
    asked = parser.parse_args()
    folder = tempfile.mkdtemp(prefix="newcomer-")
    os.chmod(folder, 0o755)
    way = Way()
    try:
        pillion = install(way, folder) if asked.clone else os.path.abspath(asked.pillion)
        walk(way, pillion, folder)
    except Failed as failure:
        raise SystemExit(f"FAILED: {failure}") from None
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    print(f"{way.spent:8.2f} s  of waiting, from {'a clone' if asked.clone else 'the program'} to the first event")


main()
