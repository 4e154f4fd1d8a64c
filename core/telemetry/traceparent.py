"""Parses the `traceparent` and `tracestate` headers of W3C Trace Context.

The headers are untrusted. Parsing never raises, and its result is always safe to send as a header.
"""

import re
from typing import Final, NamedTuple

HEADER_CHARS_MAX: Final = 512
STATE_MEMBERS_MAX: Final = 32
KNOWN_FLAGS: Final = 0x03
"""The "sampled" and "random" flags. Other flags are not propagated."""
_PARENT: Final = re.compile(r"([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-[ -~]*)?")
_MEMBER: Final = re.compile(r"[a-z0-9][a-z0-9_*/@-]{0,255}=[ -+\--<>-~]{1,256}")


class Parent(NamedTuple):
    """A parent span. `str()` formats it as a version 00 `traceparent`."""

    trace_id: int
    span_id: int
    flags: int

    def __str__(self) -> str:
        return f"00-{self.trace_id:032x}-{self.span_id:016x}-{self.flags:02x}"


def read_parent(text: object) -> Parent | None:
    """Parse the version 00 fields of a `traceparent`, or return None."""
    if not isinstance(text, str) or len(text) > HEADER_CHARS_MAX:
        return None
    found = _PARENT.fullmatch(text.strip(" \t"))
    if found is None or found[1] == "ff" or (found[1] == "00" and found[5]):
        return None
    parent = Parent(int(found[2], 16), int(found[3], 16), int(found[4], 16) & KNOWN_FLAGS)
    return parent if parent.trace_id and parent.span_id else None


def read_state(text: object) -> str:
    """Return the well-formed members of a `tracestate`, from the left, up to the size limit."""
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
