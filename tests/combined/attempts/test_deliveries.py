"""Attempts of guaranteed tells, topic handlers, reminders and `on_down` notices."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate import Retry
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.hosts.agents.activation import failed_turns
from quorate.hosts.agents.reminders import failure_counts
from tests.combined.attempts.support import pause

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]

RETRY = Retry(3, delay=0.2, on=quorate.Unavailable)
KINDS = ["at_least_once", "exactly_once", "local", "agent", "topic", "reminder", "down"]
calls: list[float] = []
behaviour = {}


async def act():
    calls.append(asyncio.get_running_loop().time())
    await behaviour["do"]()


def raises(error, times=1000):
    async def do():
        if len(calls) <= times:
            raise error()

    return do


class Worker(quorate.Agent):
    turn_timeout_s = 20
    down_retry = RETRY

    async def work(self, what):
        await act()

    @quorate.options(timeout=60)
    async def long_work(self, what):
        await act()

    @quorate.on("orders", retry=RETRY)
    async def ordered(self, message):
        await act()

    async def on_reminder(self, id, data):
        assert (self.reminder.id, data) == ("bill", {"cents": 5})
        await act()

    async def on_down(self, name, reason):
        assert name == "other"
        await act()

    async def set(self, count=1, retry=3, **when):
        for number in range(count):
            policy = RETRY if retry == 3 else retry
            await self.remind(f"bill{number or ''}", data={"cents": 5}, retry=policy, **when)

    async def follow(self):
        await self.monitor("other")


class Sender(quorate.Agent):
    async def send(self, method):
        to = self.agents.get("worker").options(delivery="exactly_once", retry=RETRY)
        getattr(to.tell, method)("x")


@asynccontextmanager
async def started(kind, do, size=3, method="work"):
    """Start one piece of work for an agent on the last host, and yield the first host."""
    calls.clear()
    behaviour["do"] = do
    async with VirtualCluster.local(size) as cluster:
        hosts = list(cluster.hosts.values())
        for one in hosts:
            one.agents.register(Worker)
            await one.agents.ready(20)
        host, at = hosts[0], "a" if kind == "local" else list(cluster.hosts)[-1]
        worker = await host.agents.start(Worker, "worker", hints={"host": at})
        other = await host.agents.start(Sender, "other", hints={"host": "a"})
        behaviour["cluster"] = cluster
        if kind == "agent":
            await other.send(method)
        elif kind == "topic":
            await host.topic("orders").publish("new", "x", consistency="strong")
        elif kind == "reminder":
            await worker.set(after=0.1)
        elif kind == "down":
            await worker.follow()
            await host.agents.stop("other")
        elif kind:
            delivery = "at_least_once" if kind == "local" else kind
            getattr(worker.options(delivery=delivery, retry=RETRY).tell, method)("x")
        yield host


def outcome(kind, do, seconds=100, **more):
    """Return how often user code started, and the number of dead letters."""

    async def scenario():
        async with started(kind, do, **more) as host:
            await pause(seconds)
            return len(calls), len(host.agents.dead_letters())

    return run(scenario())


FAILURES = {
    "unavailable": (raises(lambda: quorate.Overloaded("full")), (3, 1)),
    "fenced": (raises(lambda: quorate.Fenced("of another agent")), (3, 1)),
    "permanent": (raises(lambda: quorate.UsageError("wrong")), (1, 1)),
    "not retried by on=": (raises(KeyError), (1, 1)),
    "hangs": (lambda: pause(1000), (3, 1)),
    "slow": (lambda: pause(15), (1, 0)),
}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("failure", FAILURES)
def test_attempts_and_final_state(kind, failure):
    do, expected = FAILURES[failure]
    assert outcome(kind, do, 65 if failure == "hangs" else 25) == expected


@pytest.mark.parametrize("kind", KINDS)
def test_an_open_breaker_does_not_count_and_is_retried_at_its_time(kind):
    do = raises(lambda: quorate.BreakerOpen("open", retry_after=2), times=5)
    assert outcome(kind, do, 15) == (6, 0)
    assert calls[-1] - calls[0] == pytest.approx(10, abs=0.3)


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize(
    ("kind", "size"), [*((kind, 3) for kind in KINDS), ("reminder", 1), ("down", 5)]
)
async def test_a_dead_letter_is_inspected_and_retried_once(kind, size):
    async with started(kind, raises(lambda: quorate.Overloaded("full"), 4), size) as host:
        await pause(3)
        (letter,) = host.agents.dead_letters("worker")
        assert letter.kind == (kind if kind in ("reminder", "down") else "tell")
        assert "full" in letter.why and letter.args and letter.id
        await letter.retry()
        await pause(3)
        assert len(calls) == 5 and not host.agents.dead_letters()
        with pytest.raises(quorate.Refused):
            await letter.retry()


@pytest.mark.parametrize("kind", ["at_least_once", "agent"])
def test_a_method_gets_its_own_time_limit(kind):
    assert outcome(kind, lambda: pause(50), method="long_work") == (1, 0)


@pytest.mark.parametrize("kind", ["at_least_once", "agent", "reminder"])
async def test_an_orderly_stop_does_not_count(kind, monkeypatch):
    monkeypatch.setattr(RETRY, "tries", 1)

    async def do():
        if len(calls) == 1:
            await pause(2)
            raise quorate.LeaseExpired("a stopping host revokes its leases")

    async with started("", do) as host:
        worker = host.agents.get("worker")
        if kind == "reminder":
            await worker.set(after=0)
        elif kind == "agent":
            await host.agents.get("other").send("work")
        else:
            worker.options(delivery=kind, retry=RETRY).tell.work("x")
        await pause(1)
        await behaviour["cluster"].hosts["c"].stop()
        await pause(30)
        assert len(calls) == 2 and not host.agents.dead_letters()


async def test_a_periodic_reminder_goes_on_and_keeps_one_dead_letter():
    async with started("", raises(lambda: quorate.Overloaded(len(calls))), 1) as host:
        worker = host.agents.get("worker")
        await worker.set(every=10)
        await pause(35)
        (letter,) = host.agents.dead_letters()
        assert len(calls) == 9 and letter.why == "Overloaded: 9"
        await worker.set(every=10, retry=1)  # another policy, the same rhythm
        await pause(7)
        assert len(calls) == 10
        with pytest.raises(quorate.LimitExceeded):
            await worker.set(count=300, after=5)
        with pytest.raises(quorate.UsageError, match="tries"):
            await worker.set(after=5, retry=0)


async def test_a_message_for_nobody_waits_whatever_its_attempts():
    async with started("", raises(KeyError, 0), 1) as host:
        for name in ("late", "never"):
            host.agents.get(name).options(delivery="at_least_once", retry=1).tell.work("x")
        await pause(10)
        await host.agents.start(Worker, "late")
        await pause(30)
        assert len(calls) == 1
        assert [letter.target for letter in host.agents.dead_letters()] == ["never"]


@pytest.mark.parametrize("kind", ["at_least_once", "agent"])
def test_a_message_for_a_missing_method_waits_for_a_deploy(kind):
    assert outcome(kind, raises(KeyError), 20, method="added_later") == (0, 0)
    assert outcome(kind, raises(KeyError), 40, method="added_later") == (0, 1)


async def test_a_tell_whose_timeout_is_below_the_round_trip_is_repeated_but_ends():
    async with started("", lambda: pause(0)) as host:
        weather = behaviour["cluster"].world.network.weather
        weather.delay_min_s, weather.delay_max_s = 0.03, 0.031
        host.agents.get("worker").options(delivery="at_least_once", timeout=0.02).tell.work("x")
        await pause(30)
        count, dead = len(calls), host.agents.dead_letters()
        assert 1 < count <= 4 and not dead


def test_without_labels_the_sender_cannot_count_unavailable_errors(monkeypatch):
    monkeypatch.setattr(failed_turns, "counts", lambda *_: False)
    count, dead = outcome("at_least_once", FAILURES["unavailable"][0], 20)
    assert count > 3 and not dead


def starts_while_moving(kind):
    """Return the starts and the dead letters of failing work whose agent moves every 5 s."""

    async def scenario():
        async with started(kind, raises(lambda: quorate.Overloaded("full"))) as host:
            for number in range(12):
                await pause(5)
                await host.agents.move("worker", "bc"[number % 2])
            assert not host.runtime.group.machine.kv_range(ns=failure_counts.FAILURES)
            return list(calls), len(host.agents.dead_letters())

    return run(scenario())


@pytest.mark.parametrize("kind", ["agent", "reminder"])
def test_attempts_and_backoff_survive_moves(kind, monkeypatch):
    monkeypatch.setitem(globals(), "RETRY", Retry(3, delay=20))
    starts, dead = starts_while_moving(kind)
    assert (len(starts), dead) == (3, 1)
    assert starts[1] - starts[0] >= 10 <= starts[2] - starts[1]


@pytest.mark.parametrize("kind", ["agent", "reminder"])
def test_injected_bug_a_move_resets_the_attempts(kind, monkeypatch):
    monkeypatch.setitem(globals(), "RETRY", Retry(3, delay=20))
    monkeypatch.setattr(failure_counts, "write", lambda *_: pause(0))
    assert starts_while_moving(kind)[1] == 0
