"""`If-Match` and `If-None-Match`, as RFC 9110 (section 13) has them. Pure.

The law of this file: the entity tag of a key is its revision. A tag that is well formed and not
ours matches nothing, and is no error.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.core.errors import UsageError

TAGS_MAX: Final = 32
TAG: Final = re.compile(r'[ \t,]*(?:(W/)?"([^\0- "\x7f]*)"|([0-9]+))[ \t]*(?:,[ \t,]*|\Z)')
"""Also a bare number, whose quotes a shell has eaten."""
REVISION: Final = re.compile("0|[1-9][0-9]{0,17}")


class Tags(NamedTuple):
    """What one header names. Revision 0 is that of a key that is absent."""

    star: bool
    revisions: tuple[int, ...] = ()

    def match(self, revision: int) -> bool:
        return revision != 0 if self.star else revision in self.revisions


def tags_of(header: str, lines: Sequence[str]) -> Tags | None:
    """None if it was not sent. A weak tag counts only in `If-None-Match`. Raises `UsageError`."""
    text, at = ",".join(lines).strip(), 0
    if not lines or text == "*":
        return Tags(star=True) if lines else None
    revisions: list[int] = []
    while found := TAG.match(text, at):
        at, tag = found.end(), found[2] or found[3] or ""
        if REVISION.fullmatch(tag) and not (found[1] and header == "If-Match"):
            revisions.append(int(tag))
    if at < len(text) or not text or len(revisions) > TAGS_MAX:
        raise UsageError(f"{header}: {text!r:.60}: want *, or up to {TAGS_MAX} ETags in quotes")
    return Tags(False, tuple(revisions))
