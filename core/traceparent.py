"""The two headers of W3C Trace Context. Pure.

The law of this file: a stranger wrote them. Whatever it is, it is read as something that can be
written into a header again, or as nothing; nothing is raised.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

HEADER_CHARS_MAX: Final = 512
STATE_MEMBERS_MAX: Final = 32
KNOWN_FLAGS: Final = 0x03
"""Sampled, and random. Others are not handed on."""
_PARENT: Final = re.compile(r"([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-[ -~]*)?")
_MEMBER: Final = re.compile(r"[a-z0-9][a-z0-9_*/@-]{0,255}=[ -+\--<>-~]{1,256}")


class Parent(NamedTuple):
    """As a text it is a `traceparent` of version 00."""

    trace_id: int
    span_id: int
    flags: int

    def __str__(self) -> str:
        return f"00-{self.trace_id:032x}-{self.span_id:016x}-{self.flags:02x}"


def read_parent(text: object) -> Parent | None:
    """Of a later version, what version 00 has too."""
    if not isinstance(text, str) or len(text) > HEADER_CHARS_MAX:
        return None
    found = _PARENT.fullmatch(text.strip(" \t"))
    if found is None or found[1] == "ff" or (found[1] == "00" and found[5]):
        return None
    parent = Parent(int(found[2], 16), int(found[3], 16), int(found[4], 16) & KNOWN_FLAGS)
    return parent if parent.trace_id and parent.span_id else None


def read_state(text: object) -> str:
    """The well-formed members of a `tracestate`, from the left, as many as fit."""
    if not isinstance(text, str):
        return ""
    kept: dict[str, str] = {}
    room = HEADER_CHARS_MAX + 1
    for part in text.split(",", STATE_MEMBERS_MAX)[:STATE_MEMBERS_MAX]:
        member = part.strip(" \t")
        key = member.partition("=")[0]
        if len(member) < room and key not in kept and _MEMBER.fullmatch(member):
            kept[key] = member
            room -= len(member) + 1
    return ",".join(kept.values())
