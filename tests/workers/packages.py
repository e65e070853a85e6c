"""Runs the unit tests of the libraries, and checks the generated sources with a user's default tools."""

import argparse
import json
import os
import shutil
import sys
from pathlib import Path

from stage import ROOT, SERVICES, Server, build

sys.path.insert(0, str(ROOT / "tests/peers"))
from harness import run, scratch_folder

USERS = ROOT / "tests/workers/users"


def test_python(pillion, url, folder):
    python = build(pillion, "python", "libraries", folder / "python")[0]
    pytest = [python, "-B", "-m", "pytest", "--quiet", "-p", "no:cacheprovider", ROOT / "workers/python"]
    run(pytest, {"DATABASE_URL": url}, seconds=600)


def test_node(pillion, url, folder, release):
    """The tests run in a copy, because Node.js looks for a module beside the file that imports it."""
    service = folder / f"node-{release}"
    build(pillion, "node", release, service)
    shutil.copytree(ROOT / "workers/node", service / "workers/node")
    shutil.copy(ROOT / "workers/statements.json", service / "workers")
    if release == "newest":
        (service / "workers/node/tests/internals-prisma7.test.mjs").unlink()
    run(["npm", "--prefix", service / "workers/node", "test"], {"DATABASE_URL": url}, seconds=600)


def check_generated_python(pillion, folder):
    """At first, the user has none of the optional libraries."""
    run([sys.executable, "-m", "venv", folder / "venv"])
    tools = folder / "venv/bin"
    install = [tools / "pip", "install", "--quiet", "--constraint", ROOT / ".ci/linters/requirements.txt"]
    (folder / "user").mkdir()
    os.chdir(folder / "user")
    run([pillion, "generate", "worker", "python"])
    run([*install, "ruff", "mypy"], seconds=600)
    run([tools / "mypy", "."], seconds=600)

    run([pillion, "generate", "worker", "django", "shop"])
    Path("shop/__init__.py").touch()
    shutil.copy(USERS / "service.py", ".")
    run([*install, "Django", "SQLAlchemy[asyncio]", "psycopg", "pydantic", "opentelemetry-api"], seconds=600)
    run([tools / "mypy", "."], seconds=600)
    run([tools / "mypy", "--strict", "service.py"], seconds=600)
    for target in [[], ["--target-version=py315"]]:
        run([tools / "ruff", "check", *target, "events", "shop"])
        run([tools / "ruff", "format", "--check", *target, "events", "shop"])


def check_generated_node(pillion, folder):
    for release in ["libraries", "newest"]:
        os.chdir(folder / f"node-{release}")
        shutil.copy(USERS / "service.mts", ".")
        options = ["--noEmit", "--strict", "--exactOptionalPropertyTypes", "--skipLibCheck", "--module", "nodenext"]
        run(["node_modules/.bin/tsc", *options, "service.mts"], seconds=600)

    # typescript-eslint supports no later TypeScript.
    (folder / "eslint").mkdir()
    os.chdir(folder / "eslint")
    linters = json.loads((ROOT / ".ci/linters/package.json").read_text())["devDependencies"]
    packages = [f"{name}@{linters[name]}" for name in ["eslint", "@eslint/js"]]
    install = ["npm", "--prefix", ".", "install", "--ignore-scripts", "--no-audit"]
    run([*install, *packages, "typescript-eslint@8", "typescript@6.0"], seconds=600)
    run([pillion, "generate", "worker", "node"])
    imports = 'import js from "@eslint/js"; import ts from "typescript-eslint"; void ts;'
    for rules in ["[js.configs.recommended]", "[js.configs.recommended, ...ts.configs.recommended]"]:
        Path("eslint.config.mjs").write_text(f"{imports} export default {rules};")
        run(["node_modules/.bin/eslint", "--max-warnings=0", "."], seconds=600)


def main(arguments, folder):
    languages = arguments.languages or SERVICES
    with Server(folder / "server", "") as server:
        url = f"postgresql://service@127.0.0.1:{server.port(False)}/postgres"
        if "python" in languages:
            test_python(arguments.pillion, url, folder)
        if "node" in languages:
            for release in ["libraries"] if arguments.quick else ["libraries", "newest"]:
                test_node(arguments.pillion, url, folder, release)
    for language, check in [("python", check_generated_python), ("node", check_generated_node)]:
        if language in languages and not arguments.quick:
            check(arguments.pillion, folder)
    os.chdir(ROOT)
    print("the libraries' packages have passed their checks")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=lambda path: Path(path).resolve())
    parser.add_argument("languages", nargs="*", choices=SERVICES)
    parser.add_argument("--quick", action="store_true", help="only the unit tests, with the ORMs' stable releases")
    options = parser.parse_args()
    with scratch_folder() as scratch:
        main(options, scratch)
