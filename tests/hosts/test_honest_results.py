"""Results say what happened on a host: see `honest_results.py`. Each check catches its bug."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.calls import pagination
from quorate.core.coordination import kv_results, read_modify_write, txn
from quorate.core.group import fingerprints, idempotency
from quorate.core.values import conversion, typed
from quorate.core.values.typed import defaults
from tests.hosts import honest_results as checks
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


def on_host(check, **settings):
    async def main():
        async with VirtualCluster.local(1, **settings) as cluster:
            await check(cluster.hosts["a"], cluster.hosts["a"])

    run(main())


@pytest.mark.parametrize("check", checks.CHECKS)
def test_a_host_gives_honest_results(check):
    on_host(check)


async def first_page(self):
    return await self._read(self._after, self._limit or 1000)


def forgetful(stored, kind, what):
    return typed.read(stored, kind, what), None


def by_bytes(key):
    return txn.Subject(key, "value", txn._encoded)


def unchecked(kind, _):
    return (lambda *_: True) if kind is checks.Price else None


BUGS = {
    "one page": (checks.listings, pagination.Pages, "_read_first", first_page),
    "cut read": (
        checks.reads_of_transactions,
        checks,
        "get_prefix",
        lambda key: txn.GetPrefix(key, 1000),
    ),
    "true txn": (checks.truth_values, kv_results.TxnResult, "__bool__", lambda _: True),
    "true delete": (checks.truth_values, kv_results.Deleted, "__bool__", lambda _: True),
    "bytes": (checks.comparisons, checks, "value", by_bytes),
    "stored None": (checks.updates, read_modify_write, "applied", lambda fn, old, *_: fn(old)),
    "lost fields": (checks.updates, typed, "read_for_update", forgetful),
    "shared default": (checks.updates, defaults, "deepcopy", lambda default: default),
    "omitted default": (checks.typed_values, conversion, "class_check", unchecked),
    "no digest": (checks.reused_ids, idempotency, "digest", lambda *_: bytes(8)),
    "ordered digest": (checks.reused_ids, fingerprints.codec, "canonical", lambda data: data),
    "no caller": (checks.retried_handlers, fingerprints, "caller", lambda: b""),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_check_catches_its_injected_bug(monkeypatch, bug):
    check, *patch = BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        on_host(check)


def test_a_repeat_may_have_another_lease_lock_and_upload():
    async def check(host, _):
        large = {"a": bytes(1_100_000), "b": 1}
        receipts = []
        for order in (1, -1):
            async with host.lock("lock") as lock:
                lease, entry = await host.leases.grant(9), dict([*large.items()][::order])
                then = quorate.Then(quorate.put("key", 1, lease=lease))
                done = await host.kv.txn(quorate.If(lock.held), then, request_id="r")
                receipts.append([done, await host.kv.put("k", entry, lease=lease, request_id="r")])
        assert receipts[0] == receipts[1]

    on_host(check)


class Stamper(quorate.Agent):
    calls = 0

    async def _stamp(self, id_):
        Stamper.calls += 1
        await self.agents.queue("stamps").put(Stamper.calls, request_id=id_)

    async def fail_once(self, id_):
        await self._stamp(id_)
        if Stamper.calls % 2:
            raise ConnectionError

    @quorate.on("news", "*", agent="stamper")
    async def on_news(self, message):
        await self.fail_once("message")

    @quorate.durable
    async def stamp(self):
        await quorate.step("stamp", lambda: self.fail_once("step"), retry=2)
        await self._stamp("body")
        await quorate.sleep(120)  # it is unloaded, and then replayed


def test_a_turn_a_step_and_a_body_may_repeat_only_their_own_calls():
    async def check(host, _):
        Stamper.calls = 0
        stamper = await host.agents.start(Stamper, "stamper")
        with pytest.raises(ConnectionError):
            await stamper.options(request_id="first").fail_once("turn")
        await stamper.options(request_id="first").fail_once("turn")
        await (await host.runs.start(stamper.stamp()))
        assert Stamper.calls == 6 and len(await host.queue("stamps").list()) == 3
        stamper.options(delivery="at_least_once").tell.fail_once("tell")
        await pause(30)
        await host.topic("news").publish("sent", 1)
        await pause(30)
        assert Stamper.calls == 10 and len(await host.queue("stamps").list()) == 5
        assert not host.agents.dead_letters() and not await host.topic("news").dead_letters()
        for call in (stamper.options(request_id="second").fail_once("turn"), stamper.stamp()):
            with pytest.raises(quorate.UsageError, match="already used"):
                await call

    on_host(check)
