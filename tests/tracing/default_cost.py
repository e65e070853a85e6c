"""Measures PostgreSQL's CPU time per insert with and without the column default of the trace context.

python3 tests/tracing/default_cost.py PILLION
"""

import statistics
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))
from harness import Postgres, run, scratch_folder

ROUNDS = 7
COMMENT = "/*traceparent='00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01'*/"
CPU_NS = "SELECT split_part(pg_read_file('/proc/self/schedstat'), ' ', 1);"
ROW = "('order', '42', 'OrderPlaced', '[100]')"


def microseconds(postgres, table, rows, comment, is_prepared):
    """The CPU time of one session for each row. Each statement is a transaction."""
    insert = f"INSERT INTO {table} (aggregatetype, aggregateid, type, payload) VALUES {', '.join([ROW] * rows)}"
    count = max(1000 // rows, 10)
    statements = f"{'EXECUTE emit' if is_prepared else insert} {comment};\n" * count
    output = postgres.query(f"TRUNCATE {table}; PREPARE emit AS {insert}; {CPU_NS} {statements} {CPU_NS}")
    before, after = (int(line[0]) for line in output if line[0].isdigit())
    return (after - before) / 1000 / count / rows


with scratch_folder() as folder:
    server = Postgres(folder, ["fsync=off"])
    try:
        server.query("CREATE TABLE plain (LIKE outbox INCLUDING ALL)")
        server.query(run([sys.argv[1], "outbox", "init", "--trace-context"]))
        for name, *load in [
            ("prepared, no comment", 1, "", True),
            ("not prepared, no comment", 1, "", False),
            ("not prepared, with a comment", 1, COMMENT, False),
            ("1,000 rows, with a comment", 1000, COMMENT, False),
        ]:
            rounds = [[microseconds(server, table, *load) for table in ("plain", "outbox")] for _ in range(ROUNDS)]
            plain, traced = map(statistics.median, zip(*rounds, strict=True))
            print(f"{name}: {plain:.0f} µs without the default, {traced:.0f} µs with it, ratio {traced / plain:.2f}")
    finally:
        server.stop()
