"""Kafka Streams' smoke test with exactly_once_v2, the broker killed −9 in the middle and started again.

    python3 tests/suites/streams_kill.py PILLION [KILLS]

The smoke test's driver produces for 90 s while an application counts, sums and joins; then it reads every result topic back
and compares. The broker is killed KILLS times (3 if not said) during these 90 s, and started again at once on the same
directory and port. Exit code 0 if the smoke test still finds every result exactly right.
"""

import os
import subprocess
import sys
import threading

from run import SUITE, fresh_broker

FIRST_KILL_S = 20
BETWEEN_KILLS_S = 20
TIMEOUT_S = 900


def main():
    if len(sys.argv) < 2:
        raise SystemExit(__doc__)
    kills = int(sys.argv[2]) if len(sys.argv) > 2 else 3
    with fresh_broker(sys.argv[1], "streams", "streams-kill", {}) as (broker, _):
        ended = threading.Event()

        def kill():
            # Creating the topics takes long on a busy machine. The driver starts after the last one, "fk", exists.
            describe = [sys.argv[1], "topic", "describe", "fk", "-b", broker.address]
            while subprocess.run(describe, capture_output=True).returncode != 0:
                if ended.wait(1):
                    return
            wait = FIRST_KILL_S
            for number in range(kills):
                if ended.wait(wait):
                    return
                broker.kill()
                broker.start()
                print(f"broker killed and started again, {number + 1} of {kills}", flush=True)
                wait = BETWEEN_KILLS_S

        killer = threading.Thread(target=kill)
        killer.start()
        command = [SUITE, "run", "streams", broker.address]
        try:
            verdict = subprocess.run(command, env={**os.environ, "SUITE_TIMEOUT": str(TIMEOUT_S)}).returncode
        finally:
            ended.set()
            killer.join()
    sys.exit(verdict)


if __name__ == "__main__":
    main()
