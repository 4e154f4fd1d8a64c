"""The two links between a pair of hosts come up separately, and replies wait for the later one."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.messaging.envelope_batcher import RECONNECT_S, EnvelopeBatcher
from tests.hosts.runs.hosts import pause


class Echo(quorate.Agent):
    async def echo(self, value, seconds=0):
        await pause(seconds)
        if value < 0:
            raise ValueError(value)
        return value

    async def count(self, stop):
        for number in range(stop):
            yield number


def silence_b(cluster):
    network = cluster.world.network
    network.block_all([link for link in network.of("b") if link.source == "b"], 0)


@asynccontextmanager
async def without_return_link(hosts):
    """Yield a cluster in which b cannot send, and a's proxy for an agent on b."""
    async with VirtualCluster.local(hosts) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Echo)
        await pause(1)
        agent = await cluster.hosts["a"].agents.start(Echo, "echo", hints={"host": "b"})
        assert await agent.echo(0) == 0
        silence_b(cluster)
        await pause(0.01)
        yield cluster, agent


@pytest.mark.parametrize("has_bug", [False, True])
@pytest.mark.parametrize("hosts", [3, 5])
async def test_results_and_errors_wait_for_the_link(hosts, has_bug, monkeypatch):
    if has_bug:
        monkeypatch.setattr(EnvelopeBatcher, "expect_link", lambda batcher, peer: None)
    async with without_return_link(hosts) as (cluster, agent):
        answers = asyncio.gather(*map(agent.echo, range(-1, 50)), return_exceptions=True)
        await pause(0.1)
        cluster.world.network.heal()
        error, *results = await answers
        if has_bug:
            assert all(isinstance(answer, quorate.OutcomeUnknown) for answer in (error, *results))
        else:
            assert isinstance(error, ValueError) and results == list(range(50))


async def test_a_reply_survives_a_link_that_breaks_during_the_turn():
    async with without_return_link(3) as (cluster, agent):
        cluster.world.network.heal()
        await pause(2 * RECONNECT_S)
        answer = asyncio.ensure_future(agent.echo(1, 0.2))
        await pause(0.1)
        silence_b(cluster)
        await pause(0.2)
        cluster.world.network.heal()
        assert await answer == 1


async def test_waiting_replies_do_not_make_the_new_link_look_full():
    async with without_return_link(3) as (cluster, agent):
        runtime = cluster.hosts["b"].runtime
        answer = asyncio.ensure_future(agent.echo(1))
        await pause(0.1)
        cluster.world.network.heal()
        async with asyncio.timeout(RECONNECT_S):
            while not runtime.relay.is_up("a"):
                await pause(0.001)
        assert not runtime.agents.parts.envelopes.is_busy("a")
        assert await answer == 1


async def test_a_stream_waits_for_the_link():
    async with without_return_link(3) as (cluster, agent):

        async def read():
            return [number async for number in agent.count(3)]

        items = asyncio.create_task(read())
        await pause(0.1)
        cluster.world.network.heal()
        assert await items == [0, 1, 2]


async def test_replies_are_discarded_if_the_link_stays_down():
    async with without_return_link(3) as (cluster, agent):
        batcher = cluster.hosts["b"].runtime.agents.parts.envelopes
        answer = asyncio.ensure_future(agent.echo(1))
        await pause(0.1)
        assert batcher._buffered and not batcher.congested
        await pause(RECONNECT_S)
        assert not batcher._buffered and batcher.unsent == 1
        with pytest.raises(quorate.OutcomeUnknown):
            await answer
        cluster.world.network.heal()
