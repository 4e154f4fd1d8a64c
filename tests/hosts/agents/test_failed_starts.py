"""A failed start of a supervised child follows the retry policy."""

import asyncio
from contextlib import asynccontextmanager, suppress
from itertools import pairwise

import pytest

import quorate
from quorate import Retry, Supervisor
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.health.restarts import Restarts
from quorate.hosts.agents.model import failed_starts
from quorate.hosts.agents.model.envelope import error_of, error_parts
from quorate.hosts.agents.placement import failover
from quorate.hosts.api.supervisor import Keeper
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


class Script:
    """What the starts of `Db` do, and when they began."""

    def __init__(self):
        self.starts, self.act, self.refuses = [], None, False


SCRIPT = Script()


class Db(quorate.Agent):
    turn_timeout_s = None

    async def on_start(self):
        SCRIPT.starts.append(asyncio.get_running_loop().time())
        if SCRIPT.act is not None:
            await SCRIPT.act(self)


class Built(quorate.Agent):
    def __init__(self):
        if SCRIPT.refuses:
            SCRIPT.starts.append(0)
            raise ValueError("no")


@asynccontextmanager
async def supervised(plan, size=3):
    SCRIPT.__init__()
    async with VirtualCluster.local(size, **FAST, drain_timeout_s=1) as cluster:
        for host in cluster.hosts.values():
            await join(host)
        await cluster.hosts["a"].agents.start(plan, "shop", hints={"host": "a"})
        SCRIPT.starts.clear()
        yield cluster


async def join(host):
    for cls in (Db, Built):
        host.agents.register(cls)
    await host.agents.ready()


def raising(error, times=1000):
    async def act(_):
        if len(SCRIPT.starts) <= times:
            raise error

    return act


async def ends(cluster, act, seconds, child="shop/db"):
    """Stop the child, and return why the supervisor died, or "" if it lives."""
    SCRIPT.act, agents = act, cluster.hosts["a"].agents
    await agents.stop(child)
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            return await agents.monitor("shop")
    return ""


@pytest.mark.parametrize(
    ("act", "options", "starts", "why"),
    [
        (raising(ValueError("no")), {"restarts_max": 2}, 2, "after 2 restarts"),
        (raising(quorate.NoQuorum("elsewhere")), {"retry": 3}, 3, "3 failed starts"),
        (raising(ValueError("no")), {"restart_window_s": 0.1}, 5, "5 failed starts"),
        (lambda _: pause(1000), {"restarts_max": 1, "restart_window_s": 9}, 1, "still starting"),
        (raising(quorate.UsageError("x" * 400)), {}, 1, "permanent"),
        (raising(ValueError("busy (retry in 1 s)")), {"retry": 3}, 3, "3 failed starts"),
        (raising(ValueError("moved (permanent)")), {"retry": 3}, 3, "3 failed starts"),
    ],
    ids=["raises", "unavailable", "outside the window", "hangs", "permanent", "text", "other text"],
)
async def test_a_failed_start_counts(act, options, starts, why):
    async with supervised(Supervisor({"db": Db}, **options), 1) as cluster:
        assert why in await ends(cluster, act, 70)
        assert len(SCRIPT.starts) == starts


async def test_a_constructor_that_raises_counts():
    async with supervised(Supervisor({"db": Built}, restarts_max=3)) as cluster:
        SCRIPT.refuses = True
        assert "ValueError: no" in await ends(cluster, None, 10)
        assert len(SCRIPT.starts) == 3


async def test_retry_sets_the_backoff_and_a_lasting_failure_is_reported():
    plan = Supervisor({"db": Db}, restarts_max=9, retry=Retry(9, delay=4, delay_max=8))
    async with supervised(plan) as cluster:
        began = asyncio.get_running_loop().time()
        assert await ends(cluster, raising(ValueError("no"), 4), 40) == ""
        waits = [later - at for at, later in pairwise([began, *SCRIPT.starts])]
        assert all(
            most / 2 <= one < most + 0.5 for one, most in zip(waits, [4, 4, 8, 8, 8], strict=True)
        )
        problems = cluster.hosts["a"].runtime.stores.problems
        assert sum("'shop/db' keeps failing" in one for one in problems) == 1
    with pytest.raises(quorate.UsageError, match="omit on="):
        Supervisor({"db": Db}, retry=Retry(on=OSError))


@pytest.mark.parametrize("child", [Db, Supervisor({"inner": Db})], ids=["direct", "nested"])
async def test_an_open_breaker_does_not_count(child):
    async with supervised(Supervisor({"db": child}, restarts_max=1)) as cluster:
        act = raising(quorate.BreakerOpen("open " * 99, retry_after=3), 4)
        assert await ends(cluster, act, 20) == ""
        assert [round(later - at) for at, later in pairwise(SCRIPT.starts)] == [3] * 4


async def test_a_permanent_error_of_a_nested_start_is_permanent():
    async with supervised(Supervisor({"db": Supervisor({"inner": Db})})) as cluster:
        assert "permanent" in await ends(cluster, raising(quorate.UsageError("x" * 400)), 20)
        assert len(SCRIPT.starts) == 1


async def test_a_start_whose_commit_is_refused_does_not_count(monkeypatch):
    commit = Activation.commit

    async def refused(self, turn):
        if self.name == "shop/db" and len(SCRIPT.starts) <= 4:
            raise quorate.Overloaded("the log is full")
        await commit(self, turn)

    async with supervised(Supervisor({"db": Db}, restarts_max=1)) as cluster:
        monkeypatch.setattr(Activation, "commit", refused)
        assert await ends(cluster, None, 20) == ""
        assert [round(later - at) for at, later in pairwise(SCRIPT.starts)] == [2] * 4


@pytest.mark.parametrize(
    ("reason", "failure"),
    [
        ("on_start failed: no", ("failed", None)),
        ("on_start failed: no (permanent)", ("permanent", None)),
        ("on_start failed: no (retry in 2.50 s)", ("postponed", 2.5)),
        (failed_starts.HOST_STOPPED, ("host_stopped", 0.05)),
        ("stopped by an operator (permanent)", ("failed", None)),
    ],
)
def test_the_failure_is_a_field_that_travels_with_the_error(reason, failure):
    error = failed_starts.error_of("db", reason)
    assert failed_starts.failure_of(error) == failure
    assert failed_starts.failure_of(error_of(error_parts(error))) == failure


async def interrupted(size, how, times, plan):
    """Each start ends its host, which comes back. Return the starts, and whether "shop" lives."""
    async with supervised(plan, size) as cluster:
        victims = asyncio.Queue()

        async def act(agent):
            if len(SCRIPT.starts) <= times:
                victims.put_nowait(agent.host_id)
                await pause(1000)

        SCRIPT.act = act
        await cluster.hosts["a"].agents.stop("shop/db")
        with suppress(TimeoutError):
            while True:
                victim = await asyncio.wait_for(victims.get(), 15)
                await getattr(cluster, how)(victim)
                await join(await cluster.restart(victim))
        return len(SCRIPT.starts), cluster.hosts["a"].runtime.group.machine.agent(
            "shop"
        ) is not None


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [1, 3, 5])
def test_a_start_that_kills_its_host_counts(size):
    assert run_scenario(interrupted(size, "kill", 5, Supervisor({"db": Db}, restarts_max=3))) == (
        3,
        False,
    )


@pytest.mark.parametrize("size", [1, 3])
def test_an_orderly_stop_does_not_count(size):
    assert run_scenario(
        interrupted(size, "stop_host", 3, Supervisor({"db": Db}, restarts_max=1))
    ) == (
        4,
        True,
    )


@pytest.mark.parametrize(("kills", "lives"), [(1, True), (9, False)])
async def test_a_child_that_kills_the_host_during_the_first_start(kills, lives):
    async with supervised(Supervisor({"db": Db}), 1) as cluster:
        host, started = cluster.hosts["a"], asyncio.Queue()

        async def act(_):
            if len(SCRIPT.starts) <= kills:
                started.put_nowait(None)
                await pause(1000)

        SCRIPT.act = act
        start = host.agents.start(Supervisor({"db": Db}, restarts_max=3), "new")
        first = asyncio.gather(start, return_exceptions=True)
        with suppress(TimeoutError):
            while True:
                await asyncio.wait_for(started.get(), 15)
                await cluster.kill("a")
                await join(host := await cluster.restart("a"))
        await first
        assert (host.runtime.group.machine.agent("new/db") is not None) == lives
        assert len(SCRIPT.starts) == (2 if lives else 3)


async def does_nothing(*_):
    return 0


@pytest.mark.parametrize(
    ("bug", "test"),
    [
        ((failover, "is_lost_start", lambda *_: False), test_a_start_that_kills_its_host_counts),
        ((Keeper, "_count_lost_starts", does_nothing), test_a_start_that_kills_its_host_counts),
        ((Restarts, "hand_back", does_nothing), test_an_orderly_stop_does_not_count),
    ],
    ids=["placed again", "not counted", "not handed back"],
)
def test_an_injected_bug_is_detected(bug, test, monkeypatch):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        test(1)


async def test_a_supervisor_whose_turns_cannot_commit_does_not_spin(monkeypatch):
    look, times = Keeper._check_children, []

    async def failing_look(self):
        await look(self)
        times.append(asyncio.get_running_loop().time())
        if len(times) < 100:
            raise quorate.NoQuorum("its commit was refused")

    async with supervised(Supervisor({"db": Db}), 1) as cluster:
        monkeypatch.setattr(Keeper, "_check_children", failing_look)
        await cluster.hosts["a"].agents.stop("shop/db")
        await pause(10)
        assert times[99] - times[0] > 1
        assert len(SCRIPT.starts) == 1
