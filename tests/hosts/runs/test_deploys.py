"""Running steps finish before their agent leaves its host, and no new step starts there."""

import asyncio
import logging
from collections import Counter
from contextlib import asynccontextmanager, nullcontext, suppress

import pytest

import quorate
from quorate.chaos.selftest.mutants.routine import MUTANTS
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.cluster import run as run_virtual
from quorate.hosts.runs.replay.sequencer import Sequencer
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

STARTS = []
"""(name, host) for each start of a piece of work."""


@pytest.fixture(autouse=True)
def no_starts():
    STARTS.clear()


async def work(name, seconds, host=""):
    STARTS.append((name, host))
    await pause(seconds)
    return name


def starts():
    return Counter(name for name, _ in STARTS)


async def started(name):
    while name not in starts():
        await pause(0.01)


def now():
    return asyncio.get_running_loop().time()


async def fail_a_move(host):
    moving = asyncio.create_task(host.agents.move("shop", "b"))
    await pause(1)
    await host.agents.drain("b")
    with pytest.raises(quorate.Refused):
        await moving


def warnings_of(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


class Shop(quorate.Agent):
    async def where(self):
        return self.host_id

    async def note(self, name, seconds=1):
        await work(name, seconds, self.host_id)
        await self.state.put(name, True)

    def _step(self, name, seconds, **options):
        return quorate.step(name, lambda: work(name, seconds, self.host_id), **options)

    @quorate.durable
    async def steps(self, prefix, *durations):
        for number, seconds in enumerate(durations):
            await self._step(f"{prefix}{number}", seconds)

    @quorate.durable
    async def turn_step(self):
        await quorate.step("turn", self.note, "turn", 3)
        await quorate.step("next", self.note, "next", 3)

    @quorate.durable
    async def with_timeout(self):
        await self._step("quick", 1)
        await asyncio.wait_for(self._step("limited", 1), 2)

    @quorate.durable
    async def with_sleep(self, is_durable):
        await self._step("quick", 1)
        await (quorate if is_durable else asyncio).sleep(5)

    @quorate.durable
    async def within_timeout(self):
        async with asyncio.timeout(6):
            for name in ("first", "second"):
                await self._step(name, 1)
        await self._step("after", 1)

    @quorate.shared
    async def follow(self, id_, seconds):
        with suppress(TimeoutError):
            await asyncio.wait_for(quorate.host_of(self).runs.get(id_), seconds)

    @quorate.durable
    async def undone(self):
        await self._step("a", 0, undo=lambda _: work("undo a", 5, self.host_id))
        await self._step("b", 0, undo=lambda _: work("undo b", 5, self.host_id))
        raise ValueError("sold out")

    @quorate.durable
    async def retried(self):
        async def flaky():
            await work("flaky", 2, self.host_id)
            if starts()["flaky"] == 1:
                raise ConnectionError

        await quorate.step("flaky", flaky, retry=quorate.Retry(2, delay=0.1))

    @quorate.durable
    async def wait(self):
        await self._step("waiting", 0)
        return await quorate.receive("go")

    @quorate.durable
    async def parent(self):
        return await self.me.wait()

    @quorate.durable
    async def middle(self):
        await self.me.steps("child", 2, 2)

    @quorate.durable
    async def step_with_child(self, other):
        async def call_child():
            await work("caller", 1)
            await self.agents.get(Shop, other).middle()

        await quorate.step("caller", call_child)


@asynccontextmanager
async def shop_on_a(hosts=3, **settings):
    """The agents "shop" and "other" run on host a, and are called from the last host."""
    async with VirtualCluster.local(hosts, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Shop)
            await host.agents.ready()
        await host.agents.start(Shop, "other", hints={"host": "a"})
        yield cluster, host, await host.agents.start(Shop, "shop", hints={"host": "a"})


async def restart_alone(cluster):
    host = await cluster.restart("a")
    host.agents.register(Shop)
    await host.agents.ready()
    return host


DEPARTURES = {
    "stop": lambda cluster: cluster.stop_host("a"),
    "drain": lambda cluster: cluster.hosts["b"].agents.drain("a"),
    "drain request": lambda cluster: cluster.hosts["b"].request("hosts.drain", id="a"),
    "move": lambda cluster: cluster.hosts["b"].agents.move("shop", "b"),
    "leave": lambda cluster: cluster.hosts["a"].leave(),
    "remove": lambda cluster: cluster.hosts["b"].members.remove("a"),
}


@pytest.mark.parametrize("departure", DEPARTURES)
async def test_a_running_step_finishes_and_the_next_starts_on_the_next_host(departure, caplog):
    async with shop_on_a() as (cluster, host, shop):
        run = await host.runs.start(shop.steps("s", 20, 1))
        await started("s0")
        leaving = asyncio.create_task(DEPARTURES[departure](cluster))
        await pause(10)
        assert await shop.where() == "a", "the agent answers calls meanwhile"
        await leaving
        await run
        assert [name for name, _ in STARTS] == ["s0", "s1"]
        assert STARTS[1][1] != "a"
        await pause(3)
        assert not warnings_of(caplog)


def test_a_drain_that_cancels_steps_is_noticed(caplog):
    test = test_a_running_step_finishes_and_the_next_starts_on_the_next_host
    with MUTANTS[0].injected(), pytest.raises(AssertionError):
        run_test(test, departure="stop", caplog=caplog)


async def test_a_single_host_finishes_its_steps_and_continues_after_its_restart(caplog):
    async with shop_on_a(1) as (cluster, host, shop):
        run = await host.runs.start(shop.steps("s", 20, 1))
        await started("s0")
        await cluster.stop_host("a")
        assert starts() == {"s0": 1}
        await (await restart_alone(cluster)).runs.get(run.id)
        assert starts() == {"s0": 1, "s1": 1}
        assert not warnings_of(caplog)


async def test_a_single_host_handles_the_tells_that_it_has_accepted():
    async with shop_on_a(1) as (cluster, _, shop):
        for number in range(3):
            shop.tell.note(f"plain {number}")
            shop.options(delivery="exactly_once").tell.note(f"guaranteed {number}")
        await cluster.stop_host("a")
        assert list(starts().values()) == [1] * 6


async def test_a_step_that_is_a_turn_finishes():
    async with shop_on_a() as (cluster, host, shop):
        run = await host.runs.start(shop.turn_step())
        await started("turn")
        await cluster.stop_host("a")
        await run
        assert STARTS[0] == ("turn", "a")
        assert [(name, where == "a") for name, where in STARTS[1:]] == [("next", False)]


async def test_a_running_undo_finishes():
    async with shop_on_a() as (cluster, host, shop):
        run = await host.runs.start(shop.undone())
        await started("undo b")
        await cluster.stop_host("a")
        with pytest.raises(quorate.AgentError, match="sold out"):
            await run
        assert set(starts().values()) == {1}
        assert dict(STARTS)["undo a"] != "a"


async def test_the_retry_of_a_failed_attempt_starts_on_the_next_host():
    async with shop_on_a() as (cluster, host, shop):
        run = await host.runs.start(shop.retried())
        await host.runs.start(shop.steps("slow", 10))
        await started("slow0")
        await cluster.stop_host("a")
        await run
        assert [where == "a" for name, where in STARTS if name == "flaky"] == [True, False]


async def test_a_step_that_is_held_back_keeps_its_whole_timeout():
    async with shop_on_a() as (cluster, host, shop):
        await host.runs.start(shop.steps("slow", 10))
        run = await host.runs.start(shop.with_timeout())
        await started("quick")
        await cluster.stop_host("a")
        await run
        assert starts()["limited"] == 1


@pytest.mark.parametrize("has_bug", [False, True])
@pytest.mark.parametrize("hosts", [3, 5])
async def test_a_step_keeps_its_whole_timeout_after_a_failed_move(hosts, has_bug, monkeypatch):
    if has_bug:
        monkeypatch.setattr(Sequencer, "restart_held_waits", Sequencer.wake)
    async with shop_on_a(hosts) as (_, host, shop):
        await host.runs.start(shop.steps("slow", 6))
        run = await host.runs.start(shop.with_timeout())
        await started("quick")
        await fail_a_move(host)
        with pytest.raises(TimeoutError) if has_bug else nullcontext():
            await run
        assert has_bug or STARTS.count(("limited", "a")) == 1


@pytest.mark.parametrize("is_durable", [False, True])
async def test_a_failed_move_does_not_prolong_a_sleep(is_durable):
    async with shop_on_a() as (_, host, shop):
        await host.runs.start(shop.steps("slow", 5))
        run = await host.runs.start(shop.with_sleep(is_durable))
        await started("quick")
        began = now()
        await fail_a_move(host)
        await run
        assert 5.9 < now() - began < 7


async def test_a_run_inside_a_timeout_continues_while_another_step_delays_the_move():
    async with shop_on_a() as (cluster, host, shop):
        await host.runs.start(shop.steps("slow", 10))
        run = await host.runs.start(shop.within_timeout())
        await started("first")
        await cluster.stop_host("a")
        await run
        assert dict(STARTS)["second"] == "a" != dict(STARTS)["after"]


async def test_a_step_that_began_for_a_waiting_call_finishes_after_that_call():
    async with shop_on_a() as (cluster, host, shop):
        run = await host.runs.start(shop.steps("s", 0.5, 6, 1))
        await started("s0")
        stopping = asyncio.create_task(cluster.stop_host("a"))
        await shop.follow(run.id, 3)
        await stopping
        await run
        assert starts() == {"s0": 1, "s1": 1, "s2": 1}


async def test_a_job_can_await_a_run_of_an_agent_that_cannot_move():
    class Local(Shop):
        pass

    async with shop_on_a() as (cluster, host, _):
        leaving = cluster.hosts["a"]
        leaving.agents.register(Local)
        await leaving.agents.ready()
        local = await leaving.agents.start(Local, "local")

        async def handle(prefix):
            await local.steps(prefix, 1, 1)

        worker = asyncio.create_task(leaving.queue("jobs").work(handle))
        job = await host.queue("jobs").put("s")
        await started("s0")
        began = now()
        await cluster.stop_host("a")
        assert now() - began < 4
        await job
        assert isinstance(worker.exception(), quorate.Stopped)


async def test_a_run_that_only_waits_for_a_child_does_not_delay_the_move():
    async with shop_on_a() as (cluster, host, shop):
        await host.runs.start(shop.parent())
        await started("waiting")
        began = now()
        await cluster.stop_host("a")
        assert now() - began < 1


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.parametrize("other", ["shop", "other"])
async def test_the_descendants_of_a_running_step_are_not_held_back(hosts, other, caplog):
    async with shop_on_a(hosts) as (cluster, host, shop):
        run = await host.runs.start(shop.step_with_child(other))
        await started("caller")
        began = now()
        await cluster.stop_host("a")
        assert now() - began < 7
        await (await restart_alone(cluster)).runs.get(run.id)
        assert starts() == {"caller": 1, "child0": 1, "child1": 1}
        assert not warnings_of(caplog)


@pytest.mark.parametrize("hosts", [1, 3])
async def test_a_step_that_outlasts_the_limit_is_interrupted_visibly(hosts, caplog):
    async with shop_on_a(hosts, drain_timeout_s=5) as (cluster, host, shop):
        run = await host.runs.start(shop.steps("s", 8), request_id="order")
        await started("s0")
        began = now()
        await cluster.stop_host("a")
        assert 4 <= now() - began < 6
        run = (await restart_alone(cluster)).runs.get("order")
        await run
        (entry,) = (await run.timeline())["entries"]
        assert entry["attempts"] == starts()["s0"] == 2
        assert "was interrupted" in entry["failed_attempts"][0]["error"]
        (warning,) = warnings_of(caplog)
        assert "step 's0' of run 'order' was interrupted" in warning
        assert "raise drain_timeout_s" in warning


async def test_an_interruption_without_a_majority_does_not_blame_the_limit(caplog):
    async with shop_on_a() as (cluster, host, shop):
        await host.runs.start(shop.steps("s", 20))
        await started("s0")
        await asyncio.gather(cluster.stop_host("b"), cluster.stop_host("c"))
        await cluster.stop_host("a")
        (warning,) = (text for text in warnings_of(caplog) if "was interrupted" in text)
        assert "no majority" in warning and "drain_timeout_s" not in warning


async def test_an_interruption_uses_up_no_attempt():
    async with shop_on_a() as (_, host, shop):
        run = await host.runs.start(shop.steps("s", 8))
        for count, to in enumerate("bcb", 1):
            while starts()["s0"] < count:
                await pause(0.1)
            await host.agents.move("shop", to, timeout=2)
        await run
        (entry,) = (await run.timeline())["entries"]
        assert [attempt["attempt"] for attempt in entry["failed_attempts"]] == [1, 2, 3]


async def test_steps_continue_on_the_old_host_after_a_failed_move():
    async with shop_on_a() as (_, host, shop):
        run = await host.runs.start(shop.steps("s", 5, 1))
        await started("s0")
        await fail_a_move(host)
        await run
        assert STARTS == [("s0", "a"), ("s1", "a")]


async def test_a_run_is_cancelled_while_its_agent_waits_to_move():
    async with shop_on_a() as (cluster, host, shop):
        run = await host.runs.start(shop.steps("s", 25))
        await started("s0")
        began, stopping = now(), asyncio.create_task(cluster.stop_host("a"))
        await pause(1)
        await run.cancel()
        await stopping
        assert now() - began < 3


@pytest.mark.parametrize("hosts", [1, 3])
async def test_a_kill_ends_the_wait(hosts):
    async with shop_on_a(hosts) as (cluster, host, shop):
        await host.runs.start(shop.steps("s", 25))
        await started("s0")
        began, stopping = now(), asyncio.create_task(cluster.hosts["a"].stop())
        await pause(1)
        await cluster.hosts["a"].kill()
        await stopping
        assert now() - began < 4


async def test_leaving_a_local_cluster_waits_for_no_step():
    async with shop_on_a() as (_, host, shop):
        await host.runs.start(shop.steps("s", 25))
        await started("s0")
        began = now()
    assert now() - began < 2  # recording the interruption may take `RECORD_S`


@pytest.mark.parametrize("departure", ["stop", "leave", "remove"])
async def test_jobs_and_topic_handlers_get_the_limit_of_the_drain(departure, caplog):
    async with shop_on_a() as (cluster, host, _):

        def start_workers(host):
            watch = host.topic("orders").watch("*", group="mail", after=0)
            return asyncio.gather(
                host.queue("jobs").work(lambda name: work(name, 20)),
                watch.work(lambda message: work(message.value, 20)),
                return_exceptions=True,
            )

        workers = [start_workers(cluster.hosts["a"])]
        job = await host.queue("jobs").put("job")
        await host.topic("orders").publish("paid", "message")
        await started("job")
        await started("message")
        workers.append(start_workers(host))
        await DEPARTURES[departure](cluster)
        await job
        await pause(15)
        assert starts() == {"job": 1, "message": 1}
        assert not warnings_of(caplog)
    await asyncio.gather(*workers)


async def test_a_removal_that_leaves_no_majority_is_refused_before_any_work_moves():
    async with shop_on_a() as (cluster, host, shop):
        await cluster.kill("b")
        await cluster.leader()
        await pause(1)
        with pytest.raises(quorate.MembershipRefused):
            await host.members.remove("a")
        assert await shop.where() == "a"


async def test_a_host_takes_work_again_after_a_removal_that_failed():
    async with shop_on_a() as (cluster, host, shop):
        worker = asyncio.create_task(cluster.hosts["a"].queue("jobs").work(str.upper))
        await host.runs.start(shop.steps("s", 8))
        await started("s0")
        removal = asyncio.create_task(host.members.remove("a"))
        await pause(1)
        await cluster.kill("b")
        with pytest.raises(quorate.MembershipRefused):
            await removal
        assert await asyncio.wait_for(await host.queue("jobs").put("tea"), 5) == "TEA"
        await host.agents.move("shop", "a")
        worker.cancel()


@asynccontextmanager
async def all_on_a(count):
    """Agents that have no hints and all run on host a, after a deploy of the other hosts."""
    async with VirtualCluster.local(3) as cluster:
        host = cluster.hosts["a"]
        host.agents.register(Shop)
        await host.agents.ready()
        shops = [await host.agents.start(Shop, f"shop-{number}") for number in range(count)]
        for other in "bc":
            cluster.hosts[other].agents.register(Shop)
        yield host, shops


async def test_rebalancing_moves_the_idle_agents_first():
    async with all_on_a(30) as (host, shops):
        for shop in shops[:10]:
            await host.runs.start(shop.steps(shop.name, *[1] * 60))
        await pause(40)
        places = [await shop.where() for shop in shops]
        assert set(places[:10]) == {"a"}
        assert places.count("a") <= 12


@pytest.mark.runner(run=run_virtual)
async def test_rebalancing_interrupts_no_step_and_does_not_warn_of_busy_agents(caplog):
    async with all_on_a(12) as (host, shops):
        runs = [await host.runs.start(shop.steps(f"{shop.name}/", 90, 1)) for shop in shops]
        await asyncio.gather(*runs)
        assert set(starts().values()) == {1}
        await pause(70)
        assert {await shop.where() for shop in shops} == {"a", "b", "c"}
        assert not warnings_of(caplog)
