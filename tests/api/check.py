#!/usr/bin/env python3
"""Compares the workspace's public Rust API with public-api.txt. With --update, adds new items to that list.

The API is read from rustdoc's JSON. `cargo doc` would check every dependency again, so this script stands in for rustdoc
under `cargo test --doc`, and reuses the libraries that the tests were built with.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

from facts import Api

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
LIST = HERE / "public-api.txt"
HEADER = (
    "# The public Rust API: each path, and what callers may rely on. `make api` adds to it. Nothing is ever removed.\n"
)
SEPARATOR = " | "
CARGO = os.environ.get("CARGO", "cargo")
INVOCATIONS = "PILLION_RUSTDOC_INVOCATIONS"


def record_invocation(folder):
    name = sys.argv[sys.argv.index("--crate-name") + 1]
    variables = {name: value for name, value in os.environ.items() if name.startswith("CARGO_PKG_")}
    variables["CARGO_MANIFEST_DIR"] = os.environ["CARGO_MANIFEST_DIR"]
    (Path(folder) / f"{name}.invocation").write_text(json.dumps([sys.argv[1:], variables]))


def rustdoc(arguments, name, folder, variables=None, root=ROOT):
    """The JSON of a crate. The format is not stable, so a stable toolchain needs RUSTC_BOOTSTRAP."""
    options = ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]
    environment = {**os.environ, **(variables or {}), "RUSTC_BOOTSTRAP": "1"}
    command = ["rustdoc", *arguments, "--crate-name", name, *options, "-o", folder]
    subprocess.run(command, env=environment, cwd=root, check=True)
    return json.loads((Path(folder) / f"{name}.json").read_text())


def document(name, package, folder, root):
    """The JSON of a library with all of its features."""
    recorded, variables = json.loads((folder / f"{name}.invocation").read_text())
    pairs = pairwise(recorded)
    arguments = [word for pair in pairs if pair[0] in ("--extern", "-L", "--crate-type") for word in pair]
    arguments += [f'--cfg=feature="{feature}"' for feature in package["features"]]
    arguments += [f"--edition={package['edition']}", recorded[recorded.index("--test") + 1]]
    if "sqlx" in package["features"]:
        stub = ["rustc", "--crate-type=lib", "--emit=metadata", "--cap-lints=allow", HERE / "sqlx.rs"]
        subprocess.run([*stub, "--out-dir", folder], check=True)
        arguments += ["--extern", f"sqlx={folder}/libsqlx.rmeta"]
    return rustdoc(arguments, name, folder, variables, root)


def libraries(root):
    command = [CARGO, "metadata", "--no-deps", "--format-version=1"]
    packages = json.loads(subprocess.check_output(command, cwd=root))["packages"]
    targets = ((target, package) for package in packages for target in package["targets"])
    return {target["name"]: package for target, package in targets if target["kind"][0] in ("lib", "proc-macro")}


def package_facts(package, named_crates, root):
    yield f"package {package['name']} in {Path(package['manifest_path']).parent.relative_to(root)}"
    yield from (f"feature {name}" for name in package["features"])
    yield from (f"default feature {name}" for name in package["features"].get("default", []))
    for dependency in package["dependencies"]:
        if dependency["source"] and dependency["name"].replace("-", "_") in named_crates:
            compatible = re.search(r"(0\.)*\d+", dependency["req"])[0]
            yield f"exposes {dependency['name']} {compatible}"


def workspace_api(folder, root=ROOT):
    packages = libraries(root)
    internal = [name for name, one in packages.items() if (one["metadata"] or {}).get("pillion", {}).get("internal")]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        documents = dict(pool.map(lambda name: (name, document(name, packages[name], folder, root)), packages))
    facts = {}
    for name in packages.keys() - internal:
        api = Api(name, documents, internal)
        api.facts[name].update(package_facts(packages[name], api.named_crates(), root))
        facts.update(api.facts)
    return facts


def breaks(listed, found):
    """The changes that `--update` refuses, each with its reason."""
    for path, facts in sorted(listed.items()):
        if path not in found:
            if path.rpartition("::")[0] in found or "::" not in path:
                yield f"{path} is gone. Keep it, deprecated if need be."
        elif lost := facts - found[path]:
            instead = f" (now: {line(found[path] - facts)})" if found[path] - facts else ""
            yield f"{path} no longer has: {line(lost)}{instead}"
    for path, facts in sorted(found.items()):
        if path not in listed and any(fact.startswith("exhaustive") for fact in facts):
            yield f"{path} is new and exhaustive. Mark it #[non_exhaustive], or give it a private field."
        elif path not in listed and "::_::" in path:
            yield f"{path} is in a public signature but is not exported, so its methods cannot be listed."


def line(facts):
    return SEPARATOR.join(sorted(facts, key=lambda fact: (not fact[0].isalpha(), fact[0] == "+", fact)))


def read_list():
    rows = (row.split(SEPARATOR) for row in LIST.read_text().splitlines() if not row.startswith("#"))
    return {path: set(facts) for path, *facts in rows}


def write_list(found):
    LIST.write_text(HEADER + "".join(f"{path}{SEPARATOR}{line(facts)}\n" for path, facts in sorted(found.items())))


def main():
    if sys.argv[1:] not in ([], ["--update"]):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as folder:
        environment = {**os.environ, "RUSTDOC": str(HERE / "check.py"), INVOCATIONS: folder}
        subprocess.run([CARGO, "test", "--workspace", "--doc", "--quiet"], cwd=ROOT, env=environment, check=True)
        listed, found = read_list(), workspace_api(Path(folder))
    if refused := list(breaks(listed, found)):
        sys.exit("\n".join(["These changes break callers, or would freeze a type:", *refused]))
    if sys.argv[1:]:
        write_list(found)
    elif added := [f"{path}: {line(new)}" for path, facts in found.items() if (new := facts - listed.get(path, set()))]:
        advice = "If users need these additions, run `make api`. Otherwise move them to the crate's `internal` module."
        sys.exit("\n".join(["The public API has grown:", *sorted(added), advice]))
    print(f"the public API has {len(found)} paths, as {LIST.relative_to(ROOT)} lists")


if __name__ == "__main__":
    record_invocation(os.environ[INVOCATIONS]) if INVOCATIONS in os.environ else main()
