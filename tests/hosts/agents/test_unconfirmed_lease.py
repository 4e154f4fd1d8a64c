"""What happens while the confirmations of a host's lease are late."""

import asyncio
import contextvars
import threading
from contextlib import asynccontextmanager, nullcontext

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.outbox import Outbox

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]

DOUBT_S = 2.0
"""After this long without a confirmation, the lease is in doubt."""


async def sleep(seconds):
    await asyncio.sleep(seconds)  # tidy-ok: virtual time


async def block(network, links, seconds):
    for link in links:
        network.block(link, 0.0)
    await sleep(seconds)
    for link in links:
        network.unblock(link)


class Messenger(quorate.Agent):
    kind = "unconfirmed.Messenger"
    consistency = "eventual"  # so that its tells and jobs pass the outbox
    share_commits = True

    def __init__(self):
        self.numbers = []

    async def add(self, number):
        self.numbers.append(number)

    async def add_streaming(self, number):
        self.numbers.append(number)
        yield number

    async def tell_burst(self, count, delay_s):
        await sleep(delay_s)
        for number in range(count):
            self.agents.get("receiver").tell.add(number)

    async def ask_impatiently(self):
        await sleep(DOUBT_S)
        await self.agents.get("receiver").options(timeout=1).add(1)

    async def set_timer(self):
        self.timer(self.ask_impatiently, after=0.01)

    async def keep_context(self):
        self.turn_context = contextvars.copy_context()

    async def tell_after_turn(self, delay_s):
        self.task = asyncio.create_task(self.tell_burst(1, delay_s))

    async def send(self, how, numbers, gap_s):
        receiver = self.agents.get("receiver")
        for number in numbers:
            await sleep(gap_s)
            if how == "tell":
                receiver.tell.add(number)
            elif how == "ask":
                await receiver.add(number)
            else:
                assert [item async for item in receiver.add_streaming(number)] == [number]
        await self.state.put("sent", numbers)


class Starter(Messenger):
    kind = "unconfirmed.Starter"

    async def on_start(self):
        await self.ask_impatiently()


@asynccontextmanager
async def late_confirmations(delay_s, *, is_local=False, **settings):
    """Yield the cluster, the sender's host, the sender and the numbers that were received."""
    async with VirtualCluster.local(3, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Messenger)
            host.agents.register(Starter)
            await host.agents.ready(30)
        leader = await cluster.leader()
        host = next(host for host in cluster.hosts.values() if host is not leader)
        await sleep(1)
        target = host if is_local else leader
        sender = await host.agents.start(Messenger, "sender", hints={"host": host.id})
        proxy = await host.agents.start(Messenger, "receiver", hints={"host": target.id})
        await proxy.send("tell", [], 0)  # activates it
        renew = host.runtime.group.renew

        async def renew_late(*args, **options):
            answer = await renew(*args, **options)
            await sleep(delay_s)
            return answer

        host.runtime.group.renew = renew_late
        receiver = target.runtime.agents.parts.activations.live["receiver"].agent
        yield cluster, host, sender.options(timeout=30), receiver.numbers


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("is_local", [False, True])
@pytest.mark.parametrize("how", ["tell", "ask", "stream"])
async def test_messages_wait_for_the_confirmation_and_keep_their_order(how, is_local):
    async with late_confirmations(10, is_local=is_local) as (_, host, sender, received):
        numbers = list(range(40))
        batches = numbers[:1], numbers[1:2], numbers[2:]  # the later turns follow a shared commit
        calls = asyncio.gather(*(sender.send(how, batch, 0.1) for batch in batches))
        await sleep(DOUBT_S)
        received_before = list(received)
        await sleep(1)
        assert received == received_before
        del host.runtime.group.renew
        await calls
        await sleep(0.5)
        assert received == numbers


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("ending", ["lost", "cut off", "stopped"])
@pytest.mark.parametrize("how", ["tell", "ask"])
async def test_waiting_messages_are_not_sent_if_no_confirmation_comes(how, ending):
    async with late_confirmations(10) as (cluster, host, sender, received):
        call = asyncio.ensure_future(sender.send(how, [1], DOUBT_S))
        await sleep(DOUBT_S + 0.5)
        assert not call.done()
        network = cluster.world.network
        if ending == "lost":
            host.runtime.agents.host_lease._abandon()
        elif ending == "stopped":
            await (await cluster.leader()).agents.stop("sender")
        else:
            await block(network, network.of(host.id), 5)
        await sleep(1)
        del host.runtime.group.renew
        with pytest.raises(quorate.QuorateError):
            await call
        await sleep(5)
        assert received == []
        letters = host.agents.dead_letters()
        assert [letter.method for letter in letters] == (["add"] if how == "tell" else [])


async def test_a_waiting_tell_outlasts_an_outage_like_the_write_of_its_turn():
    async with late_confirmations(10) as (cluster, host, sender, received):
        call = asyncio.ensure_future(sender.send("tell", [1], DOUBT_S))
        await sleep(DOUBT_S + 0.5)
        del host.runtime.group.renew
        await block(cluster.world.network, cluster.world.network.links.values(), 4)
        await call
        await sleep(1)
        assert received == [1]


async def test_an_agent_that_continues_in_a_minority_sends_in_order(monkeypatch):
    monkeypatch.setattr(Messenger, "partition", "split_brain")
    async with late_confirmations(10, is_local=True) as (cluster, host, sender, received):
        sender.tell.send("tell", [1, 2, 3], DOUBT_S)
        await sleep(DOUBT_S + 0.1)
        await block(cluster.world.network, cluster.world.network.of(host.id), 6)
        assert received == [1, 2, 3]
        del host.runtime.group.renew


async def test_only_a_limited_number_of_messages_wait(monkeypatch):
    monkeypatch.setattr("quorate.hosts.agents.activation.outbox.UNCONFIRMED_ITEMS_MAX", 3)
    async with late_confirmations(10) as (_, host, sender, _):
        call = asyncio.ensure_future(sender.send("tell", list(range(40)), 0.1))
        await sleep(DOUBT_S + 1)
        del host.runtime.group.renew
        with pytest.raises(quorate.Fenced, match="nothing was sent"):
            await call


@pytest.mark.parametrize("count", [3, 4])
async def test_the_limit_includes_messages_that_also_wait_for_a_shared_commit(monkeypatch, count):
    monkeypatch.setattr("quorate.hosts.agents.activation.outbox.UNCONFIRMED_ITEMS_MAX", 3)
    commit = Activation.commit

    async def commit_slowly(*args):
        await sleep(DOUBT_S + 0.5)
        await commit(*args)

    async with late_confirmations(10) as (_, host, sender, received):
        await sender.send("tell", [], 0)  # the first write always commits alone
        monkeypatch.setattr(Activation, "commit", commit_slowly)
        sender.tell.send("tell", [-1], 0.01)  # the next turn starts before this one's commit
        call = asyncio.ensure_future(sender.tell_burst(count, DOUBT_S))
        await sleep(DOUBT_S + 0.1)
        del host.runtime.group.renew
        with pytest.raises(quorate.Fenced, match="nothing was") if count > 3 else nullcontext():
            await call
        await sleep(1)
        assert received == [-1, 0, 1, 2]


async def test_an_ask_that_expires_unsent_does_not_count_against_its_receiver():
    async with late_confirmations(20) as (_, host, sender, _):
        with pytest.raises(quorate.Fenced):
            await sender.send("ask", [1], DOUBT_S)
        assert ("receiver", "add") not in host.runtime.agents.parts.calls.breakers.failing
        del host.runtime.group.renew


@pytest.mark.parametrize("ending", ["confirmed", "lost", "cut off", "killed"])
async def test_an_ask_that_expires_unsent_does_not_fail_the_start_of_its_agent(ending):
    async with late_confirmations(10) as (cluster, host, _, received):
        agents, network = (await cluster.leader()).agents, cluster.world.network
        start = asyncio.ensure_future(
            agents.start(Starter, "starter", hints={"host": host.id}, timeout=30)
        )
        await sleep(DOUBT_S + 2)
        del host.runtime.group.renew
        if ending == "lost":
            host.runtime.agents.host_lease._abandon()
        elif ending == "cut off":
            await block(network, network.of(host.id), 5)
        elif ending == "killed":
            await cluster.kill(host)
        await start
        await sleep(10)
        assert received == [1]


async def test_a_timer_whose_ask_expires_unsent_is_reported(caplog):
    async with late_confirmations(10) as (_, host, sender, _):
        await sender.set_timer()
        await sleep(DOUBT_S + 2)
        del host.runtime.group.renew
        assert "a timer raised Fenced" in caplog.text


@pytest.mark.parametrize(
    ("idle_after_s", "is_stopped", "expected"),
    [(2.5, False, [0]), (2.5, True, []), (0.5, True, [])],
)
async def test_an_idle_agent_sends_only_if_it_still_exists(
    monkeypatch, idle_after_s, is_stopped, expected
):
    async with late_confirmations(10) as (cluster, host, sender, received):
        leader = await cluster.leader()
        leader.runtime.agents.parts.activations.needed_by.append(lambda receiver: True)
        await sender.tell_after_turn(DOUBT_S)
        task = host.runtime.agents.parts.activations.live["sender"].agent.task
        monkeypatch.setattr(Messenger, "idle_after_s", idle_after_s)
        with pytest.raises(quorate.Fenced) if idle_after_s < DOUBT_S else nullcontext():
            await task
        await sleep(1.5)
        if is_stopped:
            await leader.agents.stop("sender")
        await sleep(1)
        del host.runtime.group.renew
        await sleep(5)
        assert received == expected


async def test_tells_from_a_thread_keep_their_order_when_the_confirmation_arrives(monkeypatch):
    has_checked_lease, is_confirmed = threading.Event(), threading.Event()

    check_lease = Outbox.check_lease

    def check_slowly(outbox):
        check_lease(outbox)
        has_checked_lease.set()
        is_confirmed.wait(30)

    def tell_twice():
        receiver.tell.add(1)
        receiver.tell.add(2)

    async with late_confirmations(10) as (_, host, sender, received):
        await sender.keep_context()
        activation = host.runtime.agents.parts.activations.live["sender"]
        receiver = activation.agent.agents.get("receiver")
        await sleep(DOUBT_S)
        monkeypatch.setattr(Outbox, "check_lease", check_slowly)
        loop = activation.host.context.loop
        # The virtual loop knows no other threads. It is blocked whenever this one runs.
        monkeypatch.setattr(loop, "is_running", lambda: True)
        monkeypatch.setattr(loop, "call_soon_threadsafe", loop.call_soon)
        thread = threading.Thread(target=activation.agent.turn_context.run, args=(tell_twice,))
        thread.start()
        assert has_checked_lease.wait(30)
        del host.runtime.group.renew
        await activation.wait_holds()
        is_confirmed.set()
        thread.join()
        await sleep(1)
        assert received == [1, 2]


@pytest.mark.parametrize(
    ("beats", "gap_s", "is_kept"), [(0, 1.0, False), (6, 2.2, False), (6, 0.3, True)]
)
async def test_lateness_ends_the_lease_unless_the_leader_stalls_throughout(beats, gap_s, is_kept):
    async with late_confirmations(1.6, standstill_max_s=60) as (_, host, *_):
        runtime, now = host.runtime, asyncio.get_running_loop().time
        lease, until = runtime.agents.host_lease.lease, now() + (60 if is_kept else 12)
        heartbeat = {"term": runtime.driver.node.term, "lease": 0}
        while now() < until:
            for _ in range(beats):
                runtime.stall_monitor.on_message(host.leader, heartbeat)
                await sleep(0.05)
            await sleep(gap_s)
        assert (runtime.agents.host_lease.lease == lease) is is_kept
