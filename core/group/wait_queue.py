"""Waits for a lock or an election by rechecking a member's local state after each relevant
event.
"""

from collections.abc import Callable
from typing import Literal, NamedTuple, Protocol

from quorate.core.group.watch import WatchSource
from quorate.core.machine.records import ElectionRecord

Kind = Literal["lock", "election"]


class ClaimId(NamedTuple):
    """Identifies a claim in the queue of a lock or an election."""

    kind: Kind
    name: str
    lease: int
    owner: bytes


class ClaimLease(Protocol):
    """The part of `Lease` that this module uses."""

    @property
    def lost(self) -> str: ...
    def when_lost(self, listener: Callable[[str], None]) -> None: ...
    def no_longer(self, listener: Callable[[str], None]) -> None: ...


async def wait_granted(group: WatchSource, place: ClaimId, lease: ClaimLease | None) -> int | None:
    """Wait until the claim is granted and return its token, or None if it or `lease` is lost."""
    while True:
        group.check_running()
        token = group.machine.claim_token(*place)
        if token != 0:
            return token
        if lease is not None and lease.lost:
            return None
        await _notification(group, place, lease)


async def _notification(group: WatchSource, place: ClaimId, lease: ClaimLease | None) -> None:
    """Wait for a change of this claim, or for the loss of its lease. A client watches its own."""
    with group.subscriptions.of_owner(place.owner, place.name) as notification:
        if lease is None:
            return await notification.wait()

        def on_lost(why: str) -> None:
            notification.wake()

        lease.when_lost(on_lost)
        try:
            return await notification.wait()
        finally:
            lease.no_longer(on_lost)


def proclaimed(record: ElectionRecord | None) -> tuple[int, bytes]:
    """Return the (term, value) that observers of an election see."""
    return (0, b"") if record is None else (record.term, record.value)


async def wait_elected(
    group: WatchSource, name: str, seen: tuple[int, bytes] | None
) -> ElectionRecord | None:
    """Return the election's record once its (term, value) differs from `seen`."""
    while True:
        if group.broken is not None:
            raise group.broken
        record = group.machine.election(name)
        if proclaimed(record) != seen:
            return record
        group.check_running()
        with group.subscriptions.under("election", name) as notification:
            await notification.wait()
