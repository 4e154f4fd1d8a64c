"""Who holds a lock or leads an election, by name. Values only."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.core.machine import owners
from quorate.core.machine.records import Claimant, ElectionRecord, LockRecord

NAMED_HOLDERS_MAX: Final = 5


class Holder(NamedTuple):
    """A host of the first release tells neither `name` ("") nor `since` (0)."""

    name: str
    """Its `holder=`; else the id of its host, or `machine:pid` of a client."""
    token: int
    """Of several holders: what the next one to join them would get."""
    since: float
    """When it asked, in seconds since the epoch by its own clock."""


def holding(record: LockRecord | ElectionRecord | None) -> dict[bytes, Holder]:
    """By owner, in the order of the line."""
    if record is None:
        return {}
    is_lock = isinstance(record, LockRecord)
    token, behind = (record.token, record.waiters) if is_lock else (record.term, ())
    found: dict[bytes, Holder] = {}
    for claimant in owners.holding((Claimant(record.lease, record.owner, b""), *behind)):
        _, since, name = owners.told_by(claimant.owner)
        found[claimant.owner] = Holder(name, token, since)
    return found


def in_words(holders: list[Holder]) -> str:
    """That it is held, with their names where they told any."""
    names = [repr(one.name) for one in holders[:NAMED_HOLDERS_MAX] if one.name]
    if not names:
        return "held by another"
    more = len(holders) - len(names)
    return "held by another: " + ", ".join(names) + (f" and {more} more" if more else "")
