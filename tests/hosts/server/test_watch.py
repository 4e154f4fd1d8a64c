"""A watch over HTTP: in order, resumable to the event, never a silent gap."""

import asyncio

import aiohttp
import pytest

from quorate import Host
from quorate.core.coordination import txn
from quorate.core.errors import UsageError
from quorate.hosts.server.streams import resume_point
from tests.hosts.server.real_hosts import (
    forget_history,
    run,
)
from tests.hosts.server.support import take

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run)]


async def test_changes_arrive_in_order_from_the_asked_revision(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    start = host.runtime.group.machine.revision
    for number in range(3):
        await http.put(f"{url}/v1/kv/u/{number}", json=number)
    await http.put(f"{url}/v1/kv/other", json=0)
    async with http.get(f"{url}/v1/watch?prefix=u/&from_revision={start + 2}") as answer:
        assert answer.content_type == "text/event-stream"
        assert [e["data"]["key"] for e in await take(answer, 2)] == ["u/1", "u/2"]
        await http.delete(f"{url}/v1/kv/u/0")
        (gone,) = await take(answer, 1)
        assert (gone["event"], gone["id"]) == ("delete", f"{start + 5}.1")
        assert "value" not in gone["data"]


async def test_a_client_that_comes_back_goes_on_behind_its_last_event(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    """One revision changes three keys; the connection broke after the second of them."""

    await host.kv.txn(txn.If(), txn.Then(*(txn.put(f"k{n}", n) for n in range(3))))
    first = host.runtime.group.machine.revision
    await host.kv.put("k9", 9)
    watch = f"{url}/v1/watch?from_revision={first}"
    async with http.get(watch) as answer:
        assert [e["id"] for e in await take(answer, 2)] == [f"{first}.1", f"{first}.2"]
    async with http.get(watch, headers={"Last-Event-ID": f"{first}.2"}) as answer:
        assert [e["id"] for e in await take(answer, 2)] == [f"{first}.3", f"{first + 1}.1"]


async def test_history_that_is_gone_ends_the_stream_with_a_problem(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    for number in range(5):
        await host.kv.put("k", number)
    forget_history(host, 5)
    async with http.get(f"{url}/v1/watch?from_revision=2") as answer:
        (event,) = await take(answer, 1)
        assert event["event"] == "problem"
        assert event["data"]["type"] == "urn:quorate:problem:compacted"
        assert event["data"]["oldest_revision"] == 5
        assert await answer.content.read() == b""


@pytest.mark.parametrize("hand_over", [True, False])
async def test_a_watch_that_is_open_does_not_hold_the_host_when_it_stops(
    host: Host, http: aiohttp.ClientSession, url: str, /, hand_over: bool
) -> None:
    async with http.get(f"{url}/v1/watch") as answer:
        assert answer.status == 200
        async with asyncio.timeout(10):
            await host.stop(hand_over=hand_over)


async def test_an_event_is_written_in_the_server_sent_format(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    await host.kv.put("k", 0)
    async with http.get(f"{url}/v1/watch") as answer:
        revision = (await host.kv.put("k", {"a": b"\x01"})).revision
        while "data: " not in (text := (await answer.content.readuntil(b"\n\n")).decode()):
            assert text, "the stream ended"
    assert text == (
        f"id: {revision}.1\nevent: put\n"
        f'data: {{"key": "k", "revision": {revision}, '
        '"value": {"a": {"$bytes": "AQ=="}}, "version": 2}\n\n'
    )


def test_a_resume_point_is_read_or_refused() -> None:
    assert resume_point(None, None) == (None, 0)
    assert resume_point(None, 7) == (7, 0)
    assert resume_point("9.2", 7) == (9, 2)
    for wrong in ("9", "9.", ".2", "x.1", "9.2.1", "1" * 50 + ".1"):
        with pytest.raises(UsageError):
            resume_point(wrong, None)
