"""Background work waits for an overloaded resource, but not for a broken one."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import run
from quorate.core.calls import background_calls
from quorate.core.overload_errors import OverloadTimeout
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.thread_pools import Pool
from quorate.hosts.agents.messaging import outgoing_message
from tests.combined.overload.load import Worker, at_once, cluster_of, counted, outcome
from tests.combined.overload.support import VALUE, on_follower

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]
OVERLOAD_S = 8
"""Longer than the default timeout."""


def now():
    return asyncio.get_running_loop().time()


def refusal():
    return OverloadTimeout("it is overloaded", retry_after=0.5)


class Target(Worker):
    async def pass_on_refusal(self):
        self.seen.append("ran")
        raise refusal()

    async def ask_other(self, name):
        return await outcome(self.agents.get(Target, name).quick)

    @quorate.blocking()
    def compute(self):
        pass

    async def compute_after_effect(self):
        await self.compute()


class Caller(quorate.Agent):
    action = None

    @quorate.durable
    async def body(self):
        await Caller.action()

    @quorate.durable
    async def step(self):
        await quorate.step("call", Caller.action)

    @quorate.on("work", "*")
    async def handle(self, message):
        await Caller.action()


@asynccontextmanager
async def host_and_target(hosts=1):
    async with cluster_of(hosts) as cluster:
        home = list(cluster.hosts.values())[-1]
        home.agents.register(Target)
        await home.agents.start(Target, "target")
        yield cluster.hosts["a"], cluster.hosts["a"].agents.get("target")


def in_background(work):
    async def marked():
        background_calls.begin_background(random.Random(1))
        return await work

    return asyncio.create_task(marked())


def overload_agents(monkeypatch):
    """Refuse the calls of `quick` for a while. The list receives the time of each refusal."""
    accept, until, refused_at = Activation.accept, now() + OVERLOAD_S, []

    def refusing(activation, message):
        if message.method != "quick" or now() > until:
            return accept(activation, message)
        refused_at.append(now())
        return message.fail(refusal())

    monkeypatch.setattr(Activation, "accept", refusing)
    return refused_at


@pytest.mark.parametrize("kind", ["step", "body", "job", "handler", "consumer"])
async def test_the_call_is_repeated_and_not_the_work(kind, monkeypatch):
    async with host_and_target() as (host, target):
        outcomes, workers = asyncio.Queue(), []

        async def action(_=None):
            outcomes.put_nowait(await outcome(target.quick))

        monkeypatch.setattr(Caller, "action", action)
        refused_at = overload_agents(monkeypatch)
        caller = await host.agents.start(Caller, "caller")
        if kind == "job":
            workers.append(asyncio.create_task(host.queue("jobs").work(action)))
            await host.queue("jobs").put(1)
        elif kind == "consumer":
            workers.append(asyncio.create_task(host.topic("news").watch(group="g").work(action)))
            await asyncio.sleep(1)  # tidy-ok: virtual time
            await host.topic("news").publish("subject", 1)
        elif kind == "handler":
            await host.topic("work").publish("caller", 1)
        else:
            await getattr(caller, kind)()
        assert (await asyncio.wait_for(outcomes.get(), 30))[0] == "ok"
        assert 1 < len(refused_at) < 10 and refused_at[1] - refused_at[0] >= 0.5
        for worker in workers:
            worker.cancel()


ASKS = {
    "awaited": lambda proxy: proxy,
    "pending": lambda proxy: proxy.ask,
    "retried": lambda proxy: proxy.options(retry=2),
}


@pytest.mark.parametrize("form", ASKS)
async def test_only_background_asks_wait_and_only_within_their_timeout(form, monkeypatch):
    async with host_and_target(2) as (_, target):
        overload_agents(monkeypatch)
        patient, limited = ASKS[form](target).quick, ASKS[form](target.options(timeout=3)).quick
        waiting = in_background(outcome(patient))
        assert (await outcome(patient))[0] == "Overloaded"
        name, seconds = await in_background(outcome(limited))
        assert name == "Overloaded" and 1 < seconds <= 3
        assert (await waiting)[0] == "ok"


async def test_an_agent_that_background_work_has_started_does_not_wait(monkeypatch):
    async with host_and_target() as (host, _):
        overload_agents(monkeypatch)
        other = host.agents.get(Target, "other")
        assert (await in_background(other.ask_other("target")))[0] == "Overloaded"


async def test_waiting_uses_no_attempt_of_a_job_with_a_time_limit(monkeypatch):
    async with host_and_target() as (host, target):
        overload_agents(monkeypatch)
        jobs = host.queue("jobs", retry=1)
        worker = asyncio.create_task(jobs.work(target.quick, timeout=2))
        assert await (await jobs.put(b"12")) == 2
        worker.cancel()


WRITES = {
    "kv": lambda host: host.kv.put("key", 1),
    "kv with retry": lambda host: host.kv.delete("key", retry=2),
    "ttl": lambda host: host.kv.put("key", 1, ttl=100),
    "increment": lambda host: host.kv.increment("count"),
    "store": lambda host: host.store("carts", consistency="eventual").put(
        "key", 1, consistency="strong"
    ),
    "update": lambda host: host.store("carts", consistency="eventual").update(
        "key", abs, consistency="strong"
    ),
    "job": lambda host: host.queue("jobs").put(1),
    "jobs": lambda host: host.queue("jobs").put_many([1, 2]),
    "publish": lambda host: host.topic("news").publish("subject", 1, consistency="strong"),
}


async def test_every_kind_of_write_outlasts_an_overload(monkeypatch):
    async with cluster_of(1) as cluster:
        host = cluster.hosts["a"]
        for write in WRITES.values():
            await write(host)

        def refuse(*_):
            raise refusal()

        with monkeypatch.context() as patch:
            patch.setattr(host.runtime.group.submitter, "submit_nowait", refuse)
            writes = {name: in_background(write(host)) for name, write in WRITES.items()}
            with pytest.raises(quorate.Overloaded):  # and it does not fall back to a local write
                await host.store("carts", consistency="eventual").put(
                    "key", 1, consistency="strong", on_partition="degraded"
                )
            await asyncio.sleep(OVERLOAD_S)  # tidy-ok: virtual time
            assert [name for name, write in writes.items() if write.done()] == []
        await asyncio.gather(*writes.values())
        assert await host.kv.get("count") == 2


def test_a_burst_of_writes_over_a_narrow_link_finishes():
    async def scenario(host, _):
        background_calls.begin_background(random.Random(1))
        return counted(await at_once(lambda: host.kv.put("key", VALUE), 300))

    assert on_follower(scenario) == {"ok": 300}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 2])
@pytest.mark.parametrize("turn_s", [0.3, 3, 4.5])
async def test_a_fan_out_finishes_although_calls_start_near_their_deadline(hosts, turn_s):
    async with host_and_target(hosts) as (_, target):
        calls = [
            in_background(outcome(lambda: target.work(turn_s))) for _ in range(int(15 / turn_s))
        ]
        assert counted(await asyncio.gather(*calls)) == {"ok": len(calls)}
        assert len(await target.tags()) == len(calls)


@pytest.mark.parametrize("hosts", [1, 2])
async def test_a_call_behind_one_long_turn_is_sent_again(hosts):
    async with host_and_target(hosts) as (_, target):
        target.tell.work(OVERLOAD_S)
        await asyncio.sleep(1)  # tidy-ok: virtual time
        assert (await in_background(outcome(target.quick)))[0] == "ok"


def test_injected_bug_no_room_to_finish(monkeypatch):
    monkeypatch.setattr(outgoing_message, "PATIENT", "unused")
    with pytest.raises(AssertionError):
        run(test_a_fan_out_finishes_although_calls_start_near_their_deadline(1, 4.5))


@pytest.mark.parametrize("hosts", [1, 2])
async def test_a_hanging_method_ends_its_calls(hosts):
    async with host_and_target(hosts) as (_, target):
        calls = [in_background(outcome(lambda: target.work(1000))) for _ in range(5)]
        outcomes = await asyncio.wait_for(asyncio.gather(*calls), 45 * len(calls))
        assert counted(outcomes).keys() <= {"OutcomeUnknown", "Timeout"}


async def test_a_lost_majority_and_a_full_queue_end_a_write():
    async with cluster_of(2) as cluster:
        host = cluster.hosts["a"]
        jobs = host.queue("jobs", jobs_max=1)
        await jobs.put(1)
        assert (await in_background(outcome(lambda: jobs.put(2))))[0] == "Overloaded"
        await cluster.hosts["b"].stop()
        name, seconds = await in_background(outcome(lambda: host.kv.put("key", 1)))
        assert name != "ok" and seconds < 6


@pytest.mark.parametrize("hosts", [1, 2])
async def test_a_refusal_that_escapes_from_the_method_is_not_repeated(hosts):
    async with host_and_target(hosts) as (_, target):
        with pytest.raises(OverloadTimeout):
            await in_background(target.options(timeout=3).pass_on_refusal())
        assert await target.tags() == ["ran"]


def test_injected_bug_an_escaped_refusal_is_repeated(monkeypatch):
    monkeypatch.setattr(background_calls, "RAISED_IN", "unused")
    with pytest.raises(AssertionError):
        run(test_a_refusal_that_escapes_from_the_method_is_not_repeated(1))


@pytest.mark.parametrize(
    ("method", "result"), [("compute", "ok"), ("compute_after_effect", "Overloaded")]
)
async def test_a_thread_pools_refusal_is_repeated_unless_code_has_run(method, result, monkeypatch):
    async def refuse_once(*_):
        monkeypatch.undo()
        raise refusal()

    async with host_and_target() as (_, target):
        monkeypatch.setattr(Pool, "run", refuse_once)
        assert (await in_background(outcome(getattr(target, method))))[0] == result


async def test_a_resent_ask_has_the_arguments_of_its_first_attempt():
    async def ask_with_one_list():
        tag, asks = [0], []
        for tag[0] in range(10):
            asks.append(target.ask.work(1, tag))
        await asyncio.gather(*asks)

    async with host_and_target() as (_, target):
        await in_background(ask_with_one_list())
        assert sorted(await target.tags()) == [[number] for number in range(10)]


@pytest.mark.parametrize("hosts", [1, 2])
async def test_an_ask_waits_for_turns_that_are_longer_than_its_timeout(hosts):
    async with host_and_target(hosts) as (_, target):
        for _ in range(2):
            target.tell.work(12)
        assert await in_background(target.quick()) == 0
