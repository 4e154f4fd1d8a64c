"""The strong plane alone: compare, retry, deadlines, and the cheap check for strong values."""

import asyncio
from typing import Any
from unittest.mock import patch

import pytest

from quorate import NotCommitted, Refused
from quorate.consistency import strong_plane
from quorate.consistency.strong_plane import ABSENT, StrongPlane
from quorate.core.machine import kv
from quorate.core.machine.ops import NO_VALUE
from quorate.core.machine.results import failed
from tests.consistency.store.conftest import StoreCluster

pytestmark = pytest.mark.runner(fixture="harness")


def plane_of(harness: StoreCluster) -> tuple[StrongPlane, str]:
    return harness.hosts[0].runtime.stores.request_handler.plane.strong, harness.name()


async def test_a_store_without_strong_records_is_detected_cheaply(harness: StoreCluster) -> None:
    strong, name = plane_of(harness)
    assert not strong.has_any(name)
    assert strong.peek(name, "k") == ABSENT
    write = await strong.put(name, "k", b"1", floor=77, timeout_s=5)
    assert write.stamp > 77
    assert strong.has_any(name)
    assert not strong.has_any(name + "2"), "a name that only begins alike"
    assert strong.peek(name, "k")[1:] == (b"1", 1)
    assert strong.keys(name, "", "", 10) == ["k"]
    await strong.put(name, "k", None, timeout_s=5)
    assert strong.keys(name, "", "", 10) == []
    assert strong.has_any(name), "a tombstone is a record"


async def test_an_update_sees_every_other_and_loses_none(harness: StoreCluster) -> None:
    strong, name = plane_of(harness)

    def more(value: bytes | None) -> bytes:
        return b"%d" % (int(value or b"0") + 1)

    await asyncio.gather(
        *(strong.update(name, "n", more, timeout_s=10) for _ in range(20)),
    )
    record = await strong.read(name, "n", 5)
    assert (record.value, record.version) == (b"20", 20)


async def test_a_write_that_always_loses_ends_by_its_deadline(harness: StoreCluster) -> None:
    strong, name = plane_of(harness)
    seen: list[bytes | None] = []

    class Busy(StrongPlane):
        async def propose(self, *args: Any) -> Any:
            await asyncio.sleep(0.01)  # tidy-ok: virtual time
            return 1, 1, failed("compare_failed", [7, 7])

    busy = Busy(harness.hosts[0].runtime.group, lambda floor: floor + 1, lambda *_: None)

    def note(value: bytes | None) -> bytes:
        seen.append(value)
        return b"x"

    started = harness.loop.time()
    with pytest.raises(NotCommitted, match="other writers won"):
        await busy.update(name, "k", note, timeout_s=0.2)
    assert 0.15 < harness.loop.time() - started < 1.0
    assert len(seen) > 2, "it retried"
    assert strong.peek(name, "k") == ABSENT

    def fails(value: bytes | None) -> bytes:
        raise RuntimeError("of the program")

    with pytest.raises(RuntimeError, match="of the program"):
        await strong.update(name, "k", fails, timeout_s=1)


async def test_version_zero_means_that_there_is_nothing(harness: StoreCluster) -> None:
    strong, name = plane_of(harness)

    async def create(value, floor):
        return await strong.put(name, "k", value, version=NO_VALUE, floor=floor, timeout_s=5)

    first = await create(b"1", floor=0)
    assert first.version == 1
    with pytest.raises(Refused):
        await create(b"2", floor=0)
    await strong.put(name, "k", None, timeout_s=5)
    again = await create(b"3", floor=first.stamp)
    assert again.version == 3
    assert again.stamp > first.stamp


async def test_a_strong_read_decodes_its_record_once(harness: StoreCluster) -> None:
    store = harness.hosts[0].store(harness.name())
    await store.put("k", 1)
    with patch.object(strong_plane, "read_stamped", wraps=strong_plane.read_stamped) as decode:
        assert await store.get("k") == 1
    assert decode.call_count == 1


async def test_a_short_listing_reads_only_its_own_rows(harness: StoreCluster) -> None:
    strong, name = plane_of(harness)
    await asyncio.gather(*(strong.put(name, f"k{n:03}", b"1", timeout_s=5) for n in range(300)))
    with patch.object(kv, "record_of", wraps=kv.record_of) as read:
        assert strong.keys(name, "", "k004", 2) == ["k005", "k006"]
    assert read.call_count == 2
