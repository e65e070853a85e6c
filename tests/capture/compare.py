"""Reduces records to comparable facts, and lists the facts that differ."""

import functools
import json
import re
import zlib
from collections import Counter
from fnmatch import fnmatchcase

# Clocks, positions and the version differ between runs. Only their shape is compared: each run of digits becomes 0.
# The first element of `sequence` is null until a connector has seen a commit, which a snapshot's watermark also is.
VOLATILE = re.compile(r"(source\.|__(source_)?|header __|^)(ts_[mun]s|lsn|txId|sequence)$|transaction\.id$")
OPAQUE = {"source.version", "header id", "header __debezium.context.runId"}
ABSENT = "absent"


class Number(str):
    """A JSON number as it was written."""


def parse(text):
    return json.loads(text, parse_int=Number, parse_float=Number)


def text_of(value):
    if isinstance(value, list):
        return f"[{','.join(map(text_of, value))}]"
    if isinstance(value, dict):
        return "{" + ",".join(f"{text_of(name)}:{text_of(member)}" for name, member in value.items()) + "}"
    return "null" if value is None else value if isinstance(value, Number) else json.dumps(value, ensure_ascii=False)


def value_facts(payload):
    """Returns a value's fields by path. The columns of a row are not taken apart."""
    facts = {}
    for name, value in payload.items():
        if isinstance(value, dict) and name in ("before", "after", "source", "transaction"):
            facts.update({f"{name}.{inner}": text_of(member) for inner, member in value.items()})
        else:
            facts[name] = text_of(value)
    return facts


def schema_facts(schema, path="schema"):
    """Returns the attributes of a Connect or Avro schema by path, with fields under their names."""
    if isinstance(schema, list):
        facts = {f"{path}:union": text_of(["null" if branch == "null" else "value" for branch in schema])}
        return facts | schema_facts(next(branch for branch in schema if branch != "null"), path)
    if not isinstance(schema, dict):
        return {f"{path}:type": text_of(schema)}
    facts = {}
    for name, value in schema.items():
        if name == "fields":
            for field in value:
                attribute = "field" if "field" in field else "name"
                rest = {key: member for key, member in field.items() if key != attribute}
                facts |= schema_facts(rest, f"{path}.{field[attribute]}")
        elif name == "type":
            facts |= schema_facts(value, path)
        else:
            facts[f"{path}:{name}"] = text_of(value)
    return facts


class Summary:
    """The facts of a run. `records` has them by case: a topic, a key, and the record's number among those of the key."""

    def __init__(self, records=None, schemas=None):
        self.records, self.schemas = records or {}, schemas or {}

    def add(self, records, registry):
        counts = Counter()
        for record in without_empty_transactions(records, registry, self.records):
            topic = record["topic"]
            key_schema, key, _ = split(record["key"], registry)
            value_schema, _, payload = split(record["value"], registry)
            facts = {"record": "tombstone"} if payload is None else {"record": "published", **value_facts(payload)}
            if topic.endswith(".transaction"):
                key, facts["id"] = (re.sub(r"\d+", "0", text) for text in (key, facts["id"]))
            elif topic.endswith(".dead-letter"):
                self.records[f"{topic.split('.')[0]}.{payload['table']} {key} #1"] = {"record": "dead letter"}
                continue
            facts |= {
                f"header {name}": (value or b"null").decode(errors="backslashreplace")
                for name, value in record["headers"]
            }
            # A converter that does not replace nulls leaves this field null. By default, Debezium's users see "false".
            if facts.get("source.snapshot") == "null":
                facts["source.snapshot"] = '"false"'
            for path, text in facts.items():
                if path in OPAQUE:
                    facts[path] = "present"
                elif VOLATILE.search(path):
                    facts[path] = re.sub(r"\d+", "0", text).replace("[null,", '[\\"0\\",')
            # The checksum makes a key's schema equal byte for byte, like its payload.
            facts["key schema"] = self.add_schema(key_schema) if key_schema else ABSENT
            if value_schema:
                facts["schema"] = self.add_schema(value_schema)
            counts[topic, key] += 1
            if not (topic.startswith("__debezium-heartbeat") and counts[topic, key] > 1):
                self.records[f"{topic} {key} #{counts[topic, key]}"] = facts

    def add_schema(self, text):
        checksum = f"{zlib.crc32(text.encode()):08x}"
        self.schemas[checksum] = text
        return checksum


def split(data, registry):
    """Returns the text of a key's or value's schema, the text of its payload, and the parsed payload."""
    if data is None:
        return None, "null", None
    if data[0] == 0:
        found = registry.decode(data)
        schema = json.dumps({"subject": found["subject"], **found["schema"]}, sort_keys=True)
        return schema, text_of(found["payload"]), found["payload"]
    schema, text = None, data.decode()
    if text.startswith('{"schema":'):
        schema, _, text = text[len('{"schema":') : -1].partition(',"payload":')
    return schema, text, parse(text)


def without_empty_transactions(records, registry, facts):
    """Replaces the BEGIN and END records of all transactions without events by one fact."""
    kept = []
    for record in records:
        if record["topic"].endswith(".transaction") and str(split(record["value"], registry)[2]["event_count"]) == "0":
            kept.pop(max(index for index, earlier in enumerate(kept) if earlier["topic"] == record["topic"]))
            facts[f"{record['topic']} without events"] = {"record": "published"}
        else:
            kept.append(record)
    return kept


def differences(debezium, pillion):
    """Yields the case, the path, Debezium's text and pillion's text of each difference between two summaries."""

    @functools.cache
    def between_schemas(topic, path, first, second):
        facts = [schema_facts(parse(run.schemas[one]), path) for run, one in ((debezium, first), (pillion, second))]
        return list(between(topic, *facts)) or [(topic, path, debezium.schemas[first], pillion.schemas[second])]

    found = {}
    for case in debezium.records | pillion.records:
        first, second = (run.records.get(case, {"record": ABSENT}) for run in (debezium, pillion))
        if first["record"] != second["record"]:
            found[case, "record", first["record"], second["record"]] = None
            continue
        for difference in between(case, first, second):
            _, path, *texts = difference
            is_schema = path.endswith("schema") and "." not in path and path[0] != "_" and ABSENT not in texts
            found |= dict.fromkeys(between_schemas(case.split()[0], path, *texts) if is_schema else [difference])
    yield from found
    yield from between_orders(debezium, pillion)


def between(case, first, second):
    for path in first | second:
        if first.get(path, ABSENT) != second.get(path, ABSENT):
            yield case, path, first.get(path, ABSENT), second.get(path, ABSENT)
    orders = [field_order(one, other) for one, other in ((first, second), (second, first))]
    if orders[0] != orders[1]:
        yield case, "field order", *next(pair for pair in zip(*orders, strict=True) if pair[0] != pair[1])


def field_order(facts, other):
    """The fields that both have. The order of headers and of a schema's attributes has no meaning."""
    fields = (path.split(":")[0] for path in facts if path in other and not path.startswith("header "))
    return list(dict.fromkeys(fields))


def between_orders(debezium, pillion):
    """Compares the order of streamed records within each topic. Snapshots have no defined order."""

    def is_common(case):
        return debezium.records.get(case, {}).get("record") == pillion.records.get(case, {}).get("record")

    def streamed(run):
        cases = [case for case, facts in run.records.items() if is_common(case) and facts.get("op") != '"r"']
        return sorted(cases, key=lambda case: case.split()[0])

    for first, second in zip(streamed(debezium), streamed(pillion), strict=False):
        if first != second:
            yield first.split()[0], "record order", first, second
            return


def check(found, listed):
    """Returns the differences that no line of the list matches, and the lines that match no difference."""
    lines = [line for line in listed.splitlines() if line and not line.startswith("#")]
    # Only `*` is special, and ` | ` separates alternatives.
    patterns = {
        line: [
            [part.replace("[", "[[]").replace("?", "[?]") for part in column.split(" | ")]
            for column in line.split("\t")
        ]
        for line in lines
    }
    unlisted, used = [], set()
    for difference in found:
        for line, columns in patterns.items():
            if all(
                any(fnmatchcase(text, part) for part in parts) for text, parts in zip(difference, columns, strict=True)
            ):
                used.add(line)
                break
        else:
            unlisted.append(difference)
    return unlisted, [line for line in lines if line not in used]
