"""Waiting turns share a commit, and nothing that they send gets ahead of it."""

import asyncio
from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core import errors
from quorate.hosts.agents.messaging.calls import Calls
from quorate.hosts.agents.state.commit import Committer

pytestmark = pytest.mark.slow

sleep = asyncio.sleep  # tidy-ok: in virtual time
received, actions = [], {}


class Counter(quorate.Agent):
    consistency = "eventual"
    share_commits = True
    state_bytes_max = 20_000

    async def add(self, action=""):
        total = await self.state.get("total", default=0) + 1
        await self.state.put("total", total)
        self.state.local.put("total", total)
        if action:
            await actions[action](self)
        return total

    async def totals(self):
        return [await self.state.get("total"), self.state.local.get("total")]

    @quorate.shared
    async def peek(self):
        return await self.totals()

    async def stream(self):
        yield await self.totals()

    async def add_versioned(self):
        await self.add()
        return (await self.state.get_entry("total", level="linearizable")).version.seq

    async def swap(self, version):
        await self.state.cas("total", 0, version=version)


class Strong(Counter):
    consistency = "strong"
    share_commits = None


class Consenting(Strong):
    share_commits = True


class Default(Counter):
    share_commits = None


class Declining(Counter):
    share_commits = False


class Impatient(Counter):
    turn_timeout_s = 0.5


class Receiver(quorate.Agent):
    async def take(self, label=""):
        received.append(label)

    async def stream(self):
        received.append("")
        yield

    @quorate.durable
    async def run(self):
        await quorate.step("take", self.take)


class Announcer(quorate.Agent):
    consistency = "eventual"

    async def on_start(self):
        received.append("")


@asynccontextmanager
async def started(cls=Counter):
    """Yield a host, a counter on it whose total is 1, and the cluster."""
    received.clear()
    async with VirtualCluster.local(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(cls)
            await host.agents.ready(30)
        host = cluster.hosts["a"]
        counter = await host.agents.start(cls, "counter", hints={"host": "a"})
        await counter.add()
        yield host, counter, cluster


def delay_next_commit(monkeypatch, error=None):
    commit = Committer.commit
    delays = [0.3]

    async def delayed(*args):
        if delays:
            await sleep(delays.pop())
            assert not received
            if error is not None:
                raise error
        return await commit(*args)

    monkeypatch.setattr(Committer, "commit", delayed)


async def outcomes(*calls):
    results = await asyncio.gather(*calls, return_exceptions=True)
    return [type(result) if isinstance(result, Exception) else result for result in results]


async def items(stream):
    return [item async for item in stream]


async def fail(agent):
    raise errors.NotFound("as planned")


actions.update(
    fail=fail, hang=lambda _: sleep(5), grow=lambda agent: agent.state.put("big", bytes(30_000))
)


@pytest.mark.parametrize("options", [{}, {"retry": 3}])
@pytest.mark.parametrize(
    ("cls", "commits"),
    [(Counter, 1), (Consenting, 1), (Default, 20), (Strong, 20), (Declining, 20)],
)
async def test_the_class_decides_whether_turns_share(cls, commits, options):
    async with started(cls) as (host, counter, _):
        activation = host.runtime.agents.live["counter"]
        before, add = activation.commits, counter.options(**options).add
        assert await outcomes(*(add() for _ in range(20))) == list(range(2, 22))
        assert activation.commits - before == commits


async def test_a_burst_beyond_the_limits_of_one_commit_is_not_refused():
    async with started(Consenting) as (_, counter, _):
        add = counter.options(retry=1).add
        assert await outcomes(*(add() for _ in range(400))) == list(range(2, 402))


@pytest.mark.parametrize(
    ("action", "error"),
    [("fail", errors.NotFound), ("hang", errors.Timeout), ("grow", errors.LimitExceeded)],
)
async def test_an_error_rolls_back_only_its_turn(action, error):
    async with started(Impatient) as (_, counter, _):
        calls = counter.add(), counter.add(action), counter.add(), counter.totals()
        assert await outcomes(*calls) == [2, error, 3, [3, 3]]


async def test_a_full_disk_refuses_only_the_turn_that_grows():
    actions["note"] = lambda agent: agent.state.put("note", "text")
    async with started() as (host, counter, _):
        host.runtime.group.space.renew(0)
        calls = counter.add(), counter.add("note"), counter.add()
        assert await outcomes(*calls) == [2, errors.StorageFull, 3]


async def test_cancelling_stops_only_a_turn_that_still_runs(monkeypatch):
    async with started() as (_, counter, _):
        delay_next_commit(monkeypatch)
        add = counter.options(on_cancel="stop", timeout=0.1).add
        assert await outcomes(add(), add("hang"), counter.add()) == [2, errors.Cancelled, 3]


async def test_a_lost_commit_fails_the_turns_that_rest_on_it(monkeypatch):
    async with started() as (_, counter, _):
        delay_next_commit(monkeypatch, errors.OutcomeUnknown("lost"))
        writers = counter.add(), counter.add()
        others = counter.totals(), counter.add("fail"), counter.add("hang")
        assert await outcomes(*writers, *others, counter.totals()) == [
            *[errors.OutcomeUnknown] * 2,
            *[errors.NotCommitted] * 3,
            [1, 1],
        ]


@pytest.mark.parametrize(("error", "total"), [(None, 2), (errors.NoQuorum("lost"), 1)])
async def test_shared_methods_and_streams_see_committed_state(monkeypatch, error, total):
    async with started() as (_, counter, _):
        delay_next_commit(monkeypatch, error)
        seen = await outcomes(counter.add(), counter.peek(), items(counter.stream()))
        assert seen[1:] == [[total, total], [[total, total]]]


SENDS = {
    "tell": lambda host, to: to.tell.take(),
    "callback": lambda host, to: asyncio.get_running_loop().call_soon(to.tell.take) and sleep(0),
    "at_least_once": lambda host, to: to.options(delivery="at_least_once").tell.take(),
    "exactly_once": lambda host, to: to.options(delivery="exactly_once").tell.take(),
    "ask": lambda host, to: to.take(),
    "retried ask": lambda host, to: to.options(retry=3).ask.take(),
    "stream": lambda host, to: items(to.stream()),
    "run": lambda host, to: host.runs.start(to.run()),
    "job": lambda host, to: host.queue("jobs").put(1),
    "jobs": lambda host, to: host.queue("jobs").put_many([1]),
    "publish": lambda host, to: host.topic("news").publish("subject", 1),
    "limit": lambda host, to: host.limit("rate", 10).take(),
    "kv.put": lambda host, to: host.kv.put("key", 1),
    "kv.update": lambda host, to: host.kv.update("key", lambda _: 1),
    "kv.increment": lambda host, to: host.kv.increment("key"),
    "spawn": lambda host, to: host.agents.spawn(Announcer),
    "timer": lambda host, to: (
        host.runtime.agents.live["counter"].agent.timer(to.take, after=0) and sleep(0)
    ),
    "store": lambda host, to: host.store("data", consistency="eventual").put(
        "key", 1, consistency="eventual"
    ),
}


@pytest.mark.parametrize("error", [None, errors.NoQuorum("lost")])
@pytest.mark.parametrize("kind", SENDS)
async def test_a_turn_sends_only_if_the_earlier_turns_commit(monkeypatch, kind, error):
    async with started() as (host, counter, _):
        receiver = await host.agents.start(Receiver, "receiver", hints={"host": "a"})
        await host.store("data", consistency="eventual").put("other", 1)

        async def send(agent):
            if (sending := SENDS[kind](host, receiver)) is not None:
                await sending
                if kind in ("job", "jobs", "publish", "limit"):
                    received.append(kind)

        actions["send"] = send
        delay_next_commit(monkeypatch, error)
        results = await outcomes(counter.add(), counter.add("send"))
        assert results[0] == (type(error) if error else 2)
        await sleep(2)
        stored = (
            await host.kv.get("key")
            or await host.store("data", consistency="eventual").get("key")
            or 0
        )
        assert len(received) + stored == (0 if error else 1)


async def held_lock(host, *, ttl=None):
    lock = host.lock("lock", ttl=ttl)
    await lock.acquire()

    async def is_released():
        return not await host.lock("lock").holders()

    return lock.release, is_released


async def held_message(host, *, acknowledge):
    topic = host.topic("news")
    watch = topic.watch(group="readers", after=0)
    for number in range(2):
        await topic.publish("subject", number)
    await anext(watch)
    member = watch.reader

    async def is_acknowledged():
        return member._held is None or member._held.id != first

    first = member._held.id
    return lambda: acknowledge(watch), is_acknowledged


@pytest.mark.parametrize(
    "hold",
    [
        held_lock,
        partial(held_lock, ttl=10),
        partial(held_message, acknowledge=lambda watch: watch.done()),
        partial(held_message, acknowledge=anext),
    ],
    ids=["lock", "lock with a lease", "done", "next message"],
)
async def test_a_turn_gives_something_up_only_after_the_earlier_turns(monkeypatch, hold):
    async with started() as (host, counter, _):
        give_up, is_given_up = await hold(host)
        actions["give up"] = lambda agent: give_up()
        delay_next_commit(monkeypatch)
        calls = asyncio.gather(counter.add(), counter.add("give up"))
        await sleep(0.2)
        assert not await is_given_up()
        assert await calls == [2, 3]
        assert await is_given_up()


async def test_a_lost_turn_that_ignores_its_cancellation_sends_nothing(monkeypatch):
    async with started() as (host, counter, _):
        receiver = await host.agents.start(Receiver, "receiver", hints={"host": "a"})

        async def send(agent):
            with suppress(asyncio.CancelledError):
                await sleep(5)
            receiver.tell.take()
            await host.kv.put("key", 1)

        actions["send"] = send
        delay_next_commit(monkeypatch, errors.NoQuorum("lost"))
        await outcomes(counter.add(), counter.add("send"))
        assert await host.kv.get("key") is None and not received


async def test_a_repeated_request_runs_once():
    async with started() as (_, counter, _):
        add = counter.options(request_id="same").add
        assert await outcomes(add(), add(), counter.add()) == [2, 2, 3]


async def test_a_version_names_one_value():
    async with started(Consenting) as (_, counter, _):
        _, stale, _ = await outcomes(counter.add(), counter.add_versioned(), counter.add())
        assert await outcomes(counter.swap(stale)) == [errors.CompareFailed]
        _, current = await outcomes(counter.add(), counter.add_versioned())
        await counter.swap(current)
        assert await outcomes(counter.add(), counter.swap(current + 1)) == [1, errors.CompareFailed]


async def test_events_crdts_and_listings_follow_the_earlier_turns():
    async def listing(agent):
        received.append(list(await agent.state.keys("n")))

    async def read(agent):
        events = await agent.state.events("log").read()
        received.append([len(events), await agent.state.pn_counter("count").value()])

    actions.update(
        note=lambda agent: agent.state.put("note", 1),
        event=lambda agent: agent.state.events("log").append("added"),
        count=lambda agent: agent.state.pn_counter("count").increment(),
        listing=listing,
        read=read,
    )
    async with started() as (_, counter, _):
        plan = ["note", "listing", *["event", "event", "", "count", ""] * 2, "read"]
        await asyncio.gather(*map(counter.add, plan))
        assert received == [["note"], [4, 2]]


@pytest.mark.parametrize("change", ["move", "stop", "passivate"])
async def test_an_agent_leaves_only_after_its_commit(monkeypatch, change):
    async with started() as (host, counter, cluster):
        delay_next_commit(monkeypatch)
        calls = asyncio.gather(*(counter.add() for _ in range(3)))
        await sleep(0.1)
        engine = host.runtime.agents
        if change == "passivate":
            assert not await engine.parts.activations.passivate(engine.live["counter"])
        else:
            await (host.agents.move("counter", "b") if change == "move" else host.stop())
        assert await calls == [2, 3, 4]
        assert await cluster.hosts["b"].agents.get("counter").totals() == [4, 4]


async def test_an_earlier_turn_invalidates_a_cached_value():
    async def read(agent):
        async def compute():
            return await agent.state.get("note")

        cache = agent.state.cached("notes")
        received.append(await cache.get_or_compute("note", compute, depends_on=["note"]))

    actions.update(note=lambda agent: agent.state.put("note", 1), read=read)
    async with started(Consenting) as (_, counter, _):
        await asyncio.gather(*map(counter.add, ["read", "note", "read"]))
        assert received == [None, 1]


class KeepsReceipts(quorate.Agent):
    share_commits = True
    receipt = None

    async def write(self):
        token = self.receipt and self.receipt.token
        self.receipt = await self.state.put("key", 1)
        return token


async def test_a_kept_receipt_is_filled_in_before_the_next_turn():
    async with VirtualCluster.local(1) as cluster:
        agent = await cluster.hosts["a"].agents.start(KeepsReceipts, "keeper")
        tokens = await asyncio.gather(*(agent.write() for _ in range(10)))
        assert len(set(tokens)) == 10


class Rejected(errors.Refused):
    pass


class Collector(Counter):
    def __init__(self):
        self.items = []

    async def push(self, item):
        self.items.append(item)
        await self.add()
        self.agents.get("receiver").tell.take(self.items)
        if item == 2:
            error = Rejected("as planned")
            error.items = self.items
            raise error
        return self.items


async def test_later_turns_do_not_change_held_replies_errors_or_tells():
    async with started(Collector) as (host, _, cluster):
        await host.agents.start(Receiver, "receiver", hints={"host": "a"})
        push = cluster.hosts["b"].agents.get("counter").push
        replies = await asyncio.gather(*map(push, range(4)), return_exceptions=True)
        assert isinstance(replies[2], Rejected)
        replies[2] = replies[2].items
        assert replies == received == [[0], [0, 1], [0, 1, 2], [0, 1, 2, 3]]


@pytest.mark.parametrize("home", ["a", "b"])
async def test_a_caller_that_has_the_reply_cannot_overtake_a_held_tell(monkeypatch, home):
    async def tell(agent):
        receiver.tell.take("held")

    actions["tell receiver"] = tell
    async with started() as (host, counter, cluster):
        cluster.hosts[home].agents.register(Receiver)
        await cluster.hosts[home].agents.ready(30)
        receiver = await host.agents.start(Receiver, "receiver", hints={"host": home})
        delay_next_commit(monkeypatch)
        await asyncio.gather(counter.add(), counter.add("tell receiver"))
        await receiver.take("later")
        assert received == ["held", "later"]


async def test_injected_bug_held_tells_leave_after_the_reply(monkeypatch):
    release, loop = Calls._release, asyncio.get_running_loop()
    monkeypatch.setattr(Calls, "_release", lambda *args: loop.call_later(1, release, *args))
    with pytest.raises(AssertionError):
        await test_a_caller_that_has_the_reply_cannot_overtake_a_held_tell(monkeypatch, "b")
    assert received[0] == "later"


class Bounded(Receiver):
    mailbox_messages_max = 10


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("home", ["a", "b"])
@pytest.mark.parametrize(("turns", "tells", "pause_s"), [(50, 3, 0), (1, 30, 0.005)])
async def test_held_tells_reach_a_bounded_mailbox(monkeypatch, home, turns, tells, pause_s):
    async def send(agent):
        for _ in range(tells):
            receiver.tell.take()
            await sleep(pause_s)

    actions["send"] = send
    async with started() as (_, counter, cluster):
        await cluster.hosts[home].agents.start(Bounded, "receiver", hints={"host": home})
        receiver = cluster.hosts["a"].agents.get("receiver")
        delay_next_commit(monkeypatch)
        await asyncio.gather(*map(counter.add, ["", *["send"] * turns]))
        await sleep(2)
        assert len(received) == turns * tells


async def test_the_sender_of_held_tells_sees_a_full_mailbox():
    async def send(agent):
        with pytest.raises(errors.MailboxFull):
            for number in range(30):
                receiver.tell.take(number)

    actions["send"] = send
    async with started() as (host, counter, _):
        receiver = await host.agents.start(Bounded, "receiver", hints={"host": "a"})
        await receiver.take()  # activates it
        received.clear()
        assert await asyncio.gather(counter.add(), counter.add("send")) == [2, 3]
        assert received == list(range(10))
        assert host.runtime.agents.live["counter"].sharing.is_off


async def test_a_task_outlives_a_lost_commit(monkeypatch):
    async def later():
        guaranteed = receiver.options(delivery="exactly_once")
        guaranteed.tell.take("held")
        await sleep(1)
        receiver.tell.take("tell")
        await receiver.take("ask")
        guaranteed.tell.take("guaranteed")

    async def spawn(agent):
        agent.task = asyncio.create_task(later())

    actions["spawn"] = spawn
    async with started() as (host, counter, _):
        receiver = await host.agents.start(Receiver, "receiver", hints={"host": "a"})
        delay_next_commit(monkeypatch, errors.NoQuorum("lost"))
        await outcomes(counter.add(), counter.add("spawn"))
        await sleep(2)
        (letter,) = host.agents.dead_letters()
        await letter.retry()
        await sleep(1)
        assert received == ["tell", "ask", "guaranteed", "held"]


@pytest.mark.parametrize(("read", "expected"), [("get", 1), ("keys", ["note"])])
async def test_a_task_reads_the_writes_of_its_turn(read, expected):
    tasks = []

    async def spawn(agent):
        await agent.state.put("note", 1)
        tasks.append(asyncio.ensure_future(getattr(agent.state, read)("note")))

    actions["spawn"] = spawn
    async with started() as (_, counter, _):
        await outcomes(counter.add("spawn"), counter.add("spawn"))
        assert await outcomes(*tasks) == [expected] * 2
