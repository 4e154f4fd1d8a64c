"""`@pytest.mark.quorate(virtual=True)` runs the tests of a user's agents in virtual time."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.application.cluster_fixture import VirtualRun
from quorate.chaos.patches import changed
from quorate.core.coordination.leases import Lease
from quorate.hosts.agents.directory.host_lease import HostLease
from quorate.hosts.testing.pytest_plugin import FAST

pytestmark = pytest.mark.slow


class Cart(quorate.Agent):
    async def add(self, sku, qty):
        total = await self.state.get(sku, default=0) + qty
        await self.state.put(sku, total, consistency="strong")
        return total


@pytest.mark.heavy_if(lambda quorate_cluster: quorate_cluster > 0)
@pytest.mark.quorate(hosts=3, agents=[Cart], virtual=True, nemesis="kills,cuts", seeds=2)
def test_a_minute_under_kills_and_cuts_loses_no_apple(quorate_cluster):
    async def scenario():
        cart = await quorate_cluster.hosts["a"].agents.start(Cart, "cart:1", timeout=20)
        known = tried = 0
        for _ in range(100):
            tried += 1
            try:
                await cart.add("apple", 1)
                known += 1
            except quorate.QuorateError:
                pass
            await asyncio.sleep(0.4)
        await quorate_cluster.calm()
        assert len(quorate_cluster.hosts) == 3
        assert 50 < known <= await cart.add("apple", 0) <= tried

    quorate_cluster.run(scenario(), timeout=300)
    assert quorate_cluster.cluster.world.now > 40
    assert quorate_cluster.cluster.nemesis.counts


# --- invariants -----------------------------------------------------------------------------------


def cart_under_cuts(run, rounds=100):
    async def scenario():
        for host in run.cluster.hosts.values():
            host.agents.register(Cart)
        cart = await run.hosts["a"].agents.start(Cart, "cart:1", timeout=20)
        for _ in range(rounds):
            with suppress(quorate.QuorateError):
                await cart.add("apple", 1)
            await asyncio.sleep(0.4)

    return scenario()


def locks_under_cuts(run):
    async def take(host):
        while True:
            with suppress(quorate.QuorateError):
                async with host.lock("rebuild", ttl=1, timeout=5):
                    await asyncio.sleep(3)
            await asyncio.sleep(0.1)

    async def scenario():
        takers = [asyncio.ensure_future(take(host)) for host in run.hosts.values()]
        await asyncio.sleep(60)
        for taker in takers:
            taker.cancel()

    return scenario()


def opened(seed, nemesis):
    run = VirtualRun(3, {**FAST, "nemesis": nemesis}, seed=seed)
    run.loop.run_until_complete(run.cluster.start())
    return run


@pytest.mark.parametrize(
    ("scenario", "mutants", "found"),
    [
        (
            cart_under_cuts,
            [
                (HostLease, "valid", lambda lease: lease.lease != 0),
                (HostLease, "remaining_s", property(lambda lease: float(lease.lease != 0))),
            ],
            "agent cart:1 is active on",
        ),
        (locks_under_cuts, [(Lease, "lost", "")], "lock rebuild has 2 holders"),
    ],
    ids=["two activations", "two holders"],
)
def test_an_invariant_violation_fails_the_test_with_its_trace(scenario, mutants, found):
    """With a host that goes on after its lease; and, without that fault, nothing is found until
    then."""
    for seed in range(1, 10):
        run = opened(seed, "isolate")
        try:
            with changed(mutants):
                run.run(scenario(run), timeout=300)
        except AssertionError as error:
            assert found in str(error)
            assert "nemesis: isolate" in error.__notes__[0]
            break
        finally:
            run.end()
    else:
        pytest.fail("nothing was found")
    found_at = run.cluster.world.now
    run = opened(seed, "isolate")
    with suppress(TimeoutError):
        run.run(scenario(run), timeout=found_at)
    assert run.cluster.world.now > found_at
    run.end()


def test_a_seed_is_the_same_run_each_time():
    outcomes = []
    for _ in range(2):
        run = opened(5, "all")
        run.run(cart_under_cuts(run, rounds=25), timeout=300)
        outcomes.append((run.cluster.world.transcript.hash, run.cluster.nemesis.counts))
        run.end()
    assert outcomes[0] == outcomes[1]


@pytest.mark.quorate(virtual=True)
def test_a_call_that_virtual_time_lacks_is_refused_with_a_reason(quorate_cluster):
    async def scenario():
        await asyncio.to_thread(print)

    with pytest.raises(quorate.QuorateError, match="has no threads"):
        quorate_cluster.run(scenario())
