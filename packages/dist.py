"""Writes the archive, Debian package, Python wheel and npm packages of one pillion program that this machine can run."""

import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import time
import zipfile
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from executable import Platform, Unsupported, platform_of

ROOT = Path(__file__).resolve().parent.parent
SUMMARY = "A small Kafka-compatible broker with a PostgreSQL outbox connector"
# The project has no address yet.
MAINTAINER = "The pillion maintainers <maintainers@pillion.invalid>"
COMPLETIONS = {
    "bash": "bash-completion/completions/pillion",
    "zsh": "zsh/vendor-completions/_pillion",
    "fish": "fish/vendor_completions.d/pillion.fish",
}
# This file holds database passwords, so only root may read it. Every user edits it, so a change to the shipped text
# makes dpkg prompt during each user's upgrade.
ENVIRONMENT_FILE = "etc/default/pillion"

# File contents by path.
Files = dict[str, bytes]


@dataclass(frozen=True)
class Release:
    """The contents and options that all packages share."""

    program: bytes
    shop: bytes | None
    version: str
    platform: Platform
    manuals: Files
    completions: Files  # By shell.
    npm_scope: str | None
    compression: int
    timestamp: int


def archive(release: Release) -> Files:
    documents = ("LICENSE", "README.md", "CHANGELOG.md")
    files = {"pillion": release.program} | {name: read(name) for name in documents}
    files |= {"shop": release.shop} if release.shop else {}
    files |= inside("share/man/man1", release.manuals) | manual()
    files |= {f"share/pillion.{shell}": script for shell, script in release.completions.items()}
    name = f"pillion-{release.version}-{release.platform.machine}-{release.platform.system}"
    return {f"{name}.tar.gz": tar(release, inside(name, files))}


def deb(release: Release) -> Files:
    if release.platform.system != "linux":
        return {}
    version = f"{release.version}-1"
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[release.platform.machine]
    date = time.strftime("%a, %d %b %Y %H:%M:%S +0000", time.gmtime(release.timestamp))
    changelog = f"pillion ({version}) unstable; urgency=medium\n\n  * See changelog.gz.\n\n -- {MAINTAINER}  {date}\n"
    compressed = inside("man/man1", release.manuals) | {
        "doc/pillion/changelog": read("CHANGELOG.md"),
        "doc/pillion/changelog.Debian": changelog.encode(),
    }
    files = {
        "usr/bin/pillion": release.program,
        "usr/lib/systemd/system/pillion.service": read("deploy/systemd/pillion.service"),
        "etc/pillion/pillion.toml": read("deploy/systemd/pillion.toml"),
        ENVIRONMENT_FILE: read("deploy/systemd/pillion.env"),
        "usr/share/doc/pillion/README.md": read("README.md"),
        "usr/share/doc/pillion/copyright": read("deploy/debian/copyright"),
    }
    files |= inside("usr/share/doc/pillion", manual())
    files |= {f"usr/share/{path}.gz": gzip.compress(data, mtime=0) for path, data in compressed.items()}
    files |= {f"usr/share/{COMPLETIONS[shell]}": script for shell, script in release.completions.items()}
    control = {name: read(f"deploy/debian/{name}.sh") for name in ("preinst", "postinst", "prerm", "postrm")}
    control["conffiles"] = "".join(f"/{path}\n" for path in files if path.startswith("etc/")).encode()
    control["md5sums"] = "".join(f"{hashlib.md5(data).hexdigest()}  {path}\n" for path, data in files.items()).encode()
    control["control"] = fields(
        ("Package", "pillion"),
        ("Version", version),
        ("Architecture", architecture),
        ("Maintainer", MAINTAINER),
        ("Installed-Size", str(sum(len(data) // 1024 + 1 for data in files.values()))),
        ("Depends", ", ".join(release.platform.debian_depends())),
        ("Recommends", "ca-certificates"),
        ("Section", "net"),
        ("Priority", "optional"),
        (
            "Description",
            f"{SUMMARY}\n It publishes outbox rows to its own broker or to any Kafka cluster, exactly once.",
        ),
    )
    members = {
        "debian-binary": b"2.0\n",
        "control.tar.gz": tar(release, control, prefix="./"),
        "data.tar.gz": tar(release, files, prefix="./"),
    }
    return {f"pillion_{version}_{architecture}.deb": ar(release, members)}


def wheel(release: Release) -> Files:
    name, tags = f"pillion-{release.version}", release.platform.wheel_tags()
    files = {f"pillion/{file}": read(f"packages/python/pillion/{file}") for file in ("__init__.py", "pytest_plugin.py")}
    files |= {"pillion/py.typed": b"", "pillion/supervise.sh": read("packages/supervise.sh")}
    files |= inside("pillion", manual())
    files[f"{name}.data/scripts/pillion"] = release.program
    metadata = fields(
        ("Metadata-Version", "2.4"),
        ("Name", "pillion"),
        ("Version", release.version),
        ("Summary", SUMMARY),
        ("License-Expression", "Apache-2.0"),
        ("License-File", "LICENSE"),
        ("Classifier", "Framework :: Pytest"),
        ("Requires-Python", ">=3.15"),
        ("Description-Content-Type", "text/markdown"),
    )
    layout = [("Wheel-Version", "1.0"), ("Generator", "pillion"), ("Root-Is-Purelib", "false")]
    information = {
        "METADATA": metadata + b"\n" + read("README.md"),
        "WHEEL": fields(*layout, *(("Tag", f"py3-none-{tag}") for tag in tags)),
        "entry_points.txt": b"[pytest11]\npillion = pillion.pytest_plugin\n",
        "licenses/LICENSE": read("LICENSE"),
    }
    files |= inside(f"{name}.dist-info", information)
    record = ""
    for path, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
        record += f"{path},sha256={digest},{len(data)}\n"
    files[f"{name}.dist-info/RECORD"] = f"{record}{name}.dist-info/RECORD,,\n".encode()

    output = io.BytesIO()
    with zipfile.ZipFile(output, "w") as zipped:
        for path, data in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (0o100000 | mode(data)) << 16
            zipped.writestr(entry, data, zipfile.ZIP_DEFLATED, release.compression)
    return {f"{name}-py3-none-{'.'.join(tags)}.whl": output.getvalue()}


def npm(release: Release) -> Files:
    name, platform = f"{release.npm_scope}/pillion" if release.npm_scope else "pillion", release.platform
    system = {"linux": "linux", "macos": "darwin"}[platform.system]
    cpu = {"x86_64": "x64", "aarch64": "arm64"}[platform.machine]
    native: dict[str, object] = {"os": [system], "cpu": [cpu], "preferUnplugged": True}
    if system == "linux" and platform.minimum:
        native["libc"] = ["glibc"]
    main: dict[str, object] = {"bin": {"pillion": "pillion.sh"}, "main": "index.js", "engines": {"node": ">=26"}}
    # Outside a scope that the publisher owns, a dependency would make npm download whatever a stranger has published.
    if release.npm_scope:
        suffixes = ("linux-x64", "linux-arm64", "darwin-x64", "darwin-arm64")
        main["optionalDependencies"] = {f"{name}-{suffix}": release.version for suffix in suffixes}
    launcher = {file: read(f"packages/npm/{file}") for file in ("index.js", "index.d.ts", "pillion.sh")}
    launcher |= {"supervise.sh": read("packages/supervise.sh"), "README.md": read("README.md")} | manual()

    def package(name: str, specific: dict[str, object], files: Files) -> Files:
        common = {"name": name, "version": release.version, "description": SUMMARY, "license": "Apache-2.0"}
        manifest = json.dumps({**common, "private": not release.npm_scope, **specific}, indent=2)
        files = {"package.json": manifest.encode(), "LICENSE": read("LICENSE")} | files
        return {f"{name.lstrip('@').replace('/', '-')}-{release.version}.tgz": tar(release, inside("package", files))}

    return package(name, main, launcher) | package(f"{name}-{system}-{cpu}", native, {"bin/pillion": release.program})


def manual() -> Files:
    """The pages that the README and error messages refer to, and the files that those tell the reader to copy."""
    patterns = ("docs/**/*.*", "deploy/mirror.properties", "examples/workers/*.java", "examples/workers/worker.go")
    return {str(path.relative_to(ROOT)): path.read_bytes() for one in patterns for path in sorted(ROOT.glob(one))}


def read(path: str) -> bytes:
    return (ROOT / path).read_bytes()


def inside(directory: str, files: Files) -> Files:
    return {f"{directory}/{path}": data for path, data in files.items()}


def fields(*pairs: tuple[str, str]) -> bytes:
    """Formats the header lines of Debian's and Python's metadata, without the empty ones."""
    return "".join(f"{key}: {value}\n" for key, value in pairs if value).encode()


def mode(data: bytes) -> int:
    return 0o755 if data.startswith((b"#!", b"\x7fELF", b"\xcf\xfa\xed\xfe")) else 0o644


def tar(release: Release, files: Files, prefix: str = "") -> bytes:
    directories = {str(parent) for path in files for parent in PurePosixPath(path).parents[:-1]}
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w", format=tarfile.GNU_FORMAT) as packed:
        for path in sorted(directories | set(files)):
            entry, data = tarfile.TarInfo(prefix + path), files.get(path, b"")
            entry.type, entry.mode = (tarfile.REGTYPE, mode(data)) if path in files else (tarfile.DIRTYPE, 0o755)
            if path == ENVIRONMENT_FILE:
                entry.mode = 0o600
            entry.size, entry.mtime, entry.uname, entry.gname = len(data), release.timestamp, "root", "root"
            packed.addfile(entry, io.BytesIO(data))
    return gzip.compress(output.getvalue(), release.compression, mtime=0)


def ar(release: Release, members: Files) -> bytes:
    output = b"!<arch>\n"
    for name, data in members.items():
        header = f"{name:<16}{release.timestamp:<12}{0:<6}{0:<6}{100644:<8}{len(data):<10}`\n"
        output += header.encode() + data + b"\n" * (len(data) % 2)
    return output


def load(options: argparse.Namespace) -> Release:
    def run(*arguments: str) -> bytes:
        return subprocess.check_output([options.program.resolve(), *arguments], timeout=120)

    program = options.program.read_bytes()
    platform = platform_of(program)
    version = re.fullmatch(r"pillion (\d+\.\d+\.\d+)\n", run("--version").decode())
    if not version:
        raise Unsupported("its --version is not pillion MAJOR.MINOR.PATCH")
    with tempfile.TemporaryDirectory() as directory:
        run("generate", "man", directory)
        manuals = {page.name: page.read_bytes() for page in sorted(Path(directory).iterdir())}
    return Release(
        program=program,
        shop=options.shop and options.shop.read_bytes(),
        version=version[1],
        platform=platform,
        manuals=manuals,
        completions={shell: run("generate", "completions", shell) for shell in COMPLETIONS},
        npm_scope=options.npm_scope,
        compression=options.compression,
        timestamp=int(os.environ.get("SOURCE_DATE_EPOCH") or options.program.stat().st_mtime),
    )


def main() -> None:
    formats = {"archive": archive, "deb": deb, "wheel": wheel, "npm": npm}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("output", type=Path, help="the directory for the packages")
    parser.add_argument("--only", choices=formats)
    parser.add_argument("--shop", type=Path, help="the demo's program, to include in the archive")
    parser.add_argument("--npm-scope", metavar="@SCOPE", help="a scope that you own; makes the packages publishable")
    parser.add_argument("--compression", type=int, choices=range(10), default=9)
    options = parser.parse_args()
    if options.npm_scope and not re.fullmatch(r"@[a-z0-9][a-z0-9._-]*", options.npm_scope):
        parser.error("an npm scope is @ and a lower-case name, such as @example")
    try:
        release = load(options)
    except (Unsupported, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"error: cannot package {options.program}: {error}")
    if options.only == "deb" and release.platform.system != "linux":
        sys.exit("error: a Debian package needs a program for Linux")
    options.output.mkdir(parents=True, exist_ok=True)
    for build in [formats[options.only]] if options.only else formats.values():
        for name, data in build(release).items():
            (options.output / name).write_bytes(data)
            print(options.output / name)


if __name__ == "__main__":
    main()
