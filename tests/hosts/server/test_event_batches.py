"""Server-sent events that are ready share a write."""

import asyncio
from types import SimpleNamespace

import pytest

from quorate import Compacted
from quorate.hosts.server import streams

pytestmark = pytest.mark.runner(run=asyncio.run)

EVENT = b"e" * 1024


async def send(events, writes, *, is_slow=False):
    async def write(data):
        writes.append(data)

    gone = asyncio.get_running_loop().create_future()
    await streams._send(write, events, gone, SimpleNamespace(sending=is_slow))


async def test_ready_events_share_writes_of_a_bounded_size():
    async def events():
        for _ in range(40):
            yield EVENT

    await send(events(), writes := [])
    assert writes == [16 * EVENT, 16 * EVENT, 8 * EVENT]


async def test_an_event_does_not_wait_for_the_next():
    async def events():
        yield b"first"
        await asyncio.sleep(0)
        assert writes == [b"first"]
        yield b"second"

    await send(events(), writes := [])
    assert writes == [b"first", b"second"]


async def test_the_events_before_an_error_are_written():
    async def events():
        yield b"first"
        yield b"second"
        raise Compacted("gone")

    writes = []
    with pytest.raises(Compacted):
        await send(events(), writes)
    assert writes == [b"firstsecond"]


async def test_nothing_is_read_ahead_for_a_slow_reader():
    async def events():
        for number in range(3):
            assert len(writes) == number
            yield EVENT

    await send(events(), writes := [], is_slow=True)
    assert writes == 3 * [EVENT]
