"""Injected bugs in leases, rate limits, barriers, shared locks, fences and shards."""

from collections.abc import Iterable, Iterator
from math import inf
from typing import Any

from quorate.chaos.selftest.mutants.mutant import HOLDING, LiveTest, live_only, mutant
from quorate.core.coordination import barriers, claims, lease_keeper, leases
from quorate.core.coordination import locks as lock_handles
from quorate.core.coordination.guard_and_barrier_rows import Row
from quorate.core.coordination.guards import guards, ledger, local_quota
from quorate.core.coordination.lease_validity import LeaseValidity
from quorate.core.errors import Unavailable
from quorate.core.group import borrowed_claims
from quorate.core.machine import locks, machine
from quorate.core.machine.claim_checks import ClaimChecks
from quorate.core.machine.lease_clock import LeaseClock
from quorate.core.machine.records import Claimant
from quorate.core.machine.results import is_failed
from quorate.core.machine.shards import ShardTable
from quorate.hosts.agents.state import commit
from quorate.hosts.api import client as interface

EARLY_RATIO = 0.5

_waiting_in = barriers.waiting_in


class NonExpiringValidity(LeaseValidity):
    """The holder considers its lease valid until the group reports that it has expired."""

    __slots__ = ()

    def check(self, now: float) -> bool:
        return not self.lost


class EarlyExpiryClock(LeaseClock):
    """The leader expires leases before their TTL has passed."""

    def __init__(self) -> None:
        super().__init__()
        self._stretch = EARLY_RATIO


class SelfGrantedQuota(local_quota.LocalQuota):
    """A host that cannot reach the group grants itself a third of the limit."""

    async def _fetch(self) -> None:
        try:
            await super()._fetch()
        except Unavailable:
            self._slice = local_quota.Slice("", 0, 0, 0, self._amount // 3, inf)
            raise


class UncheckedLedger(ledger.Ledger):
    """A written slice is not checked against slices that were written concurrently."""

    def ahead(self, part: str) -> int:
        return 0 if self.has(part) and self._rows[part].fields[1] else super().ahead(part)


def counts_from_its_write(per_s: float, open_for_s: float) -> float:
    """A slice counts for only one period from its write, however late it is spent."""
    return per_s


class MiscountingBarrier(barriers.Barrier):
    """The last waiting party is counted twice."""

    def _full_rounds(self, waiting: list[tuple[str, Row]]) -> list[tuple[str, Row]]:
        return super()._full_rounds(waiting + waiting[-1:])


def with_those_who_passed(found: dict[str, Row]) -> list[tuple[str, Row]]:
    """Two parties of the previous round also count towards the next."""
    waiting = _waiting_in(found)
    passed = [one for one in found.items() if one[0] != barriers.ROUND and one not in waiting]
    return passed[:2] + waiting if waiting else []


def by_own_slots(line: Iterable[Claimant]) -> Iterator[Claimant]:
    """A claimant ignores how many holders the claimants ahead of it allow."""
    return (one for ahead, one in enumerate(line) if ahead < locks.decode_owner(one.owner)[0])


class UncheckedClaims(ClaimChecks):
    """Only the sender checks that a write's lock is held."""

    def holds(self, fence: bytes) -> bool:
        return True


RELEASE_HELD = claims.Claim._release_held  # pyright: ignore[reportPrivateUsage]


def unfenced_at_once(claim: Any, grant: Any, *args: Any) -> Any:
    """A fence ends when its release is sent, before the answer can show a loss."""
    if grant.state != "lost":
        grant.state = "released"
    return RELEASE_HELD(claim, grant, *args)


def does_nothing(*_: object) -> None:
    """Stands for a step of fencing that is missing."""


EXCHANGE = ShardTable.exchange


def never_rebalanced(table: ShardTable, command: list[Any]) -> Any:
    """A member that stays keeps the shards beyond its quota."""
    result = EXCHANGE(table, command)
    return result if is_failed(result) else [result[0], max(result[1], len(result[2])), result[2]]


def released_while_running(table: ShardTable, command: list[Any]) -> Any:
    """The shards beyond a member's quota are released before their functions have ended."""
    if is_failed(result := EXCHANGE(table, command)):
        return result
    excess = [shard[:2] for shard in result[2][result[1] :]]
    EXCHANGE(table, [*command[:6], excess, command[7]])
    return result


CUTS: dict[str, Any] = {"kinds": ("isolate", "halves")}


MUTANTS = (
    mutant(
        "limits",
        "limit-spent-in-a-cut",
        (guards, "LocalQuota", SelfGrantedQuota),
        world=CUTS,
        live=LiveTest(
            "a partitioned host grants itself a third of the limit",
            "limits",
            "isolate",
            ("limit-exceeded",),
        ),
    ),
    mutant("limits", "slice-not-confirmed", (local_quota, "Ledger", UncheckedLedger)),
    mutant("limits", "slice-forgotten-early", (ledger, "ttl_s", counts_from_its_write)),
    mutant(
        "barriers",
        "barrier-one-short",
        (interface, "Barrier", MiscountingBarrier),
        live=LiveTest(
            "a barrier counts its last party twice", "barriers", "none", ("passed-early",)
        ),
    ),
    mutant("barriers", "party-in-two-rounds", (barriers, "waiting_in", with_those_who_passed)),
    mutant("sharing", "reader-beside-a-writer", (locks, "holding", by_own_slots)),
    mutant(
        "fences", "fence-checked-by-sender", (machine, "ClaimChecks", UncheckedClaims), world=CUTS
    ),
    mutant("fences", "fence-ended-early", (claims.Claim, "_release_held", unfenced_at_once)),
    mutant("fences", "acquire-not-fenced", (lock_handles, "begin_hold", does_nothing)),
    mutant("fences", "turn-not-fenced", (commit, "borrowed_fence", does_nothing)),
    mutant("fences", "release-not-recorded", (borrowed_claims, "was_released", does_nothing)),
    mutant("shards", "shard-not-fenced", (machine, "ClaimChecks", UncheckedClaims), world=CUTS),
    mutant("shards", "shard-released-early", (ShardTable, "exchange", released_while_running)),
    mutant("shards", "shards-not-rebalanced", (ShardTable, "exchange", never_rebalanced)),
    live_only(
        "lease-kept-beyond-its-end",
        (leases, "LeaseValidity", NonExpiringValidity),
        bug="a holder trusts its lease until the group reports that it has expired",
        workload=HOLDING,
        nemesis="isolate",
        finds=("two-holders",),
    ),
    live_only(
        "lease-ended-early",
        (lease_keeper, "LeaseClock", EarlyExpiryClock),
        bug="the leader expires leases early",
        workload=HOLDING,
        nemesis="isolate",
        finds=("two-holders",),
    ),
)
