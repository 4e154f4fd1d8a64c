"""A program cannot reach quorate's own keys by accident."""

import pytest

from quorate import UsageError
from quorate.core.coordination import guard_and_barrier_rows
from quorate.core.group import namespaces
from quorate.hosts.cli.api_urls import path
from quorate.hosts.cli.client import AdminClient, Problem
from tests.consistency.store.sides import running
from tests.hosts.server.real_hosts import served
from tests.scenarios import run_real, run_scenario


async def namespaces_in_use_are_refused():
    async with running(1) as (cluster, stores):
        host, store = cluster.hosts["a"], stores["a"]
        await store.put("k", 1, consistency="strong")
        for name in ("s:s", "e:s", "c:pages", "quorate", "quorate.runs", "quorate.topics", 7):
            with pytest.raises(UsageError, match="namespace"):
                host.kv.namespace("mine").namespace(name)
        for name in ("s", "quorates", "shop:s", "S:s", ""):
            await host.kv.namespace(name).put("k", name)
            assert await host.kv.namespace(name).get("k") == name
        assert await store.get("k") == 1
        await host.kv.namespace("c:customers", reserved=True).put("ann", 2)
        assert await host.kv.namespace("c:customers", reserved=True).get("ann") == 2


def test_reserved_namespaces_are_refused_and_similar_names_are_not():
    run_scenario(namespaces_in_use_are_refused())
    assert namespaces.CALLER_MAINTAINED == (
        guard_and_barrier_rows.LIMITS,
        guard_and_barrier_rows.BREAKERS,
        guard_and_barrier_rows.BARRIERS,
        namespaces.RECEIPTS,
    )


def test_a_forgotten_prefix_is_caught(monkeypatch):
    monkeypatch.setattr(namespaces, "RESERVED_PREFIXES", ("quorate.", "e:", "c:"))
    with pytest.raises(pytest.fail.Exception):
        run_scenario(namespaces_in_use_are_refused())


@pytest.mark.runner(run=run_real)
async def test_every_store_that_quorate_makes_is_refused_on_a_host_and_over_http():
    async with served() as host, AdminClient(host.admin_address, None, 60) as client:
        await host.store("s", consistency="eventual").put("k", 1, request_id="r")
        await host.topic("news").publish("subject", 1)
        internal = {*host.runtime.stores.replica.stores(), "quorate.agents"} - {"s"}
        assert len(internal) >= 3
        for name in internal:
            with pytest.raises(UsageError, match="quorate's own"):
                host.store(name, consistency="eventual")
            with pytest.raises(Problem, match="quorate's own") as refused:
                await client.ask("GET", path("stores", name, "keys"))
            assert refused.value.body["status"] == 400
        await host.store("quorate.mine", consistency="eventual").put("k", 1)
