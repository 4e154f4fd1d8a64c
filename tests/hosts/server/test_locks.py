"""Locks, elections, fenced writes and transactions over HTTP, beside Python's callers."""

import asyncio
import json
from contextlib import nullcontext
from functools import partial

import pytest

import quorate
from quorate.core.machine import commands
from quorate.core.machine.claim_checks import ClaimChecks
from quorate.hosts.node.disk_space.compaction import LOCK
from quorate.hosts.operations import locks, transactions
from quorate.hosts.operations.call import Call
from tests.hosts.client.cluster_support import PATIENT, until
from tests.hosts.server.real_hosts import run
from tests.hosts.server.support import command, take

pytestmark = pytest.mark.sockets
served = pytest.mark.runner(run=run)


async def send(http, url, route, body=None, key=None, timeout=60):
    method, path = route.split()
    headers = {"Request-Timeout": str(timeout)} | ({"Idempotency-Key": key} if key else {})
    async with http.request(method, f"{url}/v1/{path}", json=body, headers=headers) as answer:
        return answer.status, await answer.json()


async def with_lease(http, url):
    ask = partial(send, http, url)
    return ask, (await ask("POST leases", {"ttl": 600}))[1]["lease"]


def waiters(host, name="a/b"):
    record = host.runtime.group.machine.lock(name)
    return len(record.waiters) if record else 0


@served
async def test_http_and_python_share_one_queue(host, http, url, /):
    ask, lease = await with_lease(http, url)
    async with host.lock("a/b") as first:
        token = first.token
        status, refusal = await ask("POST locks/a/b", {"lease": lease, "wait": False})
        assert (status, refusal["title"]) == (409, "Held")
        assert (await ask(f"DELETE locks/a/b?lease={first._lease.id}"))[0] == 400
        second = asyncio.create_task(ask("POST locks/a/b", {"lease": lease, "holder": "go"}))
        await until(lambda: waiters(host))
        third = asyncio.create_task(host.lock("a/b").acquire())
        await until(lambda: waiters(host) == 2)
    granted = (await second)[1]
    assert granted["token"] > token and not third.done()
    assert (await ask("GET locks/a/b"))[1] == {**granted, "holders": ["go"]}
    assert (await ask("POST locks/a/b", {"lease": lease, "wait": False}))[0] == 409
    release = f"DELETE locks/a/b?lease={lease}&token="
    assert (await ask(f"{release}{token}"))[1] == {"released": False}
    for _ in range(2):
        assert (await ask(f"{release}{granted['token']}", key="r"))[1] == {"released": True}
    assert await third > granted["token"]


async def abandoned_claims_leave_the_queue(host, http, url):
    ask, lease = await with_lease(http, url)
    async with host.lock("a/b"):
        status, late = await ask("POST locks/a/b", {"lease": lease}, timeout=0.2)
        assert status == 504
        assert late["outcome"] == "unknown" or not waiters(host)
        await host.kv.put("after the withdrawal", 1)
        assert not waiters(host)
        call = Call(host, "admin", 60, is_connected=lambda: False)
        gone = asyncio.create_task(call.perform("locks.acquire", {"name": "a/b", "lease": lease}))
        await until(lambda: waiters(host))
    await gone
    await host.lock("a/b").acquire()


def test_abandoned_claims_leave_the_queue():
    run(abandoned_claims_leave_the_queue)


def test_injected_bug_a_claim_stays_after_its_deadline(monkeypatch):
    monkeypatch.setattr(locks, "_release_command", lambda *_: commands.delete("none"))
    with pytest.raises(AssertionError):
        run(abandoned_claims_leave_the_queue)


@served
async def test_a_request_with_a_key_keeps_its_place_and_is_granted_once(host, http, url, /):
    ask, lease = await with_lease(http, url)
    acquire = partial(ask, "POST locks/a/b", {"lease": lease}, "k")
    async with host.lock("a/b"):
        first = asyncio.create_task(acquire())
        await until(lambda: waiters(host))
        assert (await acquire(timeout=0.3))[0] == 504
        assert waiters(host) == 1
    assert await first == await acquire()
    assert (await ask(f"DELETE locks/a/b?lease={lease}"))[1] == {"released": True}
    assert (await acquire())[0] == 409
    assert (await ask("GET locks/a/b"))[1] == {"name": "a/b", "token": 0, "holders": []}


@served
async def test_a_wait_ends_with_its_lease_and_roles_apply(host, http, url, /):
    ask, lease = await with_lease(http, url)
    assert (await ask("POST elections/quorate.shards/x%230", {"lease": lease}))[0] == 400
    with pytest.raises(quorate.Forbidden):
        await Call(host, "application", 60).perform("locks.acquire", {"name": LOCK, "lease": lease})
    async with host.lock("a/b"):
        waiting = asyncio.create_task(ask("POST locks/a/b", {"lease": lease}))
        await until(lambda: waiters(host))
        await ask(f"DELETE leases/{lease}")
        assert (await waiting)[0] == 410


@served
async def test_an_election_is_observed_and_fences_its_leader(host, http, url, /):
    ask, lease = await with_lease(http, url)
    async with http.get(f"{url}/v1/elections/e", headers={"Accept": "text/event-stream"}) as stream:
        assert (await take(stream, 1))[0]["data"]["token"] == 0
        token = (await ask("POST elections/e", {"lease": lease, "value": "x:1"}))[1]["token"]
        leader = {"name": "e", "token": token, "holders": ["http"], "value": "x:1"}
        assert (await take(stream, 1))[0]["data"] == leader
        assert await host.election("e").leader() == (token, "x:1", 0)
        assert (await ask(f"PUT kv/k?election=e&token={token}", 1))[0] == 200
        assert (await ask(f"PUT kv/k?lock=e&token={token}", 1))[0] == 409
        await ask(f"DELETE elections/e?lease={lease}&token={token}")
        assert (await take(stream, 1))[0]["data"]["holders"] == []
    assert (await ask(f"PUT kv/k?election=e&token={token}", 1))[0] == 409


def other_writes(fence):
    return (
        (f"PUT stores/s/keys/k?{fence}", 1),
        (f"PUT stores/s/keys/new?version=0&{fence}", 1),
        (f"DELETE stores/s/keys/k?{fence}", None),
        (f"POST queues/q/jobs?{fence}", {"value": 1}),
        (f"POST queues/q/jobs:batch?{fence}", {"values": [1, 2]}),
        (f"POST topics/t/messages?{fence}", {"subject": "s"}),
    )


async def late_writes_are_refused(host, http, url):
    ask, lease = await with_lease(http, url)
    fence = f"lock=l&token={(await ask('POST locks/l', {'lease': lease}))[1]['token']}"
    first = await ask(f"PUT kv/k?{fence}", 1, "once")
    assert first[0] == 200
    writes = (
        (f"PUT kv/k?{fence}", 2),
        (f"PUT kv/k?version=1&{fence}", 2),
        (f"DELETE kv/k?{fence}", None),
        (f"POST kv:txn?{fence}", {"then": [{"op": "delete", "key": "k"}]}),
        *(others := other_writes(fence)),
    )
    store = host.store("s")
    await store.put("k", 0)
    assert [(await ask(*write))[0] for write in others] == [200, 200, 200, 202, 202, 200]
    for weaker in ("consistency=eventual", "wait_for=1", "durable=false"):
        for write in others[0], others[2], others[-1]:
            assert (await ask(f"{write[0]}&{weaker}", write[1]))[0] == 400
    await store.put("k", 0)
    # After a revocation the token still matches, so only the state machine can refuse.
    for end in (f"DELETE leases/{lease}", f"DELETE locks/l?lease={lease}"):
        await ask(end)
        for write in writes:
            status, refusal = await ask(*write)
            assert (status, refusal.get("title")) == (409, "Lock lost")
        assert await ask(f"PUT kv/k?{fence}", 1, "once") == first
    assert (await host.kv.get("k"), await store.get("k")) == (1, 0)


def test_late_writes_are_refused():
    run(late_writes_are_refused)


@pytest.mark.parametrize("in_cluster", [True, False])
def test_injected_bug_a_token_is_not_checked(monkeypatch, in_cluster):
    if in_cluster:
        monkeypatch.setattr(ClaimChecks, "holds", lambda *_: True)
    else:
        monkeypatch.setattr(transactions, "fence_of", lambda *_: asyncio.sleep(0, nullcontext()))
    with pytest.raises(AssertionError):
        run(late_writes_are_refused)


@served
async def test_a_fence_that_cannot_be_checked_is_refused(host, http, url, /):
    ask = partial(send, http, url)
    async with host.lock("l", shared=True) as shared:
        for query in ("lock=l", "token=1", "lock=&token=1", "lock=l&election=l&token=1"):
            assert (await ask(f"PUT kv/k?{query}", 1))[0] == 400
        assert (await ask(f"PUT kv/k?lock=l&token={shared.token}", 1))[0] == 400
    token = await host.lock("l").acquire()
    async with quorate.connect(host.admin_address, **PATIENT) as client:
        await client.request("kv.put", key="k", value=1, lock="l", token=token)
        with pytest.raises(quorate.LockLost):
            await client.request("kv.put", key="k", value=2, lock="l", token=token + 1)
        async with client.lock("outer"):
            with pytest.raises(quorate.UsageError, match="fenced by its block"):
                await client.request("kv.put", key="k", value=2, lock="l", token=token)
    assert await host.kv.get("k") == 1


@served
async def test_a_transaction_runs_one_branch_once(host, http, url, /, capsys):
    ask, data = partial(send, http, url), {"$bytes": "AA=="}
    body = {
        "if": [{"key": "k", "target": "version", "operand": 0}],
        "then": [{"op": "put", "key": "k", "value": data}, {"op": "delete", "key": "none"}],
        "else": [{"op": "get", "key": "k"}, {"op": "get_prefix", "key": "", "limit": 1}],
    }
    first = await ask("POST kv:txn", body, "once")
    assert first[1]["results"] == [{"version": 1}, {"deleted": False}]
    assert await ask("POST kv:txn", body, "once") == first
    assert await host.kv.get("k") == b"\0"
    options = " ".join(f"--{part} '{json.dumps(value)}'" for part, value in body.items())
    assert await command(host.admin_address, f"txn {options}") == 0
    second = json.loads(capsys.readouterr().out)
    assert second["succeeded"] is False
    assert [result["records"][0]["value"] for result in second["results"]] == [data, data]
    for wrong in (
        {"then": [{"op": "put", "key": "k"}]},
        {"then": [{"op": "delete", "key": "k", "ttl": 1}]},
        {"then": [{"op": "delete", "key": "k", "version": 7}]},
        {"if": [{"key": "k", "target": "version", "operand": "1"}]},
        {"if": [{"key": "k", "target": "version", "operand": 1, "op": "<"}]},
        {"iff": []},
    ):
        assert (await ask("POST kv:txn", wrong))[0] == 400, wrong
