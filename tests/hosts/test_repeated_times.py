"""A repeat under one request ID may compute `ttl`, `delay` and `expires` anew, in virtual time."""

import pytest

import quorate
from quorate import Then, put
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.calls.caller import Caller, calling_as
from quorate.core.group import idempotency
from quorate.core.version import COMMAND_VERSION_MIN
from quorate.hosts.queues import queue
from tests.async_tests import run_test
from tests.scenarios import FAST

WRITES = {
    "put": lambda host, value, s: host.kv.put("put", value, ttl=s, request_id="r"),
    "cas": lambda host, value, s: host.kv.cas("cas", value, version=0, ttl=s, request_id="r"),
    "txn": lambda host, value, s: host.kv.txn(Then(put("txn", value, ttl=s)), request_id="r"),
    "increment": lambda host, value, s: host.kv.increment("n", value, ttl=s, request_id="r"),
    "job": lambda host, value, s: host.queue("q").put(value, delay=s, request_id="r"),
    "jobs": lambda host, value, s: host.queue("q").put_many([0, value], expires=s, request_id="m"),
}
WITHOUT_VALUE = {
    "update": lambda host, _, s: host.kv.update("u", abs, default=1, ttl=s, request_id="r"),
    "extend": lambda host, _, s: host.kv.extend("extended", s, request_id="r"),
    "lease": lambda host, _, s: host.leases.grant(s, request_id="r"),
}


async def refused(host, value, seconds, writes=WRITES):
    names = set()
    for name, write in writes.items():
        try:
            await write(host, value, seconds)
        except quorate.UsageError as error:
            assert "already used" in str(error)
            names.add(name)
    return names


def act_as_previous_release(patch):
    """Send no timeless digests."""
    patch.setattr(idempotency, "with_timeless", lambda fingerprint, _: fingerprint)
    patch.setattr(queue, "TIMELESS", "unknown")


@pytest.mark.parametrize("count", [1, 3, 5])
async def test_a_repeat_with_other_times_returns_the_first_result(count):
    async with VirtualCluster.local(count, **FAST) as cluster:
        first, last = cluster.hosts["a"], [*cluster.hosts.values()][-1]
        await first.kv.put("extended", 1, ttl=10)
        for host, seconds in ((first, 60), (last, 30), (last, 90)):
            assert not await refused(host, 1, seconds, WRITES | WITHOUT_VALUE), "a repeat"
        assert await refused(last, 2, 60) == await refused(last, 2, 30) == set(WRITES)
        await WRITES["job"](last, 1, -5)  # the deadline has passed meanwhile
        assert await last.kv.get("n") == 1
        assert len(await last.queue("q").list()) == 3
        for key in ("put", "cas", "txn", "n", "u", "extended"):
            assert 50 < await last.kv.ttl(key) <= 60


def test_injected_bug_the_times_are_compared(monkeypatch):
    act_as_previous_release(monkeypatch)
    with pytest.raises(AssertionError, match="a repeat"):
        run_test(test_a_repeat_with_other_times_returns_the_first_result, count=1)


@pytest.mark.parametrize("limit", [None, COMMAND_VERSION_MIN])
@pytest.mark.parametrize("old", ["first", "second"])
async def test_an_equal_repeat_matches_across_releases(old, limit):
    async with VirtualCluster.local(1, command_version_max=limit, **FAST) as cluster:
        for call in ("first", "second"):
            with pytest.MonkeyPatch.context() as patch:
                if call == old:
                    act_as_previous_release(patch)
                assert not await refused(cluster.hosts["a"], 1, 60)
                assert await refused(cluster.hosts["a"], 2, 60) == set(WRITES)


@pytest.mark.parametrize("limit", [None, COMMAND_VERSION_MIN])
async def test_only_another_attempt_of_the_same_work_may_change_the_value(limit):
    async with VirtualCluster.local(1, command_version_max=limit, **FAST) as cluster:
        host = cluster.hosts["a"]
        with calling_as(Caller("work")):
            assert not await refused(host, 1, 60)
            assert await refused(host, 2, 60) == set(WRITES)
        with calling_as(Caller("work")):
            assert not await refused(host, 2, 50)
        with calling_as(Caller("other work")):
            assert await refused(host, 2, 50) == set(WRITES)
        with calling_as(Caller("other work")):
            in_the_log = {"put", "cas", "txn", "increment"}  # these wait for the switch
            assert await refused(host, 1, 50) == (in_the_log if limit else set())
