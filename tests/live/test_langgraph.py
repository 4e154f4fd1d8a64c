"""The LangGraph adapter through clients of three host processes, and on a blocking host."""

import asyncio
import os
import random
from unittest.mock import Mock

import pytest
from langgraph.types import Command

import quorate
import quorate.sync
from quorate.hosts.adapters.langgraph import kv_port, pending_writes
from quorate.langgraph import QuorateSaver, QuorateStore
from tests.hosts.adapters.graphs import blocks_and_asks, chain, check_conformance, thread
from tests.hosts.client.cluster_support import PATIENT, TOKEN, hosts, ports

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("langgraph")]  # one fixture


def remembers(state, *, store):
    store.put(("notes",), "last", {"log": state["log"]})
    return {"log": ["noted" * 200]}


@pytest.mark.heavy(covered_by="test_conformance_with_the_token_of_an_application")
@pytest.mark.runner(run=asyncio.run)
async def test_conformance_through_an_async_client(three_hosts):
    async with quorate.connect(three_hosts.address, **three_hosts.options) as cluster:
        await check_conformance(QuorateSaver(cluster, namespace="async"))


@pytest.mark.runner(run=asyncio.run)
async def test_conformance_with_the_token_of_an_application():
    async with (
        hosts(admin_tokens={"application": TOKEN}) as cluster,
        quorate.connect(ports(cluster), token=TOKEN, **PATIENT) as client,
    ):
        await check_conformance(QuorateSaver(client))


@pytest.mark.skipif(os.environ.get("QUORATE_SOAK") != "1", reason="runs with QUORATE_SOAK=1")
def test_conformance_through_a_blocking_client(three_hosts):
    with quorate.sync.connect(three_hosts.address, **three_hosts.options) as cluster:
        asyncio.run(check_conformance(QuorateSaver(cluster, namespace="blocking")))


@pytest.mark.runner(run=asyncio.run)
async def test_blocking_calls_from_other_threads_use_an_async_client(three_hosts):
    async with quorate.connect(three_hosts.address, **three_hosts.options) as cluster:
        graph = chain(remembers).compile(QuorateSaver(cluster), store=QuorateStore(cluster))
        await graph.ainvoke({"log": [1]}, thread("mixed"))
        done = await asyncio.to_thread(graph.invoke, {"log": [2]}, thread("mixed"))
        assert done["log"][::2] == [1, 2]


@pytest.mark.parametrize("kind", ["host", "client"])
def test_a_plain_node_uses_a_store_that_was_made_without_a_loop(three_hosts, tmp_path, kind):
    if kind == "host":
        cluster = quorate.Host("a", data=tmp_path, timeout_s=60)
    else:
        cluster = quorate.connect(three_hosts.address, **three_hosts.options)
    graph = chain(remembers).compile(store=QuorateStore(cluster))
    with pytest.raises(quorate.UsageError, match="use the async methods"):
        graph.invoke({"log": []})

    async def main():
        async with cluster:
            await graph.ainvoke({"log": [kind]})
            assert (await graph.store.aget(("notes",), "last")).value == {"log": [kind]}

    asyncio.run(main())


def test_a_step_through_a_blocking_client_is_one_entry(three_hosts, monkeypatch):
    monkeypatch.setattr(pending_writes, "WAIT_S", 10)  # the count must not depend on the load
    with quorate.sync.connect(three_hosts.address, **three_hosts.options) as cluster:
        graph = chain(*[lambda state: {"log": [1]}] * 40).compile(QuorateSaver(cluster))
        before = cluster.kv.range("").result().cursor
        graph.invoke({"log": []}, thread("counted"), durability="sync")
        assert 40 <= cluster.kv.range("").result().cursor - before <= 44


def test_values_over_1_mib_on_a_blocking_host(tmp_path):
    large = random.Random(0).randbytes(1_500_000)
    with quorate.sync.Host("a", data=tmp_path, timeout_s=60) as host:
        builder = chain(lambda state: {"log": [large]}, remembers)
        graph = builder.compile(QuorateSaver(host), store=QuorateStore(host))
        graph.invoke({"log": []}, thread())
        graph.checkpointer.copy_thread("t", "copy")
        history = list(graph.get_state_history(thread("copy")))
        assert history[0].values["log"][0] == history[2].tasks[0].result["log"][0] == large
        assert graph.store.search(("notes",))[0].value == {"log": [large]}
        writes = [("__resume__", large), ("__interrupt__", large), ("log", large)]
        graph.checkpointer.put_writes(history[0].config, writes, "task")
        stored = graph.checkpointer.get_tuple(history[0].config).pending_writes
        assert [write[1:] for write in stored] == writes


def test_an_interrupted_graph_resumes_after_the_leader_is_killed(three_hosts):
    def compiled(cluster):
        builder = chain(remembers, blocks_and_asks)
        return builder.compile(QuorateSaver(cluster), store=QuorateStore(cluster))

    def connect():
        return quorate.sync.connect(three_hosts.address, **three_hosts.options)

    with connect() as cluster:
        graph = compiled(cluster)
        for name in ("same", "other"):
            assert graph.invoke({"log": [name]}, thread(name))["__interrupt__"]
        with three_hosts.leader_killed(), connect() as other:
            for name, resumer in (("same", graph), ("other", compiled(other))):
                done = resumer.invoke(Command(resume="yes"), thread(name))
                assert done == {"log": [name, "noted" * 200, "yes"]}
                assert len(list(resumer.get_state_history(thread(name)))) == 4
            assert QuorateStore(other).get(("notes",), "last").value == {"log": ["other"]}


def test_a_store_that_refuses_other_threads_is_caught(tmp_path, monkeypatch):
    block = kv_port.KvPort.block

    def block_without_a_loop(self, work):
        return block(Mock(_cluster=Mock(loop=None)), work)

    monkeypatch.setattr(kv_port.KvPort, "block", block_without_a_loop)
    with pytest.raises(quorate.UsageError, match="a blocking call cannot"):
        test_a_plain_node_uses_a_store_that_was_made_without_a_loop(None, tmp_path, "host")
