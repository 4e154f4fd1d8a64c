"""Watches that resume together share decoded pages, and use a bounded slice of each iteration."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.group import history_reader
from quorate.core.machine import watch_history
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Event

pytestmark = pytest.mark.slow


async def fill(kv: quorate.KV, count: int) -> None:
    await asyncio.gather(*(kv.put(f"key/{number % 50}/", number) for number in range(count)))


async def take(watch: AsyncIterator[Any], count: int, taken: list[Any]) -> list[Any]:
    own: list[Any] = []
    while len(own) < count:
        own.append(await anext(watch))
        taken.append(own[-1])
    return own


async def check_slices(open_watch: Callable[[quorate.Host], Any]) -> None:
    async with VirtualCluster.local(1) as cluster:
        host, taken = cluster.hosts["a"], list[Any]()
        await fill(host.kv, 400)
        topic = host.topic("news")
        await asyncio.gather(*(topic.publish("s", n, consistency="strong") for n in range(400)))
        await take(open_watch(host), 1, [])
        readers = asyncio.gather(*(take(open_watch(host), 400, taken) for _ in range(60)))
        while not readers.done():
            taken.clear()
            await asyncio.sleep(0)
            assert len(taken) <= 3 * 4096, "too much in one iteration"
        assert all([one.value for one in own] == [*range(400)] for own in await readers)


@pytest.mark.parametrize(
    "open_watch",
    [
        lambda host: host.kv.watch("key/", from_revision=1),
        lambda host: host.topic("news").watch(after=0),
    ],
    ids=["keys", "topic"],
)
def test_an_iteration_delivers_a_bounded_slice(open_watch: Any) -> None:
    run(check_slices(open_watch))


@pytest.mark.parametrize(
    "open_watch",
    [
        lambda host: host.kv.watch("key/", from_revision=1),
        lambda host: host.topic("news").watch(after=0),
    ],
    ids=["keys", "topic"],
)
def test_injected_bug_an_iteration_delivers_everything(
    open_watch: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history_reader, "SLICE_EVENTS", 10**9)
    with pytest.raises(AssertionError, match="too much in one iteration"):
        run(check_slices(open_watch))


async def check_sharing(monkeypatch: pytest.MonkeyPatch) -> None:
    async with VirtualCluster.local(1) as cluster:
        kv, decoded, read = cluster.hosts["a"].kv, list[Event](), Machine.read_events
        cursor = (await kv.range("key/")).cursor
        await fill(kv, 5000)

        def counting(machine: Machine, *args: int) -> tuple[list[Event], int]:
            page = read(machine, *args)
            decoded.extend(page[0])
            return page

        with monkeypatch.context() as patch:
            patch.setattr(Machine, "read_events", counting)
            # Each watch has a prefix and a cursor of its own.
            watches = [kv.watch(f"key/{n}/", after=cursor + 50 * (n % 7)) for n in range(50)]
            found = await asyncio.gather(
                *(take(watch, 100 - n % 7, []) for n, watch in enumerate(watches))
            )
        for n, own in enumerate(found):
            assert [event.value for event in own] == [*range(n + 50 * (n % 7), 5000, 50)]
        assert len(decoded) <= 5000 + 50 * history_reader.PAGE_EVENTS, "pages are not shared"


def test_watches_share_decoded_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    run(check_sharing(monkeypatch))


def test_injected_bug_decoded_pages_are_not_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_reader, "insort", lambda *args, key: None)
    with pytest.raises(AssertionError, match="not shared"):
        run(check_sharing(monkeypatch))


@pytest.mark.runner(run=run)
async def test_shared_pages_are_bounded_and_hide_no_compaction(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(history_reader, "SHARED_BYTES_MAX", 300_000)
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        await fill(host.kv, 3000)
        await take(host.kv.watch("key/", from_revision=1), 3000, [])
        pages = host.runtime.group.history._pages
        assert 0 < len(pages) <= 3
        monkeypatch.setattr(watch_history.EventLog, "oldest_revision", 3000)
        with pytest.raises(quorate.Compacted):
            await anext(host.kv.watch("key/", from_revision=pages[0].first))


@pytest.mark.runner(run=run)
async def test_cancelled_turns_lose_nothing_and_errors_reach_their_reader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(history_reader, "SLICE_EVENTS", 1)
    monkeypatch.setattr(history_reader, "PAGE_EVENTS", 3)
    rng = random.Random(1)

    async def impatient(watch: Any) -> list[int]:
        values: list[int] = []
        while len(values) < 60:
            step = asyncio.ensure_future(anext(watch))
            for _ in range(rng.randrange(12)):
                await asyncio.sleep(0)
            step.cancel()
            await asyncio.wait([step])
            values += [] if step.cancelled() else [step.result().value]
        return values

    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        await fill(host.kv, 60)
        watches = [host.kv.watch("key/", from_revision=1) for _ in range(4)]
        failing = host.runtime.group.history.take_turn(lambda: 1 // 0)
        *found, error = await asyncio.gather(
            *map(impatient, watches), failing, return_exceptions=True
        )
        assert found == [[*range(60)]] * 4 and isinstance(error, ZeroDivisionError)


def test_a_page_finds_exactly_the_keys_under_a_prefix() -> None:
    rng = random.Random(2)
    keys = ["".join(rng.choices("a/\U0010ffff", k=rng.randrange(4))) for _ in range(200)]
    found = [Event(at, "kv.put", "", key, b"", 1, 0, b"") for at, key in enumerate(keys)]
    page = history_reader.EventPage(0, found, len(found))
    for prefix in {*keys, "b"}:
        assert page.under(prefix) == [event for event in found if event.key.startswith(prefix)]
