"""Parses `If-Match` and `If-None-Match`, as specified in RFC 9110, section 13.

A key's entity tag is its revision. Any other well-formed tag matches nothing and is not an error.
"""

import re
from typing import Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.hosts.server.request import Request

TAGS_MAX: Final = 32
TAG: Final = re.compile(r'[ \t,]*(?:(W/)?"([^\0- "\x7f]*)"|([0-9]+))[ \t]*(?:,[ \t,]*|\Z)')
"""Also accepts a bare number, since a shell may have removed the quotes."""
REVISION: Final = re.compile("0|[1-9][0-9]{0,17}")


class Tags(NamedTuple):
    """The tags of one header. Revision 0 stands for an absent key."""

    star: bool
    revisions: tuple[int, ...] = ()

    def match(self, revision: int) -> bool:
        return revision != 0 if self.star else revision in self.revisions


def tags_of(request: Request, header: str) -> Tags | None:
    """Parse a header, or return None if it was not sent. Raises `UsageError`.

    Weak tags count only in `If-None-Match`.
    """
    if header not in request.headers:
        return None
    text, at = ",".join(request.headers.getall(header)).strip(), 0
    if text == "*":
        return Tags(star=True)
    revisions: list[int] = []
    while found := TAG.match(text, at):
        at, tag = found.end(), found[2] or found[3] or ""
        if REVISION.fullmatch(tag) and not (found[1] and header == "If-Match"):
            revisions.append(int(tag))
    if at < len(text) or not text or len(revisions) > TAGS_MAX:
        raise UsageError(f"{header}: {text!r:.60}: expected *, or up to {TAGS_MAX} ETags in quotes")
    return Tags(False, tuple(revisions))
