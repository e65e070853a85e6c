"""Sends the same requests, as the same users with the same ACLs, to Apache Kafka and to pillion, and compares the answers.

The test fails on a difference that differences.tsv does not explain, and on an API that pillion advertises and no case
asks. Kafka's answers can be saved with --answers, so that later runs need not start Kafka.
"""

import argparse
import json
import re
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

import authorization
import configuration
import group_input
import security_input
import tools
from harness import Failed, any_broker
from protocol import schemas
from security import ADMIN, AUTHORIZER, SUPER_USERS, sasl_settings

from client import Client

SCENARIOS = security_input.SCENARIOS + group_input.SCENARIOS + tools.SCENARIOS
NAMES = [scenario.__name__ for scenario in authorization.FAMILIES + SCENARIOS] + ["configuration"]
SETTINGS = {
    **sasl_settings("SASL_PLAINTEXT", [*authorization.USERS, "literal", "wildcard"]),
    **security_input.OAUTH_SETTINGS,
    **AUTHORIZER,
    **SUPER_USERS,
    "node.id": 1,
    "auto.create.topics.enable": "true",
    "group.initial.rebalance.delay.ms": 0,
}
# These only make Kafka faster.
KAFKA_SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "group.consumer.assignment.interval.ms": 0,
    "group.share.assignment.interval.ms": 0,
}


def play(program, admin, name, topic_ids):
    if name == "configuration":
        configuration.play(program, admin)
    for family in authorization.FAMILIES:
        for user in authorization.USERS if family.__name__ == name else []:
            client = admin.as_user(user)
            family(admin, client, topic_ids[user])
            client.close()
    for scenario in SCENARIOS:
        if scenario.__name__ == name:
            scenario(admin)


def interview(program, names):
    """Returns a broker's answers by scenario, question and user, and the names of the APIs that it advertises."""
    settings, answers = SETTINGS if program else SETTINGS | KAFKA_SETTINGS, {}
    with (
        tempfile.TemporaryDirectory() as folder,
        any_broker(program, folder, settings, protocol="SASL_PLAINTEXT") as broker,
    ):
        admin = Client(broker.port, ADMIN, {})
        keys = {api["ApiKey"] for api in admin.must("ApiVersions", 0)["ApiKeys"]}
        topic_ids = authorization.prepare(admin)
        for name in names:
            print(f"{broker.name}: {name}", file=sys.stderr)
            admin.answers = answers[name] = {}
            try:
                play(program, admin, name, topic_ids)
            except (Failed, OSError) as failure:
                admin.record("stopped early", failure)
            broker.check()
    requests = [schema for schema in schemas().values() if schema["type"] == "request"]
    return answers, {schema["name"].removesuffix("Request") for schema in requests if schema["apiKey"] in keys}


def is_intended(question, kafka, answer):
    lines = Path(__file__).with_name("differences.tsv").read_text().splitlines()
    patterns = [line for line in lines if not line.startswith("#")]
    return any(re.fullmatch(re.escape(one).replace(r"\*", ".*"), f"{question}\t{kafka}\t{answer}") for one in patterns)


def compare(kafka, pillion):
    """Prints the differences, and returns the numbers of equal, intended and unexplained answers."""
    equal = intended = unexplained = 0
    for name, ours in pillion.items():
        for question in kafka[name] | ours:
            expected, actual, users = kafka[name].get(question, {}), ours.get(question, {}), {}
            for user in expected | actual:
                pair = expected.get(user), actual.get(user)
                if pair[0] == pair[1] and question != "stopped early":
                    equal += 1
                elif is_intended(question, *pair):
                    intended += 1
                elif pair[1] is not None or "stopped early" not in ours:
                    users.setdefault(pair, []).append(user)
                    unexplained += 1
            for (theirs, answer), who in users.items():
                more = f" and {len(who) - 4} more" if len(who) > 4 else ""
                print(f"{name}: {question}, as {', '.join(who[:4])}{more}\n  Kafka:   {theirs}\n  pillion: {answer}")
    return equal, intended, unexplained


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion")
    parser.add_argument("--only", nargs="+", choices=NAMES, default=NAMES, metavar="NAME", help=", ".join(NAMES))
    parser.add_argument("--answers", type=Path, help="a JSON file of Kafka's answers; missing scenarios are added")
    arguments = parser.parse_args()
    saved = arguments.answers
    kafka = json.loads(saved.read_text()) if saved and saved.exists() else {}
    if missing := [name for name in arguments.only if name not in kafka]:
        kafka |= interview(None, missing)[0]
        if saved:
            saved.write_text(json.dumps(kafka, indent=1))
    pillion, advertised = interview(arguments.pillion, arguments.only)
    equal, intended, unexplained = compare(kafka, pillion)
    print(f"{equal} equal answers, {intended} intended differences, {unexplained} unexplained differences")
    asked = {word for answers in pillion.values() for question in answers for word in question.split()[:2]}
    if arguments.only == NAMES and advertised - asked:
        raise Failed(f"no case asks {', '.join(sorted(advertised - asked))}. Add cases to authorization.py.")
    sys.exit(unexplained > 0)


if __name__ == "__main__":
    try:
        main()
    except Failed as failure:
        sys.exit(f"differential: {failure}")
