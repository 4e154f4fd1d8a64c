"""Which events of the hosts count as a failover, and as a lost name or election."""

import asyncio

import pytest

import quorate
from tests.chaos.virtual.application.test_thresholds import simulated


class Cart(quorate.Agent):
    async def where(self) -> str:
        return self.host_id


def test_a_move_is_no_failover_but_a_kill_causes_one():
    async def move_and_kill() -> None:
        agents = cluster.hosts["a"].agents
        cart = await agents.start(Cart, "cart", hints={"host": "b"})
        await agents.move("cart", "c")
        assert await cart.where() == "c"
        assert "a failover" in run.never_reached
        await run.kill("c")
        assert await cart.options(retry=20, timeout=30).where() != "c"
        assert "a failover" not in run.never_reached
        assert "a passivation" in run.never_reached

    with simulated((), Cart) as run:
        cluster = run.cluster
        run.run(move_and_kill())


def test_a_restarted_host_reports_a_lost_name_and_election():
    async def lose() -> None:
        host = await cluster.restart("c")
        await host.ready()
        await host.registry.register("name", 1)
        with pytest.raises(quorate.LockLost):
            async with host.election("chair").campaign():
                cluster.world.network.block_all(cluster.world.network.of("c"), 0)
                await asyncio.sleep(40)

    with simulated() as run:
        cluster = run.cluster
        run.run(lose())
        assert not {"a lost name", "a lost election"} & set(run.never_reached)
