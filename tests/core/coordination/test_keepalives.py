"""The leader confirms keepalives together, and never by a round that began before they arrived."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from quorate.core.coordination.lease_keeper import ROUND_GAP_S, ROUNDS_AT_ONCE_MAX, LeaseKeeper
from quorate.core.errors import NotCommitted
from quorate.core.machine.lease_clock import PATIENCE_RATIO, LeaseClock
from tests.core.group.fake_group import HOP_S, MiniGroup
from tests.core.group.virtual import run_virtual

pytestmark = pytest.mark.runner(run=run_virtual)

Done = Callable[[int | None, Any], None]


def hold_rounds(mini: MiniGroup) -> list[Done]:
    """Collect the leader's confirmation rounds instead of answering them."""
    rounds: list[Done] = []
    mini.hosts["a"].read_index = rounds.append  # type: ignore[method-assign,assignment]
    return rounds


async def renewed_lease(mini: MiniGroup) -> int:
    """Return a lease whose next keepalive has to wait for a round."""
    lease = await mini.hosts["b"].leases.grant(60)
    for _ in range(2 * ROUNDS_AT_ONCE_MAX):
        mini.hosts["a"].lease_keeper.on_keepalive("b", [[lease.id]], lambda _: None)
    await mini.pass_time(2 * HOP_S)
    return lease.id


@pytest.mark.parametrize("ttl_s", [0.5, 1.5, 9.0])
@pytest.mark.parametrize("seed", range(2))
async def test_rounds_are_few_and_no_keepalive_waits_long(ttl_s: float, seed: int) -> None:
    async with MiniGroup() as mini:
        a, rng, seconds = mini.hosts["a"], random.Random(seed), 2
        leases = [await mini.hosts["b"].leases.grant(ttl_s) for _ in range(8)]
        await mini.pass_time(ttl_s)
        rounds, waits = list[float](), list[float]()
        read_index = a.read_index
        a.read_index = lambda done: (rounds.append(0), read_index(done))  # type: ignore[method-assign,assignment]
        end = mini.loop.time() + seconds
        while (now := mini.loop.time()) < end:
            a.lease_keeper.on_keepalive(
                "b",
                [[rng.choice(leases).id]],
                lambda _, at=now: waits.append(mini.loop.time() - at),
            )
            await mini.pass_time(rng.expovariate(300))
        gap_s = min(ROUND_GAP_S, PATIENCE_RATIO * ttl_s)
        assert len(rounds) <= seconds / gap_s + ROUNDS_AT_ONCE_MAX + 1 < len(waits) / 5
        assert max(waits) <= gap_s + 2 * HOP_S
        assert not any(lease.lost for lease in leases)


@pytest.mark.parametrize("injected", [False, True])
async def test_a_round_confirms_no_keepalive_that_arrived_after_it_began(
    injected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Injected bug: later keepalives join the round that is in flight."""

    async with MiniGroup() as mini:
        lease_keeper, lease = mini.hosts["a"].lease_keeper, await renewed_lease(mini)
        if injected:
            monkeypatch.setattr(LeaseKeeper, "_take_unconfirmed", lambda one: one._unconfirmed)
        rounds, early, late = hold_rounds(mini), list[object](), list[object]()
        lease_keeper.on_keepalive("b", [[lease]], early.append)
        assert not rounds
        await mini.pass_time(ROUND_GAP_S)
        lease_keeper.on_keepalive("b", [[lease]], late.append)
        rounds[0](1, None)
        assert early == [[lease]]
        assert bool(late) == injected


async def test_waiting_keepalives_are_refused_when_the_leader_changes() -> None:
    async with MiniGroup() as mini:
        lease, answers = await renewed_lease(mini), list[object]()
        mini.hosts["a"].lease_keeper.on_keepalive("b", [[lease]], answers.append)
        mini.lead("c")
        mini.lead("a")
        await mini.pass_time(1)
        assert [type(answer) for answer in answers] == [NotCommitted]


def test_a_holder_that_may_be_short_of_time_does_not_wait() -> None:
    clock = LeaseClock()
    clock.on_granted(7, 3000, 1, 0.0)
    assert clock.patience_s(7, 1.0) == 0, "this leader does not know when it was last renewed"
    assert clock.keepalive(7, 1.0)
    assert clock.patience_s(7, 2.0) == pytest.approx(0.2)
    assert clock.patience_s(7, 2.6) == 0, "a keepalive was lost"
    assert clock.patience_s(8, 2.0) == 0
