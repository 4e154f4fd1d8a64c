"""An increment is one command, and waiting updates or a limit's first take share a commit."""

import asyncio
from contextvars import ContextVar
from unittest.mock import Mock, patch

import pytest

import quorate
from quorate.core.coordination import read_modify_write, shared_updates
from quorate.core.coordination.guard_and_barrier_rows import Rows
from quorate.core.coordination.guards.guard_state import GuardState
from quorate.core.group.group import Group
from quorate.core.machine import commands, ops, request_ids
from quorate.core.machine.kv import KvSpace
from quorate.hosts.node.backup import erasure
from quorate.hosts.node.disk_space import data_growth
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import cut_off, heal, scenario

pytestmark = pytest.mark.slow

caller = ContextVar("caller", default=None)


def as_transactions():
    """Make increments take the path of an amount that is too large for their own command."""
    return patch.object(commands, "increment", side_effect=quorate.UsageError)


async def outcomes(*calls):
    return await asyncio.gather(*calls, return_exceptions=True)


def submitted(host):
    return host.runtime.group.submitter.proposer.counters.submitted


def append(host, item, **options):
    call = host.kv.update("k", lambda items: [*items, item], default=[], **options)
    return asyncio.ensure_future(call)


@scenario()
async def test_an_increment_is_one_command(cluster, a, b, c):
    await pause(1)
    before = submitted(b)
    totals = await asyncio.gather(*(host.kv.increment("n") for host in [a, b, c] * 10))
    assert sorted(totals) == list(range(1, 31))
    assert submitted(b) - before <= 11


@scenario()
async def test_increments_have_the_results_of_transactions(cluster, a, b, c):
    async def increment(value, by):
        await b.kv.put("n", value)
        return repr(await outcomes(b.kv.increment("n", by))), await b.kv.get("n")

    await pause(1)
    for value in (0, -5, 2**64 - 1, -(2**64), 2**80, 2**4096 - 1, True, 1.0, "1", None, [1]):
        for by in (1, -1, 0, 2**63 - 1, 2**70, True, 1.5, None):
            with as_transactions():
                expected = await increment(value, by)
            assert await increment(value, by) == expected


@scenario()
async def test_an_increment_keeps_an_expiry(cluster, a, b, c):
    await pause(1)
    lease = await b.leases.grant(60)
    await b.kv.put("leased", 0, lease=lease)
    for key, ttl in (("leased", 1), ("n", 2), ("n", 60), ("n", None)):
        await b.kv.increment(key, ttl=ttl)
    await pause(4)
    assert [(row.key, row.lease) for row in await b.kv.range()] == [("leased", lease.id)]


@scenario()
async def test_a_request_id_holds_for_both_forms_of_an_increment(cluster, a, b, c):
    async def increments(ids):
        return await outcomes(*(b.kv.increment("n", request_id=id_) for id_ in ids))

    await pause(1)
    with as_transactions():
        old = await increments("abc")  # two of them need further attempts
    assert set(old) == {1, 2, 3}
    assert await increments("abcd") == [*old, 4]
    with as_transactions():
        assert await increments("abcd") == [*old, 4]
    assert await b.kv.get("n") == 4


@scenario()
async def test_an_increment_counts_as_data_and_a_backup_keeps_its_result(cluster, a, b, c):
    await pause(1)
    command = commands.increment("n", 1000, ns="shop")
    assert b.runtime.group.space.adds_data(command) and request_ids.scope_of(command) == "shop"
    _, _, result = await b.runtime.group.propose(command, 0, None)
    assert result[1] and not erasure._has_value(result)


@scenario()
async def test_updates_share_a_commit_and_keep_their_errors_and_contexts(cluster, a, b, c):
    async def call(number):
        caller.set(number)
        return await b.kv.update("k", modify, default=[])

    def modify(items):
        items.append(caller.get())
        if caller.get() == 2:
            raise KeyError
        return object() if caller.get() == 3 else items

    ends = await outcomes(*map(call, range(5)))
    kinds = [type(outcome).__name__ for outcome in ends]
    assert kinds == ["Receipt", "Receipt", "KeyError", "UsageError", "Receipt"]
    assert ends[1].index == ends[4].index
    record = await b.kv.get_record("k")
    assert (record.value, record.version) == ([0, 1, 4], 3)
    assert not b.runtime.group.waiting_updates


@scenario()
async def test_cancelling_an_update_affects_no_other(cluster, a, b, c):
    first, unsent, sent, last = (append(b, item) for item in range(4))
    await asyncio.sleep(0)
    unsent.cancel()
    await first
    sent.cancel()
    await last
    assert await b.kv.get("k") == [0, 2, 3]


@scenario()
async def test_each_update_has_its_own_timeout_and_a_truthful_outcome(cluster, a, b, c):
    first, sent, patient = append(b, 0), append(b, 1, timeout=0.3), append(b, 2, timeout=30)
    await first
    cut_off(cluster, b)
    errors = await outcomes(sent, append(b, 3, timeout=0.1))
    assert [error.outcome for error in errors] == ["unknown", "not_applied"]
    heal(cluster)
    await patient
    assert await b.kv.get("k") == [0, 1, 2]


@scenario()
async def test_updates_happen_once_among_other_writers(cluster, a, b, c):
    plain = [append(host, item) for item, host in enumerate([a, b, c] * 5)]
    await asyncio.gather(*plain, *(append(host, 15, request_id="r") for host in (b, b, c)))
    assert sorted(await b.kv.get("k")) == list(range(16))


@scenario()
async def test_a_large_update_is_written_alone(cluster, a, b, c):
    await pause(1)
    await asyncio.gather(append(b, b""), append(b, bytes(1 << 20)), append(b, b"x"))
    assert sorted(map(len, await b.kv.get("k"))) == [0, 1, 1 << 20]


@scenario()
async def test_the_first_take_of_a_limit_is_one_commit(cluster, a, b, c):
    await b.kv.put("session", 0)
    await pause(1)
    for machine in cluster.world.machines.values():
        machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = 0.03
    times = []
    for name in "xyz":
        began = cluster.world.now
        await b.limit(name, 100).take()
        times.append(cluster.world.now - began)
    assert min(times) < 0.06
    await c.limit("x").take()  # the options were stored


@scenario()
async def test_a_slice_that_overtakes_its_lease_is_written_again(cluster, a, b, c):
    async def late(*args, timer=Rows.timer):
        await pause(0.02)
        return await timer(*args)

    with patch.object(Rows, "timer", late):
        await b.limit("x", 1).take()
    assert len(b.runtime.group.machine.kv_range(prefix="x", ns="quorate.limits")) == 2


@scenario()
async def test_a_stale_local_read_does_not_exceed_a_limit(cluster, a, b, c):
    async def stale(rows, level="linearizable", read=Rows.read):
        found = await read(rows)
        return {"options": found["options"]} if level == "local" else found

    await a.limit("x", 2).take()
    with patch.object(Rows, "read", stale):
        taken = await outcomes(*(host.limit("x").take(wait=False) for host in (b, c)))
    assert taken.count(None) == 1


def forget_lease(kv, ns, key, record=KvSpace.record):
    return (row := record(kv, ns, key)) and row._replace(lease=0)


def own_shape(request, shape, command, once=commands.once):
    return once(request, command[0], command)


def give_receipts(errors):
    for waiter in errors:
        shared_updates.resolve(waiter.outcome, read_modify_write.UpdateResult(1, 1, 1, None))


SHARING = test_updates_share_a_commit_and_keep_their_errors_and_contexts
TIMEOUTS = test_each_update_has_its_own_timeout_and_a_truthful_outcome
BUGS = [
    (commands, "increment", Mock(side_effect=quorate.UsageError), test_an_increment_is_one_command),
    (commands, "once", own_shape, test_a_request_id_holds_for_both_forms_of_an_increment),
    (KvSpace, "record", forget_lease, test_an_increment_keeps_an_expiry),
    (
        commands,
        "increment",
        lambda key, by, lease, ns: (ops.INCREMENT, ns, key, int(by), lease),
        test_increments_have_the_results_of_transactions,
    ),
    (
        data_growth,
        "is_internal",
        lambda _: True,
        test_an_increment_counts_as_data_and_a_backup_keeps_its_result,
    ),
    (shared_updates, "update", read_modify_write.change, SHARING),
    (shared_updates, "copy_context", shared_updates.Context, SHARING),
    (shared_updates, "_fail_all", give_receipts, SHARING),
    (
        shared_updates._Waiter,
        "is_waiting",
        lambda _: True,
        test_cancelling_an_update_affects_no_other,
    ),
    (shared_updates, "OutcomeUnknown", quorate.NotCommitted, TIMEOUTS),
    (
        commands,
        "once",
        lambda _, *rest, once=commands.once: once(next(KEYS).to_bytes(16), *rest),
        test_updates_happen_once_among_other_writers,
    ),
    (
        GuardState,
        "_read",
        lambda state, read=GuardState._read, **_: read(state),
        test_the_first_take_of_a_limit_is_one_commit,
    ),
]
KEYS = iter(range(10_000))


@pytest.mark.parametrize(("owner", "name", "bug", "test"), BUGS)
def test_an_injected_bug_is_caught(owner, name, bug, test):
    with patch.object(owner, name, bug), pytest.raises(AssertionError):
        test()


@scenario()
async def test_an_update_fails_only_on_the_current_value(cluster, a, b, c):
    leader = await cluster.leader()
    follower = a if a is not leader else b
    stores = [host.store("s", consistency="strong") for host in (leader, follower)]
    seen = []

    def add_one(value):
        seen.append(value)
        return value + 1

    for writer, updater in (stores, (leader.kv, follower.kv)):
        for key in "abcdefgh":
            await writer.put(key, 1)
            await asyncio.gather(*(updater.update(key, add_one) for _ in range(3)))
            assert await writer.get(key) == 4
        assert None in seen, "no copy was stale"
        seen.clear()
        with pytest.raises(TypeError):
            await updater.update("missing", add_one)
        assert seen.pop() is None and not seen


@scenario()
async def test_a_burst_of_updates_with_request_ids_takes_turns(cluster, a, b, c):
    await pause(1)
    before = submitted(b)
    calls = [append(b, number, request_id=str(number)) for number in range(100)]
    with pytest.raises(quorate.NotCommitted, match="before the deadline"):
        await append(b, "late", retry=3, timeout=0.01)
    calls.pop(50).cancel()
    await asyncio.gather(*calls)
    assert await b.kv.get("k") == [number for number in range(100) if number != 50]
    assert submitted(b) - before <= 105


def slow_down_disks(cluster, sync_s=0.05):
    for machine in cluster.world.machines.values():
        machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = sync_s


@scenario()
async def test_a_burst_with_retries_may_outlast_the_default_timeout(cluster, a, b, c):
    await pause(1)
    slow_down_disks(cluster)
    began = cluster.world.now
    calls = [append(b, number, retry=3) for number in range(500)]
    await append(b, -1, timeout=1)  # does not wait for the whole burst
    await asyncio.gather(*calls)
    assert cluster.world.now - began > 2 * b.runtime.group.seconds(None)
    assert sorted(await b.kv.get("k")) == list(range(-1, 500))


@pytest.mark.heavy(covered_by="test_a_burst_with_retries_may_outlast_the_default_timeout")
@scenario()
async def test_bursts_with_retries_on_all_hosts_are_not_refused(cluster, a, b, c):
    await pause(1)
    slow_down_disks(cluster)
    await asyncio.gather(*(append(host, n, retry=3) for n, host in enumerate([a, b, c] * 300)))
    assert sorted(await b.kv.get("k")) == list(range(900))


@scenario()
async def test_a_queue_that_does_not_advance_times_out(cluster, a, b, c):
    await pause(1)
    cut_off(cluster, b)
    began = cluster.world.now
    errors = await outcomes(*(append(b, number, retry=3) for number in range(50)))
    assert isinstance(errors[0], quorate.Unavailable)
    assert {type(error) for error in errors} == {type(errors[0])}
    assert cluster.world.now - began < 1.1 * b.runtime.group.seconds(None)
    # The queue may have begun a pause just before its last caller left.
    await pause(b.runtime.group.seconds(None) / shared_updates.PAUSES_PER_TIMEOUT + 0.1)
    assert not b.runtime.group.waiting_updates


@scenario()
async def test_a_busy_leader_does_not_starve_a_follower(cluster, a, b, c):
    await pause(1)
    slow_down_disks(cluster, 0.02)
    burst = asyncio.gather(*(append(a, "a", retry=3) for _ in range(400)))
    await pause(0.2)
    await outcomes(burst, append(b, "b", retry=3, timeout=2))
    assert "b" in await a.kv.get("k")


def test_a_queue_that_never_pauses_starves_other_hosts():
    with patch.object(shared_updates, "PAUSE_WRITES", 0), pytest.raises(AssertionError):
        test_a_busy_leader_does_not_starve_a_follower()


@scenario()
async def test_cancelled_calls_do_not_hold_up_the_queue(cluster, a, b, c):
    async def keep_updating():
        while not last.done():
            await append(b, 0)

    await pause(1)
    slow_down_disks(cluster)
    first, *cancelled, last = (append(b, 1, retry=3, timeout=3) for _ in range(500))
    await asyncio.sleep(0)
    for call in cancelled:
        call.cancel()
    await asyncio.gather(first, last, keep_updating(), keep_updating())
    assert sum(await b.kv.get("k")) == 2


@scenario()
async def test_the_backoff_of_one_call_does_not_block_shared_writes(cluster, a, b, c):
    await pause(1)
    with patch.object(Group, "propose", side_effect=quorate.NotCommitted("refused")):
        delayed = append(b, "delayed", retry=quorate.Retry(delay=10), timeout=30)
        await pause(0.5)
    await append(b, "plain", timeout=1)
    await delayed
    assert await b.kv.get("k") == ["plain", "delayed"]


@scenario()
async def test_conflicts_restart_only_the_default_timeout_and_not_forever(cluster, a, b, c):
    async def overwrite(seconds):
        until = cluster.world.now + seconds
        while cluster.world.now < until:
            await a.kv.put("k", [])

    async def contend(*options):
        writer = asyncio.ensure_future(overwrite(12))
        await pause(0.2)
        ends = await outcomes(*(append(b, 0, **keywords) for keywords in options))
        await writer
        return [isinstance(end, quorate.Unavailable) for end in ends]

    await pause(1)
    slow_down_disks(cluster)
    assert await contend({"retry": 3}, {"retry": 3}, {}, {"timeout": 2}) == [False] * 3 + [True]
    with patch.object(read_modify_write, "CONFLICTS_MAX", 3):
        assert await contend({"retry": 3}, {}) == [True, True]


@scenario()
async def test_retry_covers_the_read_of_an_update(cluster, a, b, c):
    await pause(1)
    cut_off(cluster, b)
    await pause(6)
    call = append(b, 0, retry=20, timeout=60)
    await pause(10)
    heal(cluster)
    await call
    assert await a.kv.get("k") == [0]
