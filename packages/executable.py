"""Reads from an ELF or Mach-O file which systems can run it, so that no package claims more than that."""

import re
import struct
from dataclasses import dataclass

ELF_MACHINES = {62: "x86_64", 183: "aarch64"}
MACH_O_MACHINES = {0x01000007: "x86_64", 0x0100000C: "aarch64"}
# Every manylinux system has these libraries. The values are their Debian packages.
LIBRARIES = {r"lib(c|m|dl|rt|pthread|util)\.so\.\d|ld-linux-.*": "libc6", r"libgcc_s\.so\.1": "libgcc-s1"}
# The oldest glibc that Rust supports, and the oldest manylinux tag for aarch64.
OLDEST_GLIBC = (2, 17)

SHT_DYNAMIC, SHT_GNU_VERNEED, DT_NEEDED, PT_INTERP = 6, 0x6FFFFFFE, 1, 3
LC_LOAD_DYLIB, LC_VERSION_MIN_MACOSX, LC_BUILD_VERSION = 0xC, 0x24, 0x32


class Unsupported(Exception):
    """The program cannot be packaged."""


@dataclass(frozen=True)
class Platform:
    """The requirements of a program."""

    system: str  # "linux" or "macos"
    machine: str  # "x86_64" or "aarch64"
    minimum: tuple[int, int] | None = None  # The oldest glibc or macOS; None for a static program.
    debian_packages: frozenset[str] = frozenset()

    def wheel_tags(self) -> list[str]:
        """Returns the platform tags of PEP 425, 600 and 656."""
        major, minor = self.minimum or OLDEST_GLIBC
        if self.system == "macos":
            # Since macOS 11, installers know only major versions.
            major, minor = (major + 1, 0) if major >= 11 and minor else (major, minor)
            return [f"macosx_{major}_{minor}_{self.machine.replace('aarch64', 'arm64')}"]
        musl = [] if self.minimum else [f"musllinux_1_1_{self.machine}"]
        return [f"manylinux_{major}_{minor}_{self.machine}", *musl]

    def debian_depends(self) -> list[str]:
        """Returns the entries of a Debian package's Depends field."""
        version = ".".join(map(str, self.minimum or ()))
        return [f"libc6 (>= {version})" if name == "libc6" else name for name in sorted(self.debian_packages)]


def platform_of(program: bytes) -> Platform:
    """Returns the requirements of a 64-bit little-endian program."""
    if program.startswith(b"\x7fELF\x02\x01"):
        return _elf(program)
    if program.startswith(b"\xcf\xfa\xed\xfe"):
        return _mach_o(program)
    raise Unsupported("it is not a 64-bit program for Linux or macOS")


def _machine(known: dict[int, str], number: int) -> str:
    if number not in known:
        raise Unsupported("it is for neither x86-64 nor aarch64")
    return known[number]


def _string(program: bytes, offset: int) -> str:
    return program[offset : program.index(b"\0", offset)].decode()


def _elf(program: bytes) -> Platform:
    number, segments, segment_size, count = struct.unpack_from("<18xH12xQ14xHH", program)
    machine = _machine(ELF_MACHINES, number)
    if all(struct.unpack_from("<I", program, segments + i * segment_size) != (PT_INTERP,) for i in range(count)):
        return Platform("linux", machine)

    libraries, versions = _elf_needs(program)
    packages = set()
    for library in libraries:
        owners = {package for pattern, package in LIBRARIES.items() if re.fullmatch(pattern, library)}
        if not owners:
            raise Unsupported(f"it needs {library}, which not every Linux has. Use `make static`")
        packages |= owners
    # This marker stands for the relocation format that glibc 2.36 introduced.
    versions = ["GLIBC_2.36" if version == "GLIBC_ABI_DT_RELR" else version for version in versions]
    glibc = [(int(it[1]), int(it[2])) for version in versions if (it := re.match(r"GLIBC_(\d+)\.(\d+)", version))]
    if not glibc:
        raise Unsupported("it is linked dynamically, but not to glibc. Use `make static`")
    return Platform("linux", machine, max(OLDEST_GLIBC, *glibc), frozenset(packages))


def _elf_needs(program: bytes) -> tuple[list[str], list[str]]:
    """Returns the needed libraries and symbol versions."""
    table, entry_size, count = struct.unpack_from("<40xQ10xHH", program)
    sections = [struct.unpack_from("<4xI16xQQII", program, table + i * entry_size) for i in range(count)]
    libraries, versions = [], []
    for kind, offset, size, link, files in sections:
        if kind == SHT_DYNAMIC:
            entries = struct.iter_unpack("<qQ", program[offset : offset + size])
            libraries += [_string(program, sections[link][1] + name) for tag, name in entries if tag == DT_NEEDED]
        for _ in range(files if kind == SHT_GNU_VERNEED else 0):
            needs, first, next_file = struct.unpack_from("<2xH4xII", program, offset)
            position = offset + first
            for _ in range(needs):
                name, next_version = struct.unpack_from("<8xII", program, position)
                versions.append(_string(program, sections[link][1] + name))
                position += next_version
            offset += next_file
    return libraries, versions


def _mach_o(program: bytes) -> Platform:
    number, commands = struct.unpack_from("<4xI8xI", program)
    offset, minimum = 32, 0
    for _ in range(commands):
        kind, size, first, second = struct.unpack_from("<4I", program, offset)
        if kind in (LC_VERSION_MIN_MACOSX, LC_BUILD_VERSION):
            minimum = second if kind == LC_BUILD_VERSION else first
        if kind == LC_LOAD_DYLIB and not (path := _string(program, offset + first)).startswith(
            ("/usr/lib/", "/System/")
        ):
            raise Unsupported(f"it needs {path}, which is not part of macOS")
        offset += size
    if not minimum:
        raise Unsupported("it names no minimum version of macOS")
    return Platform("macos", _machine(MACH_O_MACHINES, number), (minimum >> 16, minimum >> 8 & 0xFF))
