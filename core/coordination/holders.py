"""Describes who holds a lock or leads an election."""

from typing import Final, NamedTuple

from quorate.core.machine import locks
from quorate.core.machine.records import Claimant, ElectionRecord, LockRecord

NAMED_HOLDERS_MAX: Final = 5


class Holder(NamedTuple):
    """A holder of a lock or a leadership.

    For a claim that release 0.1.0 stored, `name` can be "" and `since` 0.
    """

    name: str
    """The `holder=` argument. It defaults to the host's ID, or `machine:pid` for a client."""
    token: int
    """The fencing token. With several holders, this is the token that the next one would get."""
    since: float
    """When the holder made its request, in Unix seconds by its own clock."""


def holding(record: LockRecord | ElectionRecord | None) -> dict[bytes, Holder]:
    """Return the holders by owner, in queue order."""
    if record is None:
        return {}
    is_lock = isinstance(record, LockRecord)
    token, behind = (record.token, record.waiters) if is_lock else (record.term, ())
    found: dict[bytes, Holder] = {}
    for claimant in locks.holding((Claimant(record.lease, record.owner, b""), *behind)):
        _, since, name = locks.decode_owner(claimant.owner)
        found[claimant.owner] = Holder(name, token, since)
    return found


def count_waiters(record: LockRecord | ElectionRecord | None) -> int:
    """Return the length of the queue behind the first holder."""
    if record is None:
        return 0
    return len(record.waiters if isinstance(record, LockRecord) else record.candidates)


def in_words(holders: list[Holder]) -> str:
    """Return "held by another" for an error message, with the holders' names if they have any."""
    names = [repr(one.name) for one in holders[:NAMED_HOLDERS_MAX] if one.name]
    if not names:
        return "held by another"
    more = len(holders) - len(names)
    return "held by another: " + ", ".join(names) + (f" and {more} more" if more else "")
