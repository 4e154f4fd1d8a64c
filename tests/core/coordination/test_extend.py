"""Reading and extending a key's TTL, and the event of its expiry."""

import pytest

import quorate
from quorate.core.machine import kv
from quorate.core.machine.expiry import ExpiryIndex
from quorate.hosts.runs.body_calls import BodyCalls
from tests.core.coordination.support import on_three
from tests.hosts.runs.hosts import pause


@on_three
async def test_an_extension_changes_only_the_expiry(cluster, a, b):
    await a.kv.put("k", "value", ttl=4)
    record, watch = await a.kv.get_record("k"), b.kv.watch()
    await pause(2)
    assert await b.kv.ttl("k") == pytest.approx(2, abs=0.3)
    first = await b.kv.extend("k", 6, request_id="r")
    await a.kv.extend("k", 1)
    await pause(3)
    assert await a.kv.extend("k", 6, request_id="r") == first
    assert await a.kv.get_record("k") == record
    assert await a.kv.ttl("k") == pytest.approx(3, abs=0.3)
    await pause(4)
    for call in (a.kv.ttl("k"), a.kv.extend("k", 6)):
        with pytest.raises(quorate.NotFound):
            await call
    await a.kv.put("k", 1, ttl=60)
    await a.kv.delete("k")
    events = [await anext(watch) for _ in range(3)]
    assert [(event.kind, event.meta) for event in events] == [
        ("delete", "expired"),
        ("put", None),
        ("delete", None),
    ]


@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [(ExpiryIndex, "remove", lambda *_: None), (kv, "EXPIRED", b"")],
    ids=["the_old_deadline_stays", "no_reason"],
)
def test_injected_bug(monkeypatch, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises((AssertionError, quorate.QuorateError)):
        test_an_extension_changes_only_the_expiry()


@on_three
async def test_a_key_expires_with_its_lease_but_not_at_a_revocation(cluster, a, b):
    revoked, abandoned = await a.leases.grant(60), await a.leases.grant(2)
    await a.kv.put("revoked", 1, lease=revoked)
    await a.kv.put("abandoned", 1, lease=abandoned)
    watch = b.kv.watch(after=(await b.kv.range("")).cursor)
    await revoked.revoke()
    await cluster.kill("a")
    events = [await anext(watch) for _ in range(2)]
    assert {one.key: one.meta for one in events} == {"revoked": None, "abandoned": "expired"}


@on_three
async def test_only_a_key_with_a_ttl_is_extended_and_only_by_a_holder(cluster, a, b):
    for lease in (0, await a.leases.grant(60)):
        await a.kv.put("k", 1, lease=lease)
        assert await b.kv.ttl("k") is None
        with pytest.raises(quorate.Refused, match="no TTL"):
            await b.kv.extend("k", 5)
    await a.kv.put("k", 1, ttl=60)
    with pytest.raises(quorate.UsageError):
        await a.kv.extend("k", None)
    token = await a.lock("l").acquire()
    with pytest.raises(quorate.LockLost):
        await b.request("kv.extend", key="k", ttl=600, lock="l", token=token + 1)
    assert await a.kv.ttl("k") <= 60


class Keeper(quorate.Agent):
    keys = None

    @quorate.durable
    async def keep(self):
        await Keeper.keys.extend("k", 2)
        return await quorate.receive("end")


@on_three
async def test_a_replayed_run_does_not_extend_again(cluster, a, b):
    for host in cluster.hosts.values():
        host.agents.register(Keeper)
    Keeper.keys = a.kv
    keeper = await a.agents.start(Keeper, "keeper")
    await a.kv.put("k", 1, ttl=2)
    run = await a.runs.start(keeper.keep())
    await pause(4)
    assert await a.kv.get("k") is None
    await a.agents.move("keeper", "b" if await a.agents.whereis("keeper") != "b" else "c")
    await pause(1)
    await run.send("end", 7)
    assert await run == 7


def test_injected_bug_a_run_does_not_record_an_extension(monkeypatch):
    monkeypatch.setattr(BodyCalls, "perform", lambda _, effect: effect.make())
    with pytest.raises(quorate.QuorateError):
        test_a_replayed_run_does_not_extend_again()
