"""Kafka Streams with exactly_once_v2 keeps its state when tasks change hands under the committed view.

    python3 tests/suites/streams_handover.py PILLION

A second instance joins under load, and the rebalance must not wait for the first one's open transaction. The first instance
then holds a commit until it has lost its tasks. Every count must still appear once, in order.
"""

import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "peers"))

from harness import Failed, Program, pillion_broker, run, scratch_folder, wait_for

KEYS = "abcdefgh"
# The time in which the second instance would finish its restore, if it ignored the open transaction.
RESTORE_S = 5


class Instance(Program):
    def __init__(self, name, folder, bootstrap, class_path):
        self.folder = folder / name
        self.folder.mkdir()
        command = ["java", "-Xmx200m", "-XX:TieredStopAtLevel=1", "-cp", class_path, "Counter", bootstrap, self.folder]
        super().__init__(name, command, folder / f"{name}.log")

    def count(self, text):
        self.check()
        return self.log.read_text().count(text)


class Load(threading.Thread):
    """Produces a record for each key every few milliseconds, so that a transaction is nearly always open."""

    def __init__(self, pillion, bootstrap):
        super().__init__(daemon=True)
        self.command = [pillion, "produce", "input", "-b", bootstrap, "-K", ":"]
        self.rounds, self.ended = 0, threading.Event()

    def run(self):
        with subprocess.Popen(self.command, stdin=subprocess.PIPE, text=True) as producer:
            while not self.ended.wait(0.02):
                print(*(f"{key}:1" for key in KEYS), sep="\n", file=producer.stdin, flush=True)
                self.rounds += 1


def counts(pillion, bootstrap):
    found = {key: [] for key in KEYS}
    for line in run(
        [pillion, "consume", "output", "-b", bootstrap, "--exit-at-end", "--format", "%k %s\\n"]
    ).splitlines():
        key, count = line.split()
        found[key].append(int(count))
    return found


def members(pillion, bootstrap):
    output = run([pillion, "group", "describe", "counter", "-b", bootstrap, "--json"])
    return output.count('"host"') if '"Stable"' in output else 0


def hand_over(pillion, bootstrap, start):
    first, load = start("first"), Load(pillion, bootstrap)
    load.start()
    wait_for("the first counts", lambda: counts(pillion, bootstrap)["a"], pause=1)
    second = start("second")
    wait_for(
        "the rebalance under load", lambda: second.count("state RUNNING") and members(pillion, bootstrap) == 2, 90, 1
    )

    (first.folder / "hold").touch()
    wait_for("the held commit", lambda: first.count("holding a commit"))
    wait_for("the takeover", lambda: members(pillion, bootstrap) == 1, pause=1)
    time.sleep(RESTORE_S)
    (first.folder / "hold").unlink()
    load.ended.set()
    load.join()
    return load.rounds


def main():
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    pillion = Path(sys.argv[1]).resolve()
    libraries = run([HERE.parent / "peers" / "fetch.sh", "streams"], seconds=900).strip() + "/libs/*"
    with scratch_folder() as folder, ExitStack() as stack:
        run(["javac", "-proc:none", "-cp", libraries, "-d", folder, HERE / "Counter.java"])
        settings = {"transaction.visibility": "committed", "declared.topics": "input:2,output:2", "ui.listen": "none"}
        bootstrap = stack.enter_context(pillion_broker(pillion, folder, settings)).address

        def start(name):
            instance = Instance(name, folder, bootstrap, f"{libraries}:{folder}")
            stack.callback(instance.kill)
            return instance

        rounds = hand_over(pillion, bootstrap, start)
        wait_for("all counts", lambda: min(map(len, counts(pillion, bootstrap).values())) >= rounds, pause=1)
        if wrong := [key for key, found in counts(pillion, bootstrap).items() if found != list(range(1, rounds + 1))]:
            raise Failed(f"the counts of the keys {', '.join(wrong)} do not run from 1 to {rounds}")
        print(f"each of {len(KEYS)} keys was counted from 1 to {rounds}")


if __name__ == "__main__":
    main()
