"""Divides the tests of `slow.txt` into five parts, of which each CI run includes one."""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from pathlib import Path

import pytest

PARTS = (1, 2, 3, 4, 5)
ENTRIES = [
    line
    for line in Path(__file__).with_name("slow.txt").read_text().splitlines()
    if line and not line.startswith("#")
]


def part_of(test_id: str) -> int | None:
    """Return the part that a test case belongs to, or None if the test is not slow."""
    if test_id in ENTRIES:  # neighbouring lines cost about the same, so they take turns
        return PARTS[ENTRIES.index(test_id) % len(PARTS)]
    if test_id.partition("[")[0] in ENTRIES:
        return PARTS[zlib.crc32(test_id.encode()) % len(PARTS)]
    return None


def selected_parts(environment: Mapping[str, str]) -> tuple[int, ...]:
    """Return the parts to run. Raises `pytest.UsageError` if there is no such part."""
    if environment.get("QUORATE_SOAK") == "1":
        return PARTS
    part = environment.get("QUORATE_SLOW_PART")
    if not part:
        return ()
    if part not in map(str, PARTS):
        raise pytest.UsageError(f"QUORATE_SLOW_PART must be 1 to {len(PARTS)}, not {part!r}")
    return (int(part),)
