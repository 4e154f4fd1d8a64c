"""Updates that share a commit still look like one write after another."""

import asyncio
from unittest.mock import patch

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.coordination import shared_updates
from quorate.core.group.group import Group
from quorate.core.machine import commands, compares
from quorate.core.values import codec
from tests.async_tests import run_test
from tests.core.coordination.test_hot_keys import slow_down_disks
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import cut_off, heal
from tests.scenarios import FAST

pytestmark = pytest.mark.slow


class Updates:
    """Records what each call's function returned last, and compares that with the key's history."""

    def __init__(self):
        self.steps = {}
        self.outcomes = {}

    async def run(self, host, caller, fn, **options):
        def record(value):
            self.steps[caller] = value, None
            self.steps[caller] = value, fn(value)
            return self.steps[caller][1]

        try:
            self.outcomes[caller] = await host.kv.update("k", record, **options)
        except (quorate.Unavailable, ValueError) as error:
            self.outcomes[caller] = error

    async def check(self, host):
        """Return the events, after checking that each receipt names the step of its caller."""
        record = await host.kv.get_record("k")
        events = []
        async for event in host.kv.watch("k", from_revision=record.created_revision):
            events.append(event)
            if event.revision == record.revision:
                break
        values = [None, *(event.value for event in events)]
        history = {event.revision: (values[at], event.value) for at, event in enumerate(events)}
        assert record.version == len(history)
        unknown = []
        for caller, outcome in self.outcomes.items():
            if isinstance(outcome, ValueError):
                assert self.steps[caller][0] in values
            elif isinstance(outcome, quorate.Unavailable):
                unknown += [self.steps[caller]] if outcome.outcome == "unknown" else []
            else:
                assert history.pop(outcome.revision, None) == self.steps[caller]
        for step in history.values():
            assert step in unknown
            unknown.remove(step)
        return events


def append(item):
    return lambda items: [*(items or []), item]


def append_long(item):
    """Like `append`, with values that are compared by their hashes."""
    return append(f"{item:2000}")


def count_to_three(number):
    return ((number or 0) + 1) % 4


def fail(value):
    raise ValueError(value)


def compete(cluster, updates, function_of, timeout_of=lambda _: None):
    """Start 60 calls on all hosts, of which 30 write.

    The first call of each host fails, and disks are slow, so the hosts' first chains overlap.
    """
    slow_down_disks(cluster)
    hosts = list(cluster.hosts.values())
    functions = (function_of(n) if n // 5 % 2 else fail for n in range(60))
    return asyncio.gather(
        *(
            updates.run(hosts[n % len(hosts)], n, fn, timeout=timeout_of(n))
            for n, fn in enumerate(functions)
        )
    )


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
@pytest.mark.parametrize(
    "function_of", [append, append_long, lambda _: count_to_three], ids=["new", "long", "repeated"]
)
async def test_each_update_has_its_own_event(hosts, function_of):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        updates = Updates()
        await compete(cluster, updates, function_of)
        assert len(await updates.check(cluster.hosts["a"])) == 30


async def test_waiting_updates_share_a_log_entry():
    async with VirtualCluster.local(3, **FAST) as cluster:
        kv = cluster.hosts["b"].kv
        receipts = await asyncio.gather(*(kv.update("k", append(n)) for n in range(50)))
        assert len({receipt.index for receipt in receipts}) == 2
        assert await kv.get("k") == list(range(50))


def count_with_padding(value):
    return [value[0] + 1, value[1]]


async def test_a_burst_sends_each_value_once():
    async with VirtualCluster.local(3, **FAST) as cluster:
        await pause(1)
        host = cluster.hosts["b"]
        await host.kv.put("k", [0, bytes(20_000)])
        with patch.object(Group, "propose", autospec=True, side_effect=Group.propose) as propose:
            await asyncio.gather(*(host.kv.update("k", count_with_padding) for _ in range(40)))
        largest = max(len(codec.encode_value(call.args[1])) for call in propose.call_args_list)
        assert largest // 20_000 == 1
        assert (await host.kv.get("k"))[0] == 40


@pytest.mark.parametrize("size_bytes", [100_000, 600_000])
async def test_large_values_have_their_own_events(size_bytes):
    def grow(value):
        return bytes(len(value or b"") % (2 * size_bytes) + size_bytes)

    async with VirtualCluster.local(3, **FAST) as cluster:
        host = cluster.hosts["b"]
        updates = Updates()
        await asyncio.gather(*(updates.run(host, n, grow) for n in range(5)))
        revisions = {receipt.revision for receipt in updates.outcomes.values()}
        record = await host.kv.get_record("k")
        assert (len(revisions), record.version, len(record.value)) == (5, 5, size_bytes)


@pytest.mark.parametrize("expiry", ["ttl", "lease"])
async def test_updates_keep_an_expiry(expiry):
    async with VirtualCluster.local(3, **FAST) as cluster:
        await pause(1)
        host = cluster.hosts["b"]
        lease = await host.leases.grant(60)
        if expiry == "lease":
            await host.kv.put("k", [], lease=lease)
        # The first call writes nothing, so the others begin with the key as it is now.
        calls = (host.kv.update("k", append(n) if n else fail, ttl=2) for n in range(10))
        _, *receipts = await asyncio.gather(*calls, return_exceptions=True)
        assert len({receipt.index for receipt in receipts}) == 1
        await pause(3)
        assert await host.kv.get("k") == (list(range(1, 10)) if expiry == "lease" else None)
        await lease.revoke()
        assert await host.kv.get("k") is None


async def test_updates_keep_a_lease_that_another_writer_adds():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        lease = await host.leases.grant(60)
        writes = []

        def overtaken(_):
            if not writes:  # another writer stores the same value first
                writes.append(asyncio.ensure_future(host.kv.put("k", 1, lease=lease)))
            return 1

        calls = (host.kv.update("k", fn) for fn in (fail, overtaken, lambda _: 2))
        await asyncio.gather(*calls, return_exceptions=True)
        record = await host.kv.get_record("k")
        assert (record.version, record.lease) == (3, lease.id)


@pytest.mark.parametrize("cut_after_s", [0.001, 0.02, 0.06, 0.12])
async def test_no_update_is_lost_or_repeated_when_the_leader_changes(cut_after_s):
    async with VirtualCluster.local(3, **FAST) as cluster:
        leader = await cluster.leader()
        updates = Updates()
        burst = compete(cluster, updates, append, lambda n: 1 + n % 4)
        await pause(cut_after_s)
        assert not burst.done()
        cut_off(cluster, leader)
        await pause(2.5)
        heal(cluster)
        await burst
        await updates.check(leader)


def ignoring(target, compare=commands.compare):
    """Return a `compare` whose comparisons of `target` always hold."""

    def bug(key, given, operator, operand, ns):
        if given == target:
            return compare(key, "version", ">", 0, ns)
        return compare(key, given, operator, operand, ns)

    return bug


def trusting_errors(chain, data, build=shared_updates._UpdateChain._build):
    value = build(chain, data)
    for link in chain._links:
        shared_updates._fail_all(link.errors)
    return value


CONTENTION = {"hosts": 3, "version": None, "function_of": append}
BUGS = [
    (
        compares,
        "content_of",
        lambda _: b"",
        test_each_update_has_its_own_event,
        CONTENTION | {"function_of": append_long},
    ),
    (commands, "compare", ignoring("value"), test_each_update_has_its_own_event, CONTENTION),
    (
        commands,
        "compare",
        ignoring("lease"),
        test_updates_keep_a_lease_that_another_writer_adds,
        {},
    ),
    (
        shared_updates._UpdateChain,
        "_build",
        trusting_errors,
        test_each_update_has_its_own_event,
        CONTENTION,
    ),
    (shared_updates, "CHAIN_BYTES_MAX", 1, test_waiting_updates_share_a_log_entry, {}),
]


@pytest.mark.parametrize(("owner", "name", "bug", "test", "arguments"), BUGS)
def test_an_injected_bug_is_caught(owner, name, bug, test, arguments):
    with patch.object(owner, name, bug), pytest.raises(AssertionError):
        run_test(test, **arguments)
