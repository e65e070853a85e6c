"""A writer that fills the outbox of a `harness.Postgres`."""

import random
import subprocess
import threading
import time

from harness import Failed


class Writer(threading.Thread):
    """Inserts events of keys of its own, numbered by key; one transaction in ten is rolled back."""

    def __init__(self, postgres, name, keys, per_second):
        super().__init__(daemon=True)
        self.postgres, self.name_, self.keys, self.per_second = postgres, name, keys, per_second
        self.ending, self.failure, self.transactions = threading.Event(), None, 0
        self.numbers = [0] * keys
        self.chance = random.Random(name)

    def run(self):
        command = [f"{self.postgres.binaries}/psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", self.postgres.url]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as psql:
            try:
                started = time.monotonic()
                while not self.ending.is_set():
                    psql.stdin.write(self.transaction())
                    psql.stdin.flush()
                    self.transactions += 1
                    ahead = self.transactions / self.per_second - (time.monotonic() - started)
                    if ahead > 0:
                        time.sleep(ahead)
                psql.stdin.close()
            except OSError as error:
                self.failure = error
        if psql.returncode != 0:
            self.failure = Failed(f"writer {self.name_} ended with {psql.returncode}")

    def transaction(self):
        before = list(self.numbers)
        rows = []
        for _ in range(self.chance.randint(1, 4)):
            key = self.chance.randrange(self.keys)
            self.numbers[key] += 1
            payload = f'{{"number": {self.numbers[key]}, "filler": "{"x" * 300}"}}'
            kind = ("order", "payment")[key % 2]
            rows.append(f"('{kind}', '{self.name_}-{key}', 'Happened', '{payload}')")
        sql = f"INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES {', '.join(rows)};"
        if self.chance.random() < 0.1:
            self.numbers = before
            return f"BEGIN; {sql} ROLLBACK;\n"
        return f"BEGIN; {sql} COMMIT;\n"

    def finish(self):
        self.ending.set()
        self.join(120)
        if self.failure:
            raise Failed(f"writer {self.name_}: {self.failure}")
