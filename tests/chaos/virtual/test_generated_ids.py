"""IDs that `retry=` generates are deleted when their calls end, unless a repeat is still possible.

The tests also cover the shares of the budget, and the health warning.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.consistency.store import request_ids as store_ids
from quorate.core.group import request_id_release
from quorate.core.group.request_id_release import RequestTracker
from quorate.core.machine import ops
from quorate.core.machine import request_ids as group_ids
from quorate.hosts.node.health import report

pytestmark = pytest.mark.slow

Call = Callable[..., Awaitable[Any]]


class Idle(quorate.Agent):
    pass


def stored_ids(cluster: VirtualCluster) -> tuple[int, int]:
    """Return the bytes of IDs in the group, and the number of IDs in the hosts' stores."""
    count = 0
    for host in cluster.hosts.values():
        if host.runtime.stores.is_open:
            replica = host.runtime.stores.replica
            for name in replica.key_states.stores:
                if name.startswith(store_ids.STORE):
                    states: list[Any] = [replica.read(name, key) for key in replica.keys(name)]
                    count += sum(any(one.value for one in state.entries) for state in states)
    return max(
        host.runtime.group.machine.requests_size_bytes for host in cluster.hosts.values()
    ), count


def calls_of(host: quorate.Host, name: str) -> dict[str, Call]:
    kv, store, topic = (
        host.kv,
        host.store("carts", replicas=1, consistency="eventual"),
        host.topic("news"),
    )
    strong: dict[str, Any] = {"consistency": "strong"}
    return {
        "put": partial(kv.put, name, 1),
        "ttl": partial(kv.put, name, 1, ttl=100),
        "refused cas": partial(kv.cas, name, 1, version=99),
        "txn": partial(kv.txn, quorate.Then(quorate.get(name))),
        "update": partial(kv.update, name, abs),
        "increment": partial(kv.increment, name),
        "delete": partial(kv.delete, name),
        "lease": partial(host.leases.grant, 100),
        "name": partial(host.registry.register, name, 1),
        "strong put": partial(store.put, f"s{name}", 1, **strong),
        "strong update": partial(store.update, f"s{name}", abs, **strong),
        "local put": partial(store.put, "one owner", 1),
        "local update": partial(store.update, "one owner", abs),
        "counter": partial(store.pn_counter("count").increment, 1),
        "publish": partial(topic.publish, "subject", 1),
        "strong publish": partial(topic.publish, "subject", 1, **strong),
        "start": partial(host.agents.start, Idle, name),
        "stop": partial(host.agents.stop, name),
    }


async def check_every_call_forgets() -> None:
    async with VirtualCluster.local(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Idle)
        await asyncio.sleep(3)
        for host in cluster.hosts.values():  # two of them forward their store writes
            for what, call in calls_of(host, host.id).items():
                with suppress(quorate.Refused):
                    await call(retry=3)
                assert stored_ids(cluster) != (0, 0), f"{what} stored no ID"
                await asyncio.sleep(1)
                assert stored_ids(cluster) == (0, 0), f"{what} left its ID"
        assert len({host.runtime.group.machine.digest for host in cluster.hosts.values()}) == 1


def test_every_call_forgets_its_generated_id() -> None:
    run(check_every_call_forgets())


def test_ids_that_are_never_released_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RequestTracker, "release", lambda self, request_ids: None)
    with pytest.raises(AssertionError, match="left its ID"):
        run(check_every_call_forgets())


@pytest.mark.runner(run=run)
async def test_given_ids_are_kept() -> None:
    async with VirtualCluster.local(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Idle)
        await asyncio.sleep(3)
        for what, call in calls_of(cluster.hosts["b"], "key").items():
            before = stored_ids(cluster)
            with suppress(quorate.Refused):
                await call(retry=3, request_id=what)
            await asyncio.sleep(1)
            assert stored_ids(cluster) > before, what


def lose_first_answer(host: quorate.Host, *, is_applied: bool) -> list[Any]:
    """End the next `once` command with an unknown outcome. The list receives that command."""
    propose, lost = host.runtime.group.propose, list[Any]()

    async def losing(command: Any, size_bytes: int, timeout: float | None) -> Any:
        if lost or command[0] != ops.ONCE:
            return await propose(command, size_bytes, timeout)
        lost.append(command)
        if is_applied:
            await propose(command, size_bytes, timeout)
        raise quorate.OutcomeUnknown("the answer was lost")

    host.runtime.group.propose = losing
    return lost


async def check_late_copy() -> None:
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        await asyncio.sleep(3)
        lost = lose_first_answer(host, is_applied=False)
        await host.kv.put("key", 1, retry=2)
        await asyncio.sleep(60)
        await host.runtime.group.propose(lost[0], 100, None)
        record = await host.kv.get_record("key")
        assert record is not None and record.version == 1, "applied twice"


async def check_repeat_with_reported_id() -> None:
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        await asyncio.sleep(3)
        lose_first_answer(host, is_applied=True)
        # The second attempt fails too, after its command was answered.
        keep = host.leases.keep

        async def unreachable(*_: Any) -> bool:
            raise quorate.NoLeader("no leader")

        host.leases.keep = unreachable  # pyright: ignore[reportAttributeAccessIssue]
        with pytest.raises(quorate.OutcomeUnknown) as raised:
            await host.leases.grant(1000, retry=2)
        host.leases.keep = keep
        await asyncio.sleep(60)
        leases = host.runtime.group.machine.statistics()["leases"]
        await host.leases.grant(1000, request_id=raised.value.request_id)
        assert host.runtime.group.machine.statistics()["leases"] == leases, "applied twice"


@pytest.mark.parametrize("check", [check_late_copy, check_repeat_with_reported_id])
def test_an_id_outlives_an_unknown_outcome(check: Call, monkeypatch: pytest.MonkeyPatch) -> None:
    run(check())
    using = RequestTracker.using

    @contextmanager
    def ignoring_errors(self: RequestTracker, request_id: str) -> Any:
        block = using(self, request_id)
        block.__enter__()
        try:
            yield
        finally:
            block.__exit__(None, None, None)

    monkeypatch.setattr(RequestTracker, "using", ignoring_errors)
    with pytest.raises(AssertionError, match="applied twice"):
        run(check())


def test_retried_increments_count_once_under_faults() -> None:
    cluster = VirtualCluster(3, {}, seed=1, nemesis="cuts", per_s=1.0)

    async def count(host: quorate.Host) -> None:
        for _ in range(30):
            request_id = None
            while True:
                try:
                    await host.kv.increment("n", request_id=request_id, retry=3, timeout=0.5)
                    break
                except quorate.OutcomeUnknown as error:
                    request_id = error.request_id
                except quorate.Unavailable:
                    pass
                await asyncio.sleep(1)
            await asyncio.sleep(0.3)

    async def scenario() -> None:
        async with cluster:
            cluster.nemesis.begin()
            await asyncio.gather(*map(count, cluster.hosts.values()))
            cluster.nemesis.calm()
            assert await cluster.hosts["a"].kv.increment("n", 0, retry=50, timeout=60) == 90

    try:
        cluster.loop.run_until_complete(scenario())
    finally:
        cluster.loop.close()


@pytest.mark.runner(run=run)
async def test_an_id_that_is_no_longer_tracked_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_id_release, "TRACKED_IDS_MAX", 2)
    async with VirtualCluster.local(1) as cluster:
        await asyncio.sleep(3)
        store = cluster.hosts["a"].store("carts", consistency="eventual")
        await asyncio.gather(*(store.put("key", number, retry=2) for number in range(5)))
        await asyncio.sleep(1)
        assert stored_ids(cluster) == (0, 3)


@pytest.mark.runner(run=run)
@pytest.mark.parametrize(("crowded", "left"), [(2, 1), (10**9, 4)], ids=["correct", "injected bug"])
async def test_ids_that_nobody_releases_leave_memory(
    monkeypatch: pytest.MonkeyPatch, crowded: int, left: int
) -> None:
    monkeypatch.setattr(request_id_release, "AGING_FROM_IDS", crowded)
    tracker = RequestTracker(asyncio.get_running_loop())
    forgotten: list[str] = []
    for request_id in ("of a client", "that has", "gone"):
        tracker.track(request_id, is_remote=True)
    await asyncio.sleep(request_id_release.TRACKED_S - 1)
    tracker.track("recent", is_remote=True)
    tracker.add_record("recent", forgotten.extend, "its record")
    await asyncio.sleep(2)
    assert len(tracker._requests) == left
    tracker.release(["recent"])
    await asyncio.sleep(1)
    assert forgotten == ["its record"]


WRITES: dict[str, Callable[[quorate.Host, str], Call]] = {
    "namespace": lambda host, name: partial(host.kv.namespace(name).put, "key", 1),
    "txn": lambda host, name: partial(host.kv.namespace(name).txn, quorate.Then(quorate.get("k"))),
    "strong store": lambda host, name: partial(
        host.store(name, consistency="eventual").put, "k", 1, consistency="strong"
    ),
    "strong topic": lambda host, name: partial(
        host.topic(name).publish, "s", 1, consistency="strong"
    ),
    "store": lambda host, name: partial(host.store(name, consistency="eventual").put, "key", 1),
    "topic": lambda host, name: partial(host.topic(name).publish, "subject", 1),
}


async def check_share(write: Callable[[quorate.Host, str], Call]) -> None:
    async with VirtualCluster.local(1) as cluster:
        host, warned = cluster.hosts["a"], False
        await asyncio.sleep(3)
        assert (await host.health()).ok
        with pytest.raises(quorate.Overloaded):
            for number in range(1000):
                await write(host, "greedy")(request_id=str(number))
                problems = (await host.health()).problems
                warned = [problem.kind for problem in problems] == ["request_ids"]
        assert warned
        for _ in range(40):  # more than a share, so released IDs must be credited
            await write(host, "modest")(retry=1)
            await asyncio.sleep(0.5)


@pytest.mark.parametrize("kind", WRITES)
def test_one_scope_leaves_room_for_others(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_ids, "REQUESTS_BYTES_MAX", 10_000)
    monkeypatch.setattr(report, "REQUESTS_BYTES_MAX", 10_000)
    monkeypatch.setattr(store_ids, "REQUESTS_MAX", 100)
    run(check_share(WRITES[kind]))
    monkeypatch.setattr(group_ids, "REQUESTS_SHARE_RATIO", 1)
    monkeypatch.setattr(store_ids, "SWEEP_SHARE_RATIO", 10)
    with pytest.raises(quorate.Overloaded):
        run(check_share(WRITES[kind]))
