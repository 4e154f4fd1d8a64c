"""Common updates take the direct path, which gives what the general path gives."""

import asyncio
from contextlib import nullcontext
from unittest.mock import patch

import pytest

from quorate import Host, UsageError, WrongType
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency import strong_plane
from quorate.consistency.store.writes import Writes
from quorate.core.coordination.kv import KV
from quorate.core.machine.machine import Machine
from quorate.core.machine.reads import MachineReads
from quorate.core.machine.timestamped_records import TimestampedRecords
from tests.consistency.store.conftest import until
from tests.scenarios import FAST


async def pass_time(host: Host, seconds: float) -> None:
    """Let virtual time pass, so that the host's periodic work has its turn."""
    end = host.runtime.group.clock.monotonic() + seconds
    await until(host, lambda: host.runtime.group.clock.monotonic() >= end)


def counted(owner: type, name: str):
    return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_both_paths_give_the_same_receipts(hosts: int) -> None:
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        a = cluster.hosts["a"]
        store = a.store("s", consistency="eventual")
        await store.put("warm", 1)
        await pass_time(a, 5)
        keys = (key for key in map(str, range(100)) if a.runtime.stores.replica.owns("s", key))
        key, counter = next(keys), store.pn_counter(next(keys))
        calls = [
            *((lambda **how: store.put(key, 1, **how), one) for one in ("strong", "eventual")),
            *((counter.increment, one) for one in ("crdt", "session", None)),
        ]
        for call, level in calls:
            general = await call(consistency=level, wait_for=1)
            with counted(Writes, "put") as puts, counted(Writes, "operate") as operations:
                direct = await call(consistency=level, timeout=3)
            assert not puts.called and not operations.called
            actor, seq, stamp = direct.version
            assert (actor, seq - 1) == general.dot and stamp > general.version.stamp
            vector = {actor: seq} if actor else {}
            await direct.minting.ready()
            assert direct.minting.read(direct.token) == (vector, direct.index or 0, stamp)
            assert direct.replicas
            moving = {"version": 0, "index": 0, "replicas": 0}
            assert direct._replace(**moving) == general._replace(**moving)
        with pytest.raises(WrongType):
            await store.put(counter.key, 1, consistency="strong")
        for wrong in ({"consistency": "best"}, {"consistency": ["x"]}, {"timeout": -1}):
            with pytest.raises(UsageError):
                await store.put(key, 2, **wrong)
            with pytest.raises(UsageError):
                await counter.increment(**wrong)
        assert (await store.get(key), await counter.value()) == (1, 6)


async def test_strong_writes_are_applied_together_and_cause_no_scans() -> None:
    async with VirtualCluster.local(3, **FAST) as cluster:
        a, b, _ = cluster.hosts.values()
        strong, other = a.store("s", consistency="strong"), b.store("t", consistency="eventual")
        await asyncio.gather(strong.put("warm", 1), other.put("k", "eventual"))
        await pass_time(a, 5)
        await other.put("k", "eventual", wait_for=3)
        with (
            counted(TimestampedRecords, "put") as singly,
            counted(Machine, "kv_range") as scans,
        ):
            for _ in range(10):
                await asyncio.gather(*(strong.put(str(n), n) for n in range(16)))
                await other.put("k", "eventual")
                await pass_time(a, 0.06)
        spaces = {
            call.kwargs.get(name) for call in scans.call_args_list for name in ("ns", "prefix")
        }
        assert not singly.called and not {"s:t", "store/"} & spaces
        await a.store("t", consistency="eventual").put("k", "strong", consistency="strong")
        await b.kv.get("anything")  # b has applied the write
        assert await other.get("k") == "strong"


async def test_a_snapshot_may_bring_the_first_strong_record_and_a_new_store() -> None:
    async with VirtualCluster.local(1, **FAST) as cluster:
        a = cluster.hosts["a"]
        store, plane = a.store("s", consistency="eventual"), a.runtime.stores.request_handler.plane
        await store.put("k", "eventual")
        await pass_time(a, 1)
        with patch.object(a.runtime.stores, "on_applied"):
            await plane.strong.put("s", "k", b"\x01", timeout_s=5)
            definition = {"resolver": "lww", "replicas": 1}
            await KV(a.runtime.group, "quorate").put("store/new", definition)
        with patch.object(Machine, "entry_events", []):
            a.runtime.stores.on_applied(is_snapshot=True)
        await pass_time(a, 1)
        assert await store.get("k") == 1 and "new" in plane.catalog.agreed


@pytest.mark.parametrize("missed", [False, True], ids=["applied", "skipped"])
@pytest.mark.parametrize("keys_max", [1, 100])
async def test_a_missing_strong_record_is_looked_up_once(monkeypatch, missed, keys_max) -> None:
    monkeypatch.setattr(strong_plane, "ABSENT_KEYS_MAX", keys_max)

    async with VirtualCluster.local(1, **FAST) as cluster:
        a = cluster.hosts["a"]
        store, strong = (
            a.store("s", consistency="eventual"),
            a.runtime.stores.request_handler.plane.strong,
        )
        await store.put("other", 1, consistency="strong")
        with counted(MachineReads, "kv_get_or_tombstone") as looks:
            for key in "jjjkkk":
                await store.put(key, 1)
                await store.put("other", 1, consistency="strong")
        assert looks.call_count == 2 and len(strong._absent["s"]) == min(2, keys_max)
        with patch.object(a.runtime.stores, "on_applied") if missed else nullcontext():
            receipt = await store.put("k", 2, consistency="strong")
            await a.kv.put("later", 1)
        assert strong.peek("s", "k").stamp == receipt.version.stamp
