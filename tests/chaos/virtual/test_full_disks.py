"""A host with a full disk keeps serving what needs no disk, and reports what it cannot do."""

from typing import Any

from quorate import Agent
from quorate.core.errors import QuorateError
from quorate.hosts.node.host import Host
from tests.chaos.virtual.scenarios import cluster, followers, run_on_host


class Counter(Agent):
    """Counts in the group and in a CRDT; both must say the same."""

    kind = "tests.Counter"

    async def add(self) -> int:
        """What it has counted to, with this one."""
        number = await self.state.get("n", default=0) + 1
        await self.state.put("n", number, consistency="strong")
        await self.state.pn_counter("all").increment()
        return number

    async def both(self) -> list[int]:
        return [await self.state.get("n", default=0), await self.state.pn_counter("all").value()]


async def add(host: Host) -> int:
    return await host.agents.get("counter").options(timeout=1.0).add()


async def both(host: Host) -> list[int]:
    return await host.agents.get("counter").both()


def test_an_agent_on_a_full_disk_reads_no_state_older_than_what_it_wrote() -> None:
    world = cluster()
    place = followers(world)[0]

    async def start(host: Host) -> None:
        host.agents.register(Counter)
        await host.agents.start(Counter, "counter", hints={"host": place.id})

    run_on_host(world, place, start)
    assert run_on_host(world, place, add) == 1
    place.disk.model.full = True
    answers: list[Any] = [run_on_host(world, place, add) for _ in range(4)]
    place.disk.model.full = False
    answers += [run_on_host(world, place, add) for _ in range(4)]
    counted = [answer for answer in answers if not isinstance(answer, QuorateError)]
    assert counted == sorted(set(counted)), "an answered count was counted again"
    assert len(counted) >= 4
    total, everywhere = run_on_host(world, place, both)
    assert total == everywhere == counted[-1]
    world.end()


def test_a_host_with_a_full_disk_outlives_the_first_message_between_stores() -> None:
    world = cluster()
    writer, full = followers(world)
    full.disk.model.full = True

    async def write(host: Host) -> object:
        store = host.store("carts", consistency="eventual")
        await store.put("k", 1)
        return await store.get("k")

    assert run_on_host(world, writer, write) == 1
    world.go(2.0)
    assert full.running and not world.findings
    full.disk.model.full = False
    assert (
        run_on_host(world, full, lambda host: host.store("carts", consistency="eventual").get("k"))
        == 1
    )
    world.end()
