"""Injected bugs that let a slow host harm the others, which the subject `liveness` detects."""

from collections.abc import Callable

from quorate.chaos.patches import Change
from quorate.chaos.selftest.mutants.agents import expire_without_a_majority
from quorate.chaos.selftest.mutants.mutant import Mutant, do_nothing
from quorate.core.coordination.lease_keeper import LeaseKeeper
from quorate.core.group.group import Group
from quorate.core.machine.lease_clock import LeaseClock
from quorate.core.raft import leader
from quorate.core.raft.leadership_transfer import LeadershipTransfer
from quorate.core.wire.dialler import Resolver


def _confirm_after_apply(group: Group, done: Callable[[bool], None]) -> None:
    group.read_index(lambda index, _: done(index is not None))


async def _look_up_again(resolver: Resolver, name: str) -> list[str]:
    return await resolver.look_up(name)


def _mutant(name: str, fault: str, *changes: Change, leader_is_faulty: bool = True) -> Mutant:
    world = {"faults": [fault], "leader_is_faulty": leader_is_faulty, "large_writes": False}
    return Mutant(name, "liveness", changes, world)


_NO_HANDOVER: Change = (LeadershipTransfer, "resign", do_nothing)
MUTANTS: tuple[Mutant, ...] = (
    _mutant(
        "commit-waits-for-all", "hung_disk", (leader, "committed_by", min), leader_is_faulty=False
    ),
    _mutant("late-lookup-is-discarded", "slow_lookups", (Resolver, "resolve", _look_up_again)),
    _mutant("slow-leader-stays", "hung_disk", _NO_HANDOVER),
    _mutant(
        "renewal-waits-for-disk",
        "stalling_disk",
        _NO_HANDOVER,  # a handover would end the wait before any lease expires
        (Group, "confirm_leadership", _confirm_after_apply),
        (LeaseClock, "postpone", do_nothing),
        (LeaseKeeper, "_on_timer", expire_without_a_majority),
    ),
)
