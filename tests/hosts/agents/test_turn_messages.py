"""The tells and jobs of a strong turn take effect once if it commits, and otherwise not at all."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.write_batch import STOPPED_AGENTS
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.shared_commit import CommitSharing
from quorate.hosts.agents.messaging import stored_tells
from quorate.hosts.agents.messaging.guaranteed_tells import GuaranteedSender
from quorate.hosts.agents.reminders import durable_messages
from quorate.hosts.agents.reminders.durable_messages import DurableMessages
from quorate.hosts.api import agent_service
from quorate.hosts.queues import outbox
from tests.async_tests import run_test

pytestmark = pytest.mark.slow

sleep = asyncio.sleep  # tidy-ok: in virtual time
script = []
attempts = []


class Receiver(quorate.Agent):
    async def add(self, item, padding=b""):
        await self.state.put("items", [*await self.items(), item])

    async def items(self):
        return await self.state.get("items", default=[])

    async def given(self):
        return self.args

    async def stream(self, item):
        yield item
        await self.add(item)

    async def fail(self, item, is_transient):
        attempts.append(item)
        if attempts.count(item) < 3:
            raise quorate.Unavailable("later") if is_transient else ValueError("a bug")
        await self.add(item)

    async def nap(self, seconds):
        await sleep(seconds)

    async def loop(self):
        await sleep(1)
        self.agents.get(Receiver, self.name).tell.loop()

    @quorate.shared
    async def poll(self):
        await sleep(100)
        attempts.append("polled")


class Sender(quorate.Agent):
    async def act(self, fails=False):
        result = await script[-1](self, self.agents.get(Receiver, "receiver"))
        if fails:
            raise ValueError("rolled back")
        return result


class SharingSender(quorate.Agent):
    share_commits = True

    async def send(self, number):
        receiver = self.agents.get("receiver")
        if number % 5 == 4:
            await sleep(0.001 * (number % 3))
            assert (await receiver.items())[-1] == number - 1
        await self.state.put("last", number)
        receiver.tell.add(number)
        await self.agents.queue("jobs").put(number)


@asynccontextmanager
async def started(size=2, *, has_receiver=True, **settings):
    attempts.clear()
    async with VirtualCluster.local(size, **settings) as cluster:
        for host in cluster.hosts.values():
            for cls in (Sender, SharingSender, Receiver):
                host.agents.register(cls)
            await host.agents.ready(30)
        agents = cluster.hosts["a"].agents
        await agents.start(Sender, "sender", hints={"host": "a"})
        if has_receiver:
            await agents.start(Receiver, "receiver", hints={"host": "b"})
        yield cluster


async def turn(cluster, act, *, fails=False, settle_s=1, **options):
    """Run `act(sender, receiver)` as a turn, and return its result once its tells have arrived."""
    script[:] = [act]
    result = None
    with suppress(*([ValueError] if fails else [])):
        result = await cluster.hosts["a"].agents.get("sender").options(**options).act(fails)
    await sleep(settle_s)
    return result


async def items(cluster):
    return await cluster.hosts["b"].agents.get("receiver").items()


async def jobs(cluster):
    return [job.value async for job in cluster.hosts["b"].queue("jobs").take(wait=False)]


async def rollback():
    async def act(sender, receiver):
        receiver.tell.add("committed")
        receiver.options(delivery="at_most_once").tell.add("progress")
        await sender.agents.queue("jobs").put("committed", request_id="one")
        await sender.agents.queue("jobs").put("report", delivery="at_most_once")

    async with started() as cluster:
        await turn(cluster, act, fails=True)
        assert (await items(cluster), await jobs(cluster)) == (["progress"], ["report"])
        await turn(cluster, act)
        assert await items(cluster) == ["progress", "progress", "committed"]
        assert await jobs(cluster) == ["report", "committed"]
        await turn(cluster, act, fails=True, consistency="eventual")
        assert (await items(cluster))[3:] == ["committed", "progress"]


async def test_tells_and_jobs_that_exceed_a_commit_are_uploaded(monkeypatch):
    async def act(sender, receiver):
        for number in range(10):
            receiver.tell.add(number, bytes(10_000))
        await sender.agents.queue("jobs").put_many([bytes(10_000)] * 10)
        with pytest.raises(quorate.LimitExceeded, match="at_most_once"):
            await sender.agents.queue("jobs").put_many([bytes(1000)] * 100)

    monkeypatch.setattr("quorate.hosts.agents.state.buffer.OUTGOING_BYTES_MAX", 40_000)
    monkeypatch.setattr("quorate.hosts.agents.state.buffer.STRONG_BYTES_MAX", 60_000)
    async with started() as cluster:
        await turn(cluster, act)
        assert await items(cluster) == list(range(10))
        assert await jobs(cluster) == [bytes(10_000)] * 10


async def test_a_turn_that_puts_too_many_jobs_is_refused_at_once_and_puts_none():
    async def act(sender, _):
        with pytest.raises(quorate.LimitExceeded, match=r"30000 .*at_most_once"):
            await sender.agents.queue("jobs").put_many(range(31_000))
        await sender.agents.queue("jobs").put("fits")

    async with started() as cluster:
        await turn(cluster, act)
        assert await jobs(cluster) == ["fits"]


async def stop_with_backlog():
    async def act(_, receiver):
        receiver.tell.loop()
        for number in range(10):
            receiver.tell.nap(1)
            receiver.tell.add(number)

    async with started(3, has_receiver=False) as cluster:
        await turn(cluster, act, settle_s=2.5)
        await cluster.hosts["a"].agents.stop("receiver")
        leader = next(name for name, host in cluster.hosts.items() if host.runtime.group.leads)
        await cluster.kill(leader)
        await sleep(20)
        host = next(host for name, host in cluster.hosts.items() if name != leader)
        assert "receiver" not in [agent.name for agent in host.agents.list()]
        assert {letter.method for letter in host.agents.dead_letters()} == {"add", "loop", "nap"}
        assert not host.runtime.group.machine.kv_range(ns=STOPPED_AGENTS)


async def next_life():
    async def send_backlog(_, receiver):
        receiver.tell.nap(5)
        for number in range(200):
            receiver.tell.add(number)

    async def act(sender, receiver):
        await sender.agents.stop("receiver")
        receiver.tell.add("new")

    async with started() as cluster:
        await turn(cluster, send_backlog)
        await turn(cluster, act, settle_s=10)
        assert await items(cluster) == ["new"]


async def own_job_ids():
    async def act(sender, _):
        queue = sender.agents.queue("jobs")
        for id_ in "cbac":
            assert (await queue.put(id_, request_id=id_)).id == id_
        with pytest.raises(quorate.UsageError, match="request"):
            await queue.put("other work", request_id="a")

    async with started() as cluster:
        await turn(cluster, act)
        await turn(cluster, act)
        assert await jobs(cluster) == ["c", "b", "a"]


async def any_tell():
    async def act(_, receiver):
        for number in range(200):
            receiver.tell.add(number)
        receiver.tell.add("large", bytes(2 << 20))
        receiver.tell.poll()
        receiver.tell.stream("generator")
        for _ in range(2):
            receiver.options(request_id="r").tell.add("once")

    async with started() as cluster:
        await turn(cluster, act, timeout=60, settle_s=5)
        assert await items(cluster) == [*range(200), "large", "generator", "once"]
        assert cluster.hosts["b"].runtime.agents.parts.activations.live["receiver"].commits < 20
        cluster.hosts["a"].agents.get("receiver").options(delivery="exactly_once").tell.stream(0)
        await sleep(100)
        assert attempts == ["polled"]
        assert (await items(cluster))[-1] == 0


async def priorities():
    async def act(_, receiver):
        receiver.options(delivery="at_most_once").tell.nap(0.5)
        for priority in ("low", "normal", "high"):
            receiver.options(priority=priority).tell.add(priority)

    async with started() as cluster:
        await turn(cluster, act)
        assert await items(cluster) == ["high", "normal", "low"]


async def failures():
    async def act(_, receiver):
        receiver.tell.add("first")
        receiver.tell.fail("bug", False)
        receiver.tell.no_such_method()
        receiver.tell.fail("unavailable", True)
        receiver.options(delivery="exactly_once").tell.fail("named", False)
        receiver.tell.add("last")

    async with started() as cluster:
        await turn(cluster, act, settle_s=10)
        assert await items(cluster) == ["first", "unavailable", "named", "last"]
        assert attempts.count("bug") == 1
        bug, typo = cluster.hosts["a"].agents.dead_letters()
        assert (bug.args, typo.method) == (("bug", False), "no_such_method")


async def start_by_another_host():
    async def act(sender, _):
        sender.agents.get(Receiver, "receiver", args={"size": 3}, owner=sender).tell.add(1)

    async with started(3, has_receiver=False) as cluster:
        cluster.hosts["a"].runtime.agents.parts.calls.guaranteed._starting["receiver"] = None
        await turn(cluster, act, settle_s=0)
        await cluster.kill("a")
        await sleep(40)
        assert await items(cluster) == [1]
        assert await cluster.hosts["b"].agents.get("receiver").given() == {"size": 3}


async def shared_commits():
    async with started() as cluster:
        host = cluster.hosts["a"]
        sender = await host.agents.start(SharingSender, "sharing", hints={"host": "a"})
        await asyncio.gather(*map(sender.send, range(40)))
        await sleep(1)
        assert await items(cluster) == await jobs(cluster) == list(range(40))
        assert host.runtime.agents.parts.activations.live["sharing"].commits < 30


async def failed_shared_commit():
    async def act(_, receiver):
        for number in range(50):
            receiver.tell.add(number)

    commit = Activation.commit

    async def refuse_some(activation, *args):
        attempts.append(activation.name)
        if activation.name == "receiver" and len(attempts) % 2:
            raise quorate.NotCommitted("refused")
        await commit(activation, *args)

    async with started() as cluster:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Activation, "commit", refuse_some)
            attempts.append("")
            await turn(cluster, act, settle_s=30)
        assert await items(cluster) == list(range(50))


BUGS = {
    rollback: (GuaranteedSender, "joins_commit", lambda *_: False),
    stop_with_backlog: (durable_messages, "precedes_stop", lambda *_: False),
    next_life: (durable_messages, "precedes_stop", lambda *_: False),
    own_job_ids: (outbox, "position_of", lambda row: row.key),
    any_tell: (CommitSharing, "may_overlap", lambda *_: False),
    priorities: (DurableMessages, "_enqueue", DurableMessages.__base__._enqueue),
    failures: (stored_tells, "TURN_RETRY", stored_tells.RETRY),
    start_by_another_host: (agent_service, "encode_start", lambda *_: b""),
    shared_commits: (GuaranteedSender, "keep_behind", lambda *_: None),
    failed_shared_commit: (DurableMessages, "_may_start", lambda *_: True),
}


@pytest.mark.parametrize("scenario", BUGS)
def test_a_turns_messages(scenario):
    run_test(scenario)


@pytest.mark.parametrize("scenario", BUGS)
def test_each_scenario_finds_its_bug(scenario, monkeypatch):
    monkeypatch.setattr(*BUGS[scenario])
    with pytest.raises((AssertionError, quorate.QuorateError)):
        run_test(scenario)
