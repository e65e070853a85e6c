#!/usr/bin/env python3
"""Runs the same SQL through Debezium and pillion, and compares their keys, values, schemas and headers.

Each difference must match a line of differences.tsv, and each line must match a difference. Debezium's side comes from
debezium.json.xz unless --live is given. Record it again with --record after changing the SQL or scenarios.ini.
With --only, that replaces just the named scenarios, which is enough if nothing else has changed.
"""

import argparse
import hashlib
import json
import lzma
import sys
from contextlib import ExitStack
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path += [str(HERE.parent / "peers")]

import avro
import compare
import connector
import database
import debezium
from harness import Failed, any_broker, scratch_folder

RECORDING = HERE / "debezium.json.xz"
INPUTS = ["types.sql", "tables.sql", "changes.sql", "scenarios.ini"]


def inputs_checksum():
    return hashlib.sha256(b"".join((HERE / name).read_bytes() for name in INPUTS)).hexdigest()


def summary(records, registry):
    found = compare.Summary()
    for of_scenario in records.values():
        found.add(of_scenario, registry)
    return found


def from_debezium(folder, registry, scenarios):
    folder.mkdir()
    with database.server(folder) as url:
        return summary(debezium.publish(folder, database.Database(url), scenarios), registry)


def read_recording():
    return json.loads(lzma.decompress(RECORDING.read_bytes()))


def of_scenarios(records, names):
    return {case: facts for case, facts in records.items() if connector.scenario_of(case.split()[0]) in names}


def record(found, kept_names):
    """Writes the recording, with the earlier one's records of the scenarios `kept_names`."""
    earlier = read_recording() if kept_names else {"records": {}, "schemas": {}}
    records = of_scenarios(earlier["records"], kept_names) | found.records
    recording = {"inputs": inputs_checksum(), "records": records, "schemas": earlier["schemas"] | found.schemas}
    RECORDING.write_bytes(lzma.compress(json.dumps(recording).encode()))


def from_recording(names):
    recording = read_recording()
    if recording["inputs"] != inputs_checksum():
        raise Failed(
            "the SQL or the scenarios have changed since the recording. Run `make capture-differential RECORD=1`."
        )
    return compare.Summary(of_scenarios(recording["records"], names), recording["schemas"])


def from_pillion(folder, registry, scenarios, arguments):
    folder.mkdir()
    with ExitStack() as stack:
        url = arguments.postgres or stack.enter_context(database.server(folder))
        program = None if arguments.kafka else arguments.pillion
        bootstrap = (
            arguments.bootstrap or stack.enter_context(any_broker(program, folder, {"num.partitions": 1})).address
        )
        return summary(
            connector.publish(arguments.pillion, folder, database.Database(url), bootstrap, scenarios), registry
        )


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("pillion", type=lambda path: Path(path).resolve())
    parser.add_argument("--live", action="store_true", help="run Debezium instead of reading the recording")
    parser.add_argument("--record", action="store_true", help="run Debezium and replace the recording")
    parser.add_argument("--only", nargs="+", metavar="SCENARIO", help="run only these sections of scenarios.ini")
    parser.add_argument("--kafka", action="store_true", help="let pillion publish to Apache Kafka")
    parser.add_argument("--postgres", metavar="URL", help="an empty database for pillion, with 40 slots and walsenders")
    parser.add_argument("--bootstrap", metavar="HOST:PORT", help="an empty broker with num.partitions=1")
    arguments = parser.parse_args()
    with scratch_folder() as folder, avro.Registry() as registry:
        is_live = arguments.live or arguments.record
        known = database.scenarios(registry.url)
        if unknown := set(arguments.only or ()) - set(known):
            parser.error(f"scenarios.ini has no section {', '.join(sorted(unknown))}")
        scenarios = {name: known[name] for name in arguments.only or known}
        expected = from_debezium(folder / "debezium", registry, scenarios) if is_live else from_recording(scenarios)
        if arguments.record:
            record(expected, set(known) - set(scenarios))
        actual = from_pillion(folder / "pillion", registry, scenarios, arguments)
        listed = (HERE / "differences.tsv").read_text(encoding="utf-8")
        unlisted, stale = compare.check(compare.differences(expected, actual), listed)
        stale = [] if arguments.only else stale
        for difference in unlisted:
            print("unlisted:", "\t".join(text[:200] for text in difference))
        for line in stale:
            print("stale:", line)
        if unlisted or stale:
            raise Failed(
                f"{len(unlisted)} differences are not in differences.tsv, and {len(stale)} of its lines are stale"
            )
        print(f"{len(expected.records)} records are equal, apart from the listed differences")


if __name__ == "__main__":
    main()
