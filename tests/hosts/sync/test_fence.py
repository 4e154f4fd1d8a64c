"""A `with` block of the sync API fences its thread, and the threads that inherit its context."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, copy_context

import pytest

import quorate
from quorate import If, LockLost, Then
from quorate.hosts.sync.wrappers import unwrap
from tests.core.coordination import fence_support

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("sync")]


@pytest.fixture(params=["host", "client"])
def one(request):
    return request.getfixturevalue(request.param)


def revoke(host):
    facade = unwrap(host)[1]
    asyncio.run_coroutine_threadsafe(fence_support.revoke(facade), facade.loop).result()


def test_the_cluster_refuses_the_writes_of_a_thread(one, host, monkeypatch):
    monkeypatch.setattr(unwrap(one)[1].leases, "on_gone", lambda leases: None)
    loss = pytest.raises(LockLost, match="revoked")
    with ThreadPoolExecutor(1) as pool, loss, one.lock("outer"), one.lock("l", ttl=60) as lock:
        assert one.kv.txn(If(lock.held), Then(quorate.put("fenced", 1))).succeeded
        revoke(host)
        for name, write in fence_support.WRITES.items():
            with pytest.raises(LockLost):
                write(one, name)
        context = copy_context()
        assert isinstance(pool.submit(context.run, one.kv.put, "k", 2).exception(), LockLost)
    with pytest.raises(LockLost):
        context.run(one.kv.put, "fenced", 2)
    assert one.kv.delete("fenced").deleted


def test_a_revoked_lock_stays_taken_until_the_body_has_ended(one, host):
    with pytest.raises(LockLost), one.lock("l", ttl=3) as lock:
        revoke(host)
        Context().run(lock.wait_lost)
        with pytest.raises(quorate.Timeout):
            Context().run(lambda: host.lock("l", timeout=0.2).acquire())
    with host.lock("l"):
        context = copy_context()
    context.run(one.kv.put, "after the release", 1)


@pytest.mark.parametrize("is_handed_on", [False, True])
def test_acquire_fences_its_thread_until_the_release(one, host, monkeypatch, is_handed_on):
    monkeypatch.setattr(unwrap(one)[1].leases, "on_gone", lambda leases: None)
    lock = one.lock("l", ttl=60)
    lock.acquire()
    one.kv.put("acquired", 1)
    Context().run(revoke, host)
    with pytest.raises(LockLost):
        one.kv.put("acquired", 2)
    with pytest.raises(LockLost):
        one.agents.get("anyone").tell.put(2)
    context = copy_context()
    with ThreadPoolExecutor(1) as pool:
        with pytest.raises(LockLost):
            pool.submit(lock.release).result() if is_handed_on else lock.release()
        outliving = pool.submit(context.run, one.kv.put, "acquired", 3)
        assert isinstance(outliving.exception(), LockLost)
    assert one.kv.get("acquired") == 1
    assert one.kv.delete("acquired").deleted


def test_a_thread_that_closes_its_client_is_no_longer_fenced(host):
    with quorate.sync.connect(host.admin_address) as client:
        client.lock("closed").acquire()
    host.kv.put("after the close", 1)
    assert host.kv.delete("after the close").deleted
