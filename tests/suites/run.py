"""Runs other projects' test suites against a pillion that it starts, and rewrites RESULTS.md.

    python3 tests/suites/run.py PILLION [NAME...]         all suites if none is named
    python3 tests/suites/run.py --kafka [NAME...]         against Apache Kafka; rewrites baseline/NAME.txt instead
    python3 tests/suites/run.py PILLION NAME/TEST...      single tests, also with --kafka; rewrites nothing

With REPLICAS=1, each suite bootstraps from a follower of a replica set of three, and REPLICA-SET.md is rewritten
instead. That needs PostgreSQL's initdb, postgres and psql. With VIEW=1, the broker has the committed view, and
COMMITTED-VIEW.md is rewritten.

suite.sh fetches and runs the suites. baseline/NAME.txt holds the results on Apache Kafka.

Each suite gets its own broker, on an empty directory and with an authorizer. JOBS=n runs n suites at a time. Many tests
depend on timing, so failed ones are retried once when nothing else runs. Only the named suites are replaced in
RESULTS.md. The exit code is 1 if a test that passes on Kafka fails here and causes.tsv does not say why.
"""

import os
import re
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from harness import KAFKA, Failed, any_broker  # noqa: E402
from protocol import Connection, scram_credential  # noqa: E402
from replica_set import follower  # noqa: E402
from results import Results, Row  # noqa: E402
from security import ADMIN, AUTHORIZER, SUPER_USERS, password, sasl_settings, tls_client, tls_settings  # noqa: E402

HERE = Path(__file__).resolve().parent
SUITE = HERE / "suite.sh"
DIRECTORY = Path(os.environ.get("CARGO_TARGET_DIR", HERE.parents[1] / "target")).resolve() / "suites"
ON_KAFKA = "--kafka"
REPLICAS = os.environ.get("REPLICAS", "") not in ("", "0", "no", "false")
VIEW = os.environ.get("VIEW", "") not in ("", "0", "no", "false")
os.environ["SUITE_BROKERS"] = "3" if REPLICAS else "1"
# What all suites want; many have members whose sessions are shorter than Kafka's least.
EVERYWHERE = {"num.partitions": "4", "auto.create.topics.enable": "true", "node.id": "0",
              "group.min.session.timeout.ms": "1000", "group.initial.rebalance.delay.ms": "0",
              **AUTHORIZER, "allow.everyone.if.no.acl.found": "true",
              **({"transaction.visibility": "committed"} if VIEW else {})}
# Suite → (address, settings besides). Port 9092 where a suite knows no other.
SUITES = {
    "kafka-python": ({}, {}),
    "rskafka": ({}, {}),
    "rdkafka": ({"port": 9092}, {"num.partitions": "3"}),
    "franz-go": ({}, {}),
    "franz-go-sasl-ssl": ({"protocol": "SASL_SSL"},
                          {**sasl_settings("SASL_SSL"), **SUPER_USERS, "allow.everyone.if.no.acl.found": "false"}),
    "java-tools": ({}, {}),
    "librdkafka": ({}, {}),
    "librdkafka-noautocreate": ({}, {"auto.create.topics.enable": "false"}),
    "kafka-go": ({"host": "localhost", "port": 9092},
                 {"node.id": "1", "group.min.session.timeout.ms": "6000", "group.initial.rebalance.delay.ms": "3000"}),
    "streams": ({}, {}),
}
# These tests want another broker than the rest of their suite: suite → (tests, settings besides).
APART = {"rskafka": (["client::test_non_existing_partition"], {"auto.create.topics.enable": "false"})}
# With JOBS, these start first because they take longest. The first is split into two halves.
SLOWEST = ["librdkafka", "kafka-go", "rdkafka", "java-tools", "streams"]


@contextmanager
def fresh_broker(program, name, label, settings):
    """Starts a broker for a suite, and yields it with the suite's environment. Its log is kept, its data is not."""
    folder = DIRECTORY / label
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    address, besides = SUITES[name]
    is_secured = "protocol" in address
    settings = {**EVERYWHERE, **besides, **settings, **(tls_settings(folder) if is_secured else {})}
    try:
        with (follower if REPLICAS else any_broker)(None if program == ON_KAFKA else program, folder, settings, **address) as broker:
            yield broker, {**os.environ, **(create_user(broker, folder / "ca.pem") if is_secured else {})}
            broker.check()
    finally:
        for data in [folder / "data", *folder.glob("node-*/data")]:
            shutil.rmtree(data, ignore_errors=True)


def create_user(broker, ca):
    """Creates a SCRAM user whose ACLs allow everything. Returns the variables with which franz-go logs in."""
    resources = [(2, "*"), (3, "*"), (4, "kafka-cluster"), (5, "*")]
    allow_all = {"Principal": "User:suite", "Host": "*", "Operation": 2, "PermissionType": 3}
    with Connection(broker.port, tls_client(ca)) as admin:
        admin.log_in(ADMIN, password(ADMIN))
        credential = scram_credential("suite", password("suite"), "SCRAM-SHA-512")
        results = admin.call("AlterUserScramCredentials", 0, Upsertions=[credential])["Results"]
        acls = [{"ResourceType": kind, "ResourceName": name, **allow_all} for kind, name in resources]
        results += admin.call("CreateAcls", 3, Creations=acls)["Results"]
    if any(result["ErrorCode"] for result in results):
        raise Failed(f"cannot create the suite's user: {results}")
    return {"KGO_TEST_TLS": f"ca:{ca}", "KGO_TEST_SCRAM": f"suite:{password('suite')}:512"}


def run(program, name, only, settings, label):
    """Runs a suite, or some of its tests, on a fresh broker. Returns each test's result."""
    outcomes = {}
    with fresh_broker(program, name, label, settings) as (broker, environment):
        command = [SUITE, "run", name, broker.address, *only]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
            for line in process.stdout:
                print(line, end="", flush=True)
                if match := re.fullmatch(rf"{re.escape(name)}/(\S+) (pass|fail|skip|timeout)\n", line):
                    outcomes[match[1]] = match[2]
    return outcomes


def baseline(name):
    """Test → what it came to on Apache Kafka."""
    lines = (HERE / "baseline" / f"{name.removesuffix('-sasl-ssl')}.txt").read_text().splitlines()
    return dict(line.split() for line in lines if not line.startswith("#"))


def write_baseline(row):
    version = subprocess.check_output([KAFKA, "org.apache.kafka.tools.TopicCommand", "--version"], text=True).split()[0]
    outcomes = row.outcomes | {test: "pass" for test in row.passed_late()}
    lines = [f"# Results on Apache Kafka {version}, one node. To measure them again: `make suites ON_KAFKA=1`"]
    lines += [f"{test} {outcome}" for test, outcome in outcomes.items()]
    (HERE / "baseline" / f"{row.name}.txt").write_text("\n".join(lines) + "\n")


def first_attempt(program, name, jobs):
    """Runs a whole suite, and returns its row for RESULTS.md."""
    print(f"== {name}", flush=True)
    expected, outcomes, started = baseline(name), {}, time.monotonic()
    parts = [[]]
    if jobs > 1 and name == SLOWEST[0]:
        numbers = sorted({test[:4] for test in expected})
        parts = [numbers[::2], numbers[1::2]]
    with ThreadPoolExecutor() as pool:
        labels = [name, f"{name}-half"]
        for part in pool.map(lambda tests, label: run(program, name, tests, {}, label), parts, labels):
            outcomes |= part
    if not outcomes:
        raise Failed(f"{name} ran no test")
    if name in APART:
        outcomes |= run(program, name, *APART[name], f"{name}-apart")
    return Row(name, expected, outcomes, {}, minutes=(time.monotonic() - started) / 60)


def first_attempts(program, names, jobs):
    """Runs whole suites, `jobs` at a time. Suites that need the same port run one after the other."""
    queues = {}
    for name in sorted(names, key=lambda name: (SLOWEST + names).index(name)):
        queues.setdefault(SUITES[name][0].get("port", name), []).append(name)
    with ThreadPoolExecutor(jobs) as pool:
        rows = pool.map(lambda queue: [first_attempt(program, name, jobs) for name in queue], queues.values())
        return [row for queue in rows for row in queue]


def retry(program, row):
    if lost := row.lost():
        print(f"== {row.name}: {len(lost)} once more", flush=True)
        row.again = run(program, row.name, sorted({test.split("/")[0] for test in lost}), {}, f"{row.name}-again")


def main():
    if len(sys.argv) < 2:
        raise SystemExit(__doc__)
    program = sys.argv[1]
    if REPLICAS and program == ON_KAFKA:
        raise SystemExit("REPLICAS=1 starts pillion's replica set, so it cannot be combined with ON_KAFKA=1")
    if VIEW and (REPLICAS or program == ON_KAFKA):
        raise SystemExit("VIEW=1 starts one node of pillion, so it cannot be combined with REPLICAS=1 or ON_KAFKA=1")
    wanted = [argument.partition("/")[::2] for argument in sys.argv[2:] or SUITES]
    if unknown := {name for name, _ in wanted} - set(SUITES):
        raise SystemExit(f"there is no suite {', '.join(sorted(unknown))}; there are {', '.join(SUITES)}")
    for name in dict(wanted):
        subprocess.run([SUITE, "install", name], check=True)
    results = Results(HERE, list(SUITES), "replicas" if REPLICAS else "view" if VIEW else "")
    problems = []
    for name, test in wanted:
        if test:
            apart, settings = APART.get(name, ([], {}))
            outcomes = set(run(program, name, [test.split("/")[0]], settings if test in apart else {}, name).values())
            if not outcomes or outcomes & {"fail", "timeout"}:
                problems.append(f"failed or not found: {name}/{test}")
    for row in first_attempts(program, [name for name, test in wanted if not test], int(os.environ.get("JOBS") or 1)):
        retry(program, row)
        if program != ON_KAFKA:
            what = subprocess.check_output([SUITE, "describe", row.name], text=True).strip()
            problems += [f"lost, and no cause in causes.tsv: {test}" for test in results.replace(row, what)]
        elif not row.name.endswith("-sasl-ssl"):
            write_baseline(row)
    sys.exit("\n".join(problems) or 0)


if __name__ == "__main__":
    try:
        main()
    except (Failed, subprocess.CalledProcessError) as failure:
        sys.exit(f"suites: {failure}")
