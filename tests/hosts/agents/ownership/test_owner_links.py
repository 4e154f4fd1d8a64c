"""With `link=True`, an agent's death ends its owner's block, and nothing else does."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.coordination.leases import Lease
from quorate.hosts.agents.ownership import owner_links
from quorate.hosts.api.agents import Agents
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


class Cart(quorate.Agent):
    async def where(self) -> str:
        return self.host_id

    async def check_out(self) -> None:
        await self.stop("checked out")


def on_cluster(test: Callable[[Any, Any], Awaitable[None]]) -> Callable[[], None]:
    async def scenario() -> None:
        async with VirtualCluster.local(3, **FAST) as cluster:
            for host in cluster.hosts.values():
                host.agents.register(Cart)
                await host.agents.ready(30)
            await pause(1)
            await test(cluster, cluster.hosts["a"])

    return lambda: run_scenario(scenario())


async def start_linked(host: Any, session: Any, **options: Any) -> Any:
    options = {"owner": session, "link": True, "hints": {"host": "b"}, **options}
    return await host.agents.start(Cart, "cart", **options)


@on_cluster
async def test_a_death_ends_the_block_and_the_other_agents(cluster, a) -> None:
    other = cluster.hosts["c"].agents
    for reason, kill in (
        ("checked out", lambda: other.get("cart").check_out()),
        ("by the owner", lambda: a.agents.stop("cart", "by the owner")),
        ("replaced", lambda: other.start(Cart, "cart", on_conflict="replace")),
    ):
        with pytest.raises(quorate.AgentLost, match=f"'cart' is lost: .*{reason}"):
            async with a.session() as session:
                await a.agents.start(Cart, "sibling", owner=session)
                await start_linked(a, session)
                await kill()
                await pause(5)
        assert a.agents.look("sibling") is None
        assert asyncio.current_task().cancelling() == 0


@on_cluster
async def test_a_move_a_failover_and_other_deaths_do_not_end_the_block(cluster, a) -> None:
    await a.agents.start(Cart, "cart")
    async with a.session() as session:
        cart = await start_linked(a, session, on_conflict="replace")
        await a.agents.start(Cart, "cart:2", owner=session)
        await a.agents.stop("cart:2")
        await a.agents.move("cart", "c")
        await cluster.kill("c")
        await pause(20)
        assert await cart.where() != "c"
    await pause(1)
    assert a.agents.look("cart") is None


@on_cluster
async def test_closing_the_session_stops_the_agent_without_an_error(cluster, a) -> None:
    async with a.session() as session:
        for _ in range(3):
            await start_linked(a, session, on_conflict="use_existing")
        assert len(link_tasks()) == 1
        await session.close()
        await pause(1)
        assert (a.agents.look("cart"), link_tasks()) == (None, [])


def link_tasks() -> list[asyncio.Task[Any]]:
    return [task for task in asyncio.all_tasks() if "run_link" in repr(task.get_coro())]


@on_cluster
async def test_an_owner_that_is_cut_off_loses_its_agent(cluster, a) -> None:
    with pytest.raises(quorate.AgentLost, match="lease"):
        async with a.session() as session:
            await start_linked(a, session)
            await cluster.kill("b")
            await cluster.kill("c")
            await pause(10)


@on_cluster
async def test_a_stop_of_the_owners_host_ends_the_block(cluster, a) -> None:
    with pytest.raises(quorate.AgentLost):
        async with a.session() as session:
            await start_linked(a, session, on_orphan="continue")
            stopping = asyncio.create_task(cluster.stop_host("a"))
            await pause(60)
    await stopping


@on_cluster
async def test_a_repeated_start_notices_an_earlier_death(cluster, a) -> None:
    with pytest.raises(quorate.AgentLost, match="unknown reason"):
        async with a.session() as session:
            await start_linked(a, session, link=False, request_id="once")
            await a.agents.start(Cart, "cart", on_conflict="replace")
            await start_linked(a, session, request_id="once")
            await pause(5)


@on_cluster
async def test_a_link_without_a_block_is_refused(cluster, a) -> None:
    async with a.session() as session:
        for owner in (None, a.session(), asyncio.current_task(), [session]):
            with pytest.raises(quorate.UsageError, match="link=True needs"):
                await start_linked(a, owner)
        with pytest.raises(quorate.UsageError, match="link"):
            a.agents.get(Cart, "cart", owner=session, link=True)
    assert await a.agents.list() == []


def test_a_link_survives_the_loss_of_history(monkeypatch) -> None:
    watch, errors = Agents.watch, [quorate.Compacted("too far behind")]

    def compacted_once(*args: Any, **options: Any) -> Any:
        if errors:
            raise errors.pop()
        return watch(*args, **options)

    monkeypatch.setattr(Agents, "watch", compacted_once)
    test_a_move_a_failover_and_other_deaths_do_not_end_the_block()
    assert not errors


def test_injected_bug_a_death_is_ignored(monkeypatch) -> None:
    monkeypatch.setattr(owner_links, "lose_agent", lambda session, name, why: None)
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        test_a_death_ends_the_block_and_the_other_agents()


def test_injected_bug_a_move_counts_as_a_death(monkeypatch) -> None:
    watch = Agents.watch

    async def moves_as_stops(*args: Any, **options: Any) -> Any:
        async for event in watch(*args, **options):
            yield event._replace(kind="stopped") if event.kind == "moved" else event

    monkeypatch.setattr(Agents, "watch", moves_as_stops)
    with pytest.raises(quorate.AgentLost):
        test_a_move_a_failover_and_other_deaths_do_not_end_the_block()


def test_injected_bug_a_lost_lease_is_ignored(monkeypatch) -> None:
    monkeypatch.setattr(Lease, "when_lost", lambda self, listener: None)
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        test_an_owner_that_is_cut_off_loses_its_agent()
