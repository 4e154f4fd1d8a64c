"""A stream announces no cursor before its host has the group's state."""

import random
from types import SimpleNamespace

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.server import streams
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.runner(run=run_scenario)


async def test_a_topic_watch_on_an_empty_host_resumes_after_the_history(monkeypatch):
    monkeypatch.setattr(streams, "send_events", lambda _, events, __: anext(events))
    async with VirtualCluster.local(3, **FAST) as cluster:
        topic = cluster.hosts["a"].topic("t")
        await topic.publish("k", "old")
        await cluster.kill("c")
        cluster.world.machines["c"].disk.wipe(random.Random(0))
        call = SimpleNamespace(host=await cluster.restart("c"), timeout=30)
        request = SimpleNamespace(name="t", pattern="*", after=None, last_event=None)
        begin = await streams.watch_topic(None, call, request)
        await topic.publish("k", "new")
        assert (await anext(topic.watch(after=begin.split()[1].decode()))).value == "new"
