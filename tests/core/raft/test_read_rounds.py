"""On a fast network, a read round asks a majority first, and the other voters only if needed."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.raft.leader import Leadership
from tests.core.raft.mutation import edit_method
from tests.hosts.runs.hosts import pause


@asynccontextmanager
async def reading(hosts, delay_s):
    """Yield a cluster whose leader has served a read."""
    async with VirtualCluster.local(hosts) as cluster:
        await cluster.hosts["a"].kv.put("key", "value")
        network = cluster.world.network
        network.weather.delay_min_s, network.weather.delay_max_s = delay_s, 1.5 * delay_s
        network.weather.spike_s = 0.0
        await pause(1)
        [leader] = [host for host in cluster.hosts.values() if host.runtime.group.leads]
        await leader.kv.get("key")
        progress = leader.runtime.raft.node.leadership.progress

        def block(peer):
            network.block(network.links[leader.id, peer], 5.0)

        yield SimpleNamespace(leader=leader, progress=progress, block=block)


@pytest.mark.parametrize(
    ("hosts", "delay_s", "asked"), [(1, 1e-4, 0), (3, 1e-4, 1), (5, 1e-4, 2), (5, 1e-3, 4)]
)
async def test_a_round_asks_only_a_majority_on_a_fast_network(hosts, delay_s, asked):
    async with reading(hosts, delay_s) as lab:
        counts = Counter()
        for _ in range(50):
            assert await lab.leader.kv.get("key") == "value"
            newest = lab.leader.runtime.raft.node.leadership.reads.round
            counts[sum(one.read_sent == newest for one in lab.progress.values())] += 1
        assert counts[asked] >= 45  # heartbeats also carry the round


@pytest.mark.parametrize("has_bug", [False, True])
@pytest.mark.parametrize("hosts", [3, 5])
async def test_a_silent_voter_delays_one_read_by_a_few_milliseconds(hosts, has_bug, monkeypatch):
    """Injected bug: nothing wakes the leader to ask the spare voters."""
    if has_bug:
        timer = "False, min(self.send_due_at, due_at)"
        edit_method(monkeypatch, Leadership, "_send_state", timer, "False, self.send_due_at")
    async with reading(hosts, 1e-4) as lab:
        lab.block(next(peer for peer, one in lab.progress.items() if not one.is_spare))
        now, seconds = asyncio.get_running_loop().time, []
        for _ in range(10):
            began = now()
            await lab.leader.kv.get("key")
            seconds.append(now() - began)
        assert (seconds[0] < 0.005) != has_bug
        assert max(seconds[1:]) < 0.001


@pytest.mark.parametrize("hosts", [3, 5])
async def test_a_read_still_needs_a_majority(hosts):
    async with reading(hosts, 1e-4) as lab:
        asked_first = sorted(lab.progress, key=lambda peer: lab.progress[peer].is_spare)
        for peer in asked_first[hosts // 2 - 1 :]:
            lab.block(peer)
        with pytest.raises(quorate.Timeout):
            await lab.leader.kv.get("key", timeout=0.3)
