"""Supervisors and pools keep their agents alive, also without their own host."""

import asyncio

import pytest

import quorate
from quorate import Child, Pool, Supervisor
from tests.hosts.queues.support import BROKEN, STARTS, Part
from tests.hosts.runs.hosts import one_on_b, pause


@pytest.fixture(autouse=True)
def nothing_broken():
    BROKEN.clear()


async def started_by(act, seconds=1):
    STARTS.clear()
    await act
    await pause(seconds)
    return STARTS


async def test_a_stopped_child_is_started_again_also_on_the_next_host():
    async with one_on_b(Part) as (cluster, _):
        children = {"db": Part, "cache": Part, "web": Child(Part, args={"port": 80})}
        plan = Supervisor(children, strategy="one_for_all")
        start = cluster.hosts["b"].agents.start(plan, "shop", hints={"host": "b"})
        assert await started_by(start) == list(children)
        agents = cluster.hosts["a"].agents
        assert await started_by(agents.stop("shop/cache")) == ["cache"]
        await cluster.kill("b")
        assert await started_by(agents.stop("shop/cache", retry=9), 6) == ["cache"]
        assert (await agents.get("shop/web").about())[2] == {"port": 80}
        await agents.stop("shop")
        assert agents.count("shop") == 0


async def test_past_its_budget_it_leaves_it_to_its_own_supervisor():
    async with one_on_b(Part) as (cluster, _):
        agents = cluster.hosts["a"].agents
        inner = Supervisor({"x": Part, "y": Pool(Part, size=1)}, restarts_max=1)
        await agents.start(Supervisor({"in": inner, "z": Part}, restarts_max=1), "top")
        life = (await agents.get("top/in/y/0").about())[0]
        assert await started_by(agents.stop("top/in/x")) == ["in/x"]
        assert await started_by(agents.stop("top/in/x"), 7) == ["in/x"]
        BROKEN.add("top/in/x")
        await agents.stop("top/in/x")
        await pause(9)
        assert agents.look("top/in").status == "failed"
        BROKEN.clear()
        assert await started_by(agents.restart("top/in"), 5) == ["in/x"]
        assert (await agents.get("top/in/y/0").about())[0] == life


async def test_a_start_that_fails_leaves_nothing_and_loads_nothing():
    async with one_on_b(Part) as (cluster, _):
        agents = cluster.hosts["a"].agents
        with pytest.raises(quorate.StartFailed, match="no host of this cluster has registered"):
            await agents.start(
                Supervisor({"a": Part, "b": "tests.hosts.agents.sample_agents:Shop"}), "s"
            )
        assert not await agents.list("s*")
        with pytest.raises(quorate.UsageError, match="pass them to its agents"):
            await agents.start(Pool(Part, size=2), "s", args={"x": 1})


async def test_a_pool_does_not_repeat_a_call_whose_error_looks_like_a_refusal():
    async with one_on_b(Part) as (cluster, _):
        pool = await cluster.hosts["a"].agents.start(Pool(Part, size=3), "p")
        names = await pool.all.who()
        STARTS.clear()
        for _ in names:
            with pytest.raises(quorate.Overloaded, match="quota"):
                await pool.any.refuse()
        assert sorted(STARTS) == names


async def test_a_pool_spreads_its_members_and_its_calls():
    async with one_on_b(Part) as (cluster, _):
        a, _, c = (host.agents for host in cluster.hosts.values())
        pool, names = a.get(Pool(Part, size=3), "p"), ["p/0", "p/1", "p/2"]
        assert await pool.all.who() == names
        assert {host for _, host, _ in await pool.all.about()} == set("abc")
        slow = asyncio.ensure_future(pool.any.who(2))
        await pause(0.1)
        assert {await pool.any.who() for _ in range(6)} == set(names) - {await slow}
        other = await c.start(Pool(Part, size=3), "p", on_conflict="use_existing")
        homes = [await pool.at(key).who() for key in "abcdefghijkl"]
        assert homes == [await other.at(key).who() for key in "abcdefghijkl"]
        assert set(homes) == set(names)
        assert len({await pool.any.options(request_id="r").who() for _ in range(3)}) == 1
        await a.stop(homes[0])
        assert await pool.at("a").who() in names
        await cluster.kill("b")
        await pause(5)
        assert await pool.all.who() == names
        assert [n async for n in pool.map(Part.double, range(30))] == list(range(0, 60, 2))
