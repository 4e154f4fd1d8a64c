"""An `Idempotency-Key` that is used for a different request gets status 422."""

import asyncio

import aiohttp
import pytest

from quorate import Cluster
from quorate.hosts.server import idempotency
from quorate.hosts.server.server import OPERATIONS
from tests.hosts.server.request_ids_support import CHANGES, WAIT, Till

pytestmark = pytest.mark.sockets

SLOW = {"admin": "127.0.0.1:0", "timeout_s": 30}
DIFFERENT = [
    ("PUT", "kv/k", 1, 2),
    ("PUT", "kv/float", 1, 1.0),
    ("PUT", "stores/carts/keys/k", {"a": 1}, {"a": 2}),
    ("PUT", "stores/carts/keys/s?consistency=strong", 1, 2),
    ("PUT", "kv/timed?ttl=60", {"ttl": 1}, {"ttl": 2}),
    ("POST", "agents", {"class": "Till", "name": "till"}, {"class": "Till", "name": "other"}),
    ("POST", "agents/till/call", {"method": "pay", "args": [1]}, {"method": "pay", "args": [2]}),
    ("POST", "runs", WAIT, {**WAIT, "key": "other"}),
    ("POST", "runs/k-1/send", {"name": "note", "value": 1}, {"name": "note", "value": 2}),
    ("POST", "queues/q/jobs", {"value": 1}, {"value": 2}),
    ("POST", "topics/news/messages", {"subject": "s", "value": 1}, {"subject": "s", "value": 2}),
]
STEP = {"op": "put", "key": "t", "value": 1}
TIMED = [
    ("PUT", "kv/k?ttl={}", lambda seconds: 1),
    ("POST", "ttl/e", lambda seconds: {"ttl": seconds}),
    ("POST", "kv:txn", lambda seconds: {"then": [{**STEP, "ttl": seconds}]}),
    ("POST", "leases", lambda seconds: {"ttl": seconds}),
    ("POST", "queues/q/jobs", lambda seconds: {"delay": seconds, "expires": 2 * seconds}),
]


def with_cluster(scenario, count):
    async def main():
        async with Cluster.local(count, **SLOW) as cluster, aiohttp.ClientSession() as http:
            for host in cluster.hosts.values():
                host.agents.register(Till)
                await host.agents.ready(30)
                await host.store("carts", consistency="eventual").put("other", 1)

            async def ask(host_id, method, path, body=None, key="k-1", **how):
                url = f"http://{cluster.hosts[host_id].admin_address}/v1/{path}"
                headers = {"Idempotency-Key": key, "Request-Timeout": "30"}
                async with http.request(method, url, json=body, headers=headers, **how) as answer:
                    return answer.status, await answer.json()

            await scenario(cluster, ask)

    asyncio.run(main())


def test_a_repeat_may_compute_its_times_anew():
    async def scenario(cluster, ask):
        await cluster.hosts["a"].kv.put("e", 1, ttl=30)
        for method, path, body in TIMED:
            first = await ask("a", method, path.format(60), body(60))
            assert first[0] < 300, first
            assert await ask("b", method, path.format(58), body(58)) == first

    with_cluster(scenario, 3)


@pytest.mark.parametrize("count", [1, 3])
def test_a_different_body_is_refused_by_every_host(count, monkeypatch):
    monkeypatch.setattr("quorate.hosts.server.idempotency.OPTIONAL_WAIT_S", 10.0)

    async def scenario(cluster, ask):
        last = "abc"[count - 1]
        for method, path, first, second in DIFFERENT:
            status, answer = await ask("a", method, path, first)
            assert status < 300, (path, answer)
            status, problem = await ask(last, method, path, second)
            assert (status, problem.get("outcome")) == (422, "not_applied"), path
            status, again = await ask(last, method, path, first)
            assert status < 300, (path, again)
            assert again == answer or path.startswith(("stores", "topics")), path
        assert await cluster.hosts["a"].kv.get("k") == 1
        assert (await ask(last, "DELETE", "stores/carts/keys/k"))[0] == 422
        assert (await ask(last, "PUT", "kv/k?version=1", 1))[0] == 422

    with_cluster(scenario, count)


@pytest.mark.runner(1, run=with_cluster)
async def test_every_route_with_contents_compares_them(cluster, ask, /):
    """Two requests that nothing but the check looks at: the handler never decides."""
    fingerprints = cluster.hosts["a"]._admin.app[idempotency.FINGERPRINTS]
    claim = fingerprints.claim

    async def used_before(scope, key, digest, timeout_s, **how):
        await claim(scope, key, b"another request", timeout_s, **how)
        return await claim(scope, key, digest, timeout_s, **how)

    fingerprints.claim = used_before
    changing = [one for one in OPERATIONS if one.is_audited and one.has_body]
    assert len(changing) > 20
    for operation in changing:
        path, body = CHANGES[operation.identifier]
        assert (await ask("a", operation.method, path, body))[0] == 422, path


@pytest.mark.runner(1, run=with_cluster)
async def test_a_repeated_request_may_differ_in_formatting_and_timeout(cluster, ask, /):
    first = await ask("a", "PUT", "kv/k", data='{"a": 1, "b": [2]}')
    assert await ask("a", "PUT", "kv/k?timeout=20", data='{"b":[ 2 ],"a":1}') == first
    assert (await ask("a", "PUT", "kv/other", 5))[0] == 200, "a key belongs to its path"
    assert (await ask("a", "PUT", "kv/x?version=0", 1, key="k-2"))[0] == 200
    assert (await ask("a", "PUT", "kv/y?version=0", 1, key="k-2"))[0] == 422
    assert (await ask("a", "PUT", "kv/y?version=0", 1, key="k-3"))[0] == 200
    kv = cluster.hosts["a"].kv
    assert await kv.put("p", 1, request_id="r") == await kv.put("p", 1, request_id="r")


@pytest.mark.runner(2, run=with_cluster)
async def test_an_invalid_request_does_not_use_up_its_key(cluster, ask, /):
    for wrong in ({"valeu": 1}, {"priority": "now"}):
        assert (await ask("a", "POST", "queues/q/jobs", wrong))[0] == 400
    assert (await ask("b", "POST", "queues/q/jobs", {"value": 1}))[0] == 202
    assert (await ask("a", "POST", "queues/q/jobs", {"value": 2}))[0] == 422


@pytest.mark.runner(2, run=with_cluster)
async def test_eventual_writes_are_served_and_checked_without_a_majority(
    cluster, ask, /, monkeypatch
):
    with monkeypatch.context() as patch:
        patch.setattr("quorate.hosts.server.idempotency.OPTIONAL_WAIT_S", 10.0)
        assert (await ask("b", "PUT", "stores/carts/keys/before", 1))[0] == 200
    await cluster.hosts["a"].kv.get("caught up")
    await cluster.kill("b")
    assert (await ask("a", "PUT", "stores/carts/keys/before", 2))[0] == 422
    path = "stores/carts/keys/k?consistency=eventual"
    statuses = [(await ask("a", "PUT", path, n))[0] for n in (1, 2, 1)]
    assert statuses == [200, 422, 200]


def test_the_injected_bug_of_one_fingerprint_for_all_requests_leaves_it_to_the_write(monkeypatch):
    async def constant(request, operation):
        return b"the same"

    monkeypatch.setattr(idempotency, "fingerprint", constant)

    async def scenario(cluster, ask):
        assert [(await ask("a", "PUT", "kv/k", n))[0] for n in (1, 2)] == [200, 400]

    with_cluster(scenario, 1)
