#!/usr/bin/env python3
"""Follows the README's quick start, and times each step.

    tests/newcomer/run.py [--clone] [PILLION]

Each command must appear in README.md word for word; only the addresses are replaced by free ones. With --clone, it starts
from a clone of this repository and `make demo`, in temporary folders. Needs PostgreSQL's initdb, postgres and psql.
"""

import argparse
import contextlib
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

from harness import Failed, Program, free_ports, run, tail, wait_for  # noqa: E402

ROOT = pathlib.Path(__file__).resolve().parents[2]
DEMO = "make demo"
INSTALL = "install target/demo/pillion ~/.cargo/bin/"
INIT = "pillion init"
DEV = "pillion dev"
READ = r"pillion consume outbox.event.order --wait --count 1 --format '%k %s\n'"
TAKE = "SELECT type, key, payload FROM pillion.received_events_take()"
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

    def send(self):
        """Runs the quick start's psql command."""
        found = re.search(r"^\. \.pillion-dev/env\npsql .*?(?=\n```)", self.readme, re.DOTALL | re.MULTILINE)
        if not found:
            raise Failed("README.md has no command that sends an event")
        self.step("send an event", found[0], lambda: run(["sh", "-c", found[0]]))


def install(way, folder):
    """From a clone to a program."""
    clone = f"{folder}/clone"
    started = time.monotonic()
    run(["git", "clone", "--quiet", str(ROOT), clone])
    print(f"{time.monotonic() - started:8.2f} s  {'clone':<22} git clone", flush=True)
    root = f"{folder}/installed"
    environment = {name: value for name, value in os.environ.items() if name != "CARGO_TARGET_DIR"}
    def build():
        done = subprocess.run([*DEMO.split(), "ONCE=1"], cwd=clone, env=environment, check=False,
                              stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        if done.returncode != 0:
            raise Failed(f"{DEMO}: {done.stderr[-2000:]}")
    way.step("build and run the demo", DEMO, build)
    os.makedirs(f"{root}/.cargo/bin")
    way.step("install", INSTALL, lambda: run(["env", f"HOME={root}", "sh", "-c", f'cd "$0" && {INSTALL}', clone]))
    return f"{root}/.cargo/bin/pillion"


def read(pillion, address):
    """Consumes the first event."""
    command = [pillion, *shlex.split(READ)[1:], "-b", address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    if done.stdout.strip() != EVENT:
        raise Failed(f"expected {EVENT}, but got: {done.stdout}{done.stderr}")


@contextlib.contextmanager
def serving(way, typed, command, log):
    """Runs a server on free ports. Yields the broker's address once it is ready."""
    broker, console = (f"127.0.0.1:{port}" for port in free_ports(2))
    flags = ["--listen", broker, "--set", "log.min.free.bytes=0", "--set", f"ui.listen={console}"]
    with Program(typed, [*command, *flags], log) as server:
        def ready():
            server.check()
            health = [command[0], "health", "--console", console]
            return subprocess.run(health, capture_output=True, check=False).returncode == 0
        way.step("start it", typed, lambda: wait_for("pillion to be ready", ready, 60, 0.02))
        yield broker
    if server.process.returncode != 0:
        raise Failed(f"pillion ended with {server.process.returncode}: {tail(log)}")


def take():
    """Receives the first event with SQL."""
    def taken():
        script = f'. .pillion-dev/env && psql "$DATABASE_URL" -XAtc "{TAKE}"'
        return subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False).stdout
    row = wait_for("an event in received_events", taken, 60, 0.02).strip()
    if row != 'OrderPlaced|42|{"total": 100}':
        raise Failed(f"received another event: {row}")


def quick_start(way, pillion, folder):
    os.chdir(folder)
    way.step("create a project", INIT, lambda: run([pillion, *INIT.split()[1:]]))
    log = pathlib.Path(folder, "dev.log")
    with serving(way, DEV, [pillion, *DEV.split()[1:]], log) as broker:
        wait_for("the database's URL", pathlib.Path(".pillion-dev/env").exists, 60, 0.02)
        way.send()
        way.step("consume it", READ, lambda: read(pillion, broker))
        way.step("receive it with SQL", TAKE, take)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pillion", nargs="?", default=str(ROOT / "target" / "demo" / "pillion"))
    parser.add_argument("--clone", action="store_true", help="begin with a clone and build what is walked with")
    asked = parser.parse_args()
    folder = tempfile.mkdtemp(prefix="newcomer-")
    os.chmod(folder, 0o755)
    way = Way()
    try:
        pillion = install(way, folder) if asked.clone else os.path.abspath(asked.pillion)
        quick_start(way, pillion, folder)
        print(f"{way.spent:8.2f} s  of waiting, from {'a clone' if asked.clone else 'the program'} to the first event")
    except Failed as failure:
        raise SystemExit(f"FAILED: {failure}") from None
    finally:
        shutil.rmtree(folder, ignore_errors=True)


main()
