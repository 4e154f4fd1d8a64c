"""The admin API's connection limit, and which connection is evicted when it is reached."""

import asyncio
import resource
from typing import Any
from unittest.mock import DEFAULT

import aiohttp
import pytest

from quorate import Host
from quorate.hosts.server.connections import SILENT_S, ClientConnections
from quorate.hosts.server.listener import DESCRIPTORS_RATIO, descriptors_for
from tests.hosts.client.cluster_support import scenario, until
from tests.hosts.server.real_hosts import (
    run,
    served,
    spy,
)

pytestmark = pytest.mark.sockets

TOKEN = "a-token-of-enough-letters"
RIGHT = {"Authorization": f"Bearer {TOKEN}"}


class One:
    """A connection by name."""

    def __init__(self, name: str, came_at_s: float) -> None:
        self.name = name
        self.came_at_s = came_at_s
        self.sending = self.closed = False

    def close(self) -> None:
        self.closed = True


class Room:
    """Client connections with an injected clock."""

    def __init__(self, connections_max: int) -> None:
        self.now_s = 0.0
        self.client_connections = ClientConnections(connections_max, lambda: self.now_s)
        self.all: list[One] = []

    def come(self, name: str) -> One | None:
        if not self.client_connections.make_room():
            return None
        one = One(name, self.now_s)
        self.all.append(one)
        self.client_connections.enter(one)
        return one

    def ask(self, one: One | None, *, known: bool) -> None:
        assert one is not None
        self.client_connections.begin(one)
        self.client_connections.end(one, known=known)

    @property
    def closed(self) -> list[str]:
        return [one.name for one in self.all if one.closed]


def test_the_newcomer_gets_in_and_the_least_missed_goes() -> None:
    room = Room(4)
    known, stranger, silent = room.come("known"), room.come("stranger"), room.come("silent")
    room.ask(known, known=True)
    room.ask(stranger, known=False)
    room.come("new")
    room.now_s = SILENT_S
    for name, gone in (
        ("1", ["silent"]),  # it never said a word
        ("2", ["silent", "new"]),
        ("3", ["stranger", "silent", "new"]),  # 1 and 2 may be about to ask
        ("4", ["known", "stranger", "silent", "new"]),
        ("5", ["known", "stranger", "silent", "new", "1"]),
    ):
        assert room.come(name) is not None
        assert sorted(room.closed) == sorted(gone), name
        assert len(room.client_connections) == 4
    assert silent is not None and silent.closed


def test_a_request_that_runs_is_never_cut_off_for_another() -> None:
    room = Room(2)
    busy = [room.come("a"), room.come("b")]
    for one in busy:
        assert one is not None
        room.client_connections.begin(one)
    room.now_s = 100.0
    assert room.come("c") is None
    assert room.client_connections.statistics()["connections_turned_away_total"] == 1
    assert busy[0] is not None
    room.client_connections.end(busy[0], known=True)
    busy[0].sending = True  # the answer is on its way
    assert room.come("c") is None
    busy[0].sending = False
    assert room.come("c") is not None
    assert room.closed == ["a"]


def test_a_disconnected_caller_frees_its_slot() -> None:
    room = Room(1)
    for name in "abc":
        one = room.come(name)
        assert one is not None
        room.client_connections.begin(one)
        room.client_connections.leave(one)
        room.client_connections.end(one, known=True)
        assert len(room.client_connections) == 0
    assert room.closed == []


def test_the_limit_leaves_descriptors_to_the_rest_of_the_process() -> None:
    soft = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    assert descriptors_for(3) == 3
    if soft != resource.RLIM_INFINITY:
        assert descriptors_for(soft * 2) == int(soft * DESCRIPTORS_RATIO)


@scenario
async def test_silent_connections_keep_nobody_out(caplog: pytest.LogCaptureFixture) -> None:
    each_its_own = aiohttp.TCPConnector(force_close=True)
    async with (
        served(admin_token=TOKEN, admin_connections_max=4) as host,
        aiohttp.ClientSession(headers=RIGHT, connector=each_its_own) as http,
    ):
        url, address = f"http://{host.admin_address}", host.admin_address.split(":")
        silent = [await asyncio.open_connection(*address) for _ in range(9)]
        counts = (await (await http.get(f"{url}/v1/statistics")).json())["admin"]
        assert counts["connections_max"] == 4
        assert counts["connections_closed_for_others_total"] == 6
        assert await silent[0][0].read() == b""  # the first ones were closed
        # Running requests are not evicted: a new connection is refused, and that is reported.
        release = asyncio.Event()

        async def wait(*args: Any, **kwargs: Any) -> Any:
            await release.wait()
            return DEFAULT

        put = spy(host.kv, "put", side_effect=wait)
        running = [
            asyncio.ensure_future(http.put(f"{url}/v1/kv/k?timeout=60", json=1)) for _ in range(4)
        ]
        await until(lambda: put.await_count == 4)
        reader, refused = await asyncio.open_connection(*address)
        assert await reader.read() == b""
        assert "all 4 connections are busy" in caplog.text
        release.set()
        assert [answer.status for answer in await asyncio.gather(*running)] == [200] * 4
        for writer in (refused, *(writer for _, writer in silent)):
            writer.close()


@pytest.mark.runner(run=run, admin_connections_max=4)
async def test_watches_leave_room_for_others(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    watching = [await http.get(f"{url}/v1/watch") for _ in range(4)]
    assert [one.status for one in watching] == [200, 200, 200, 503]
    assert (await http.get(f"{url}/livez")).status == 200
    for one in watching:
        one.close()
