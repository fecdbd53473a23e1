"""Determines the platform requirements of a 64-bit ELF or Mach-O file."""

import struct
from dataclasses import dataclass

from workspace import PLATFORMS, Platform

_ELF_PROCESSORS = {62: "x64", 183: "arm64"}
_SHT_DYNAMIC, _SHT_GNU_VERNEED, _DT_NEEDED = 6, 0x6FFFFFFE, 1
_GLIBC_LIBRARIES = {"libc.so.6", "libm.so.6", "libdl.so.2", "libpthread.so.0", "librt.so.1", "libutil.so.1"}
_LINUX_LIBRARIES = {*_GLIBC_LIBRARIES, "libgcc_s.so.1", "ld-linux-x86-64.so.2", "ld-linux-aarch64.so.1"}

_MACH_O_PROCESSORS = {0x01000007: "x64", 0x0100000C: "arm64"}
_LC_LOAD_DYLIB, _LC_VERSION_MIN_MACOSX, _LC_BUILD_VERSION = 0xC, 0x24, 0x32


@dataclass(frozen=True)
class Needs:
    platform: Platform
    oldest: tuple[int, int]
    """The oldest glibc or macOS."""
    foreign_libraries: list[str]
    """The shared libraries that not every such system has."""


def read_needs(program: bytes) -> Needs:
    """Raises ValueError for any other file."""
    try:
        if program.startswith(b"\x7fELF\x02\x01"):
            return _read_elf(program)
        if program.startswith(b"\xcf\xfa\xed\xfe"):
            return _read_mach_o(program)
    except (struct.error, IndexError, KeyError) as error:
        raise ValueError("it is damaged, or was not built for x86-64 or 64-bit Arm") from error
    raise ValueError("it is no 64-bit program for Linux or macOS")


def _read_elf(program: bytes) -> Needs:
    (machine,) = struct.unpack_from("<H", program, 18)
    table, entry_bytes, count = struct.unpack_from("<Q10xHH", program, 40)
    if count == 0:
        raise ValueError("it has no table of sections, so the glibc that it needs is unknown")
    sections = [struct.unpack_from("<4xI16xQQII", program, table + at * entry_bytes) for at in range(count)]
    libraries, versions = [], []
    for kind, start, size, link, entries in sections:
        if kind == _SHT_DYNAMIC:
            tags = struct.iter_unpack("<qQ", program[start : start + size])
            libraries += [_text(program, sections[link][1] + name) for tag, name in tags if tag == _DT_NEEDED]
        elif kind == _SHT_GNU_VERNEED:
            versions += [_text(program, sections[link][1] + name) for name in _version_names(program, start, entries)]
    oldest = max((_glibc_release(it) for it in versions if it.startswith("GLIBC_")), default=(0, 0))
    foreign = [it for it in libraries if it not in _LINUX_LIBRARIES]
    return Needs(PLATFORMS[f"linux-{_ELF_PROCESSORS[machine]}"], oldest, foreign)


def _version_names(program: bytes, start: int, libraries: int) -> list[int]:
    """Follows the lists of `Elf64_Verneed` and `Elf64_Vernaux`."""
    names = []
    for _ in range(libraries):
        count, to_first, to_next_library = struct.unpack_from("<2xH4xII", program, start)
        at = start + to_first
        for _ in range(count):
            name, to_next = struct.unpack_from("<8xII", program, at)
            names.append(name)
            at += to_next
        start += to_next_library
    return names


def _glibc_release(version: str) -> tuple[int, int]:
    if version == "GLIBC_ABI_DT_RELR":
        return (2, 36)
    numbers = version.removeprefix("GLIBC_").split(".")
    if not numbers[0].isdigit():
        raise ValueError(f"it needs {version}, and this script does not know which glibc has that")
    return (int(numbers[0]), int(numbers[1]))


def _read_mach_o(program: bytes) -> Needs:
    processor, count = struct.unpack_from("<I8xI", program, 4)
    at, libraries, oldest = 32, [], None
    for _ in range(count):
        command, size, first = struct.unpack_from("<III", program, at)
        if command == _LC_LOAD_DYLIB:
            libraries.append(_text(program, at + first))
        elif command == _LC_VERSION_MIN_MACOSX:
            oldest = first
        elif command == _LC_BUILD_VERSION and first == 1:  # 1 is macOS
            (oldest,) = struct.unpack_from("<I", program, at + 12)
        at += size
    if oldest is None:
        raise ValueError("it names no version of macOS")
    major, minor = oldest >> 16, oldest >> 8 & 0xFF
    # The tag of a wheel names only whole releases, from macOS 11 on.
    whole = (major + 1, 0) if major >= 11 and minor else (major, minor)
    foreign = [it for it in libraries if not it.startswith(("/usr/lib/", "/System/Library/"))]
    return Needs(PLATFORMS[f"darwin-{_MACH_O_PROCESSORS[processor]}"], whole, foreign)


def _text(program: bytes, start: int) -> str:
    return program[start : program.index(0, start)].decode()
