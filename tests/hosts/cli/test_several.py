"""Commands skip dead hosts, never apply a change twice, and import little."""

import asyncio
import socket
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from quorate.core.errors import (
    InvariantBroken,
    NoQuorum,
    OutcomeUnknown,
    Refused,
    UsageError,
    WrongDataFolder,
)
from quorate.hosts.cli.client import AdminClient, Problem
from quorate.hosts.cli.main import main
from tests.hosts.client.cluster_support import scenario
from tests.hosts.server.real_hosts import (
    contents,
    override_status,
    served,
    spy,
)

pytestmark = pytest.mark.processes

ONCE = {"Idempotency-Key": "order-7"}


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.hosts.cli.client.PROBE_S", 60)


@pytest.fixture
def dead() -> Iterator[socket.socket]:
    """A port of ours on which nothing listens."""
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock


def at(sock: socket.socket) -> str:
    return f"127.0.0.1:{sock.getsockname()[1]}"


async def put(*addresses: str, **more: Any) -> Any:
    return await AdminClient(",".join(addresses), None, 60).ask("PUT", "/v1/kv/k", body=1, **more)


@scenario
async def test_dead_unready_and_unable_hosts_are_skipped(dead: socket.socket) -> None:
    async with served() as unready, served() as unable, served() as well:
        override_status(unready, leader=None)
        puts = [spy(host.kv, "put") for host in (unready, unable, well)]
        puts[1].side_effect = NoQuorum("cut off")
        await put(
            at(dead), unready.admin_address, unable.admin_address, f"dns:{well.admin_address}"
        )
        assert [one.call_count for one in puts] == [0, 1, 1]
        last = AdminClient(f"{at(dead)}, {unready.admin_address}", None, 60)
        assert (await last.ask("GET", "/v1/cluster"))["leader"] is None
        with pytest.raises(Problem, match=f"{at(dead)}.*{unable.admin_address}: cut off") as failed:
            await put(at(dead), unable.admin_address)
        assert failed.value.outcome == "not_applied"


@scenario
async def test_a_stalled_host_is_sent_no_write(
    dead: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.hosts.cli.client.PROBE_S", 0.5)
    dead.listen()
    async with served() as well:
        assert (await put(at(dead), well.admin_address))[
            "revision"
        ] == well.runtime.group.machine.revision
        assert await contents(well) == {"k": 1}
    with dead.accept()[0] as heard:
        assert b"PUT" not in heard.recv(4096)


@scenario
async def test_a_change_in_doubt_goes_on_only_under_a_request_id() -> None:
    async with served() as first, served() as second:
        first_put, second_put = spy(first.kv, "put"), spy(second.kv, "put")
        for error, headers in ((Refused("no"), ONCE), (OutcomeUnknown("lost"), {})):
            first_put.side_effect = error
            with pytest.raises(Problem, match=str(error)):
                await put(first.admin_address, second.admin_address, headers=headers)
        second_put.assert_not_called()
        await put(first.admin_address, second.admin_address, headers=ONCE)
        assert [call.kwargs["request_id"] for call in second_put.call_args_list] == ["order-7"]
        second_put.side_effect = NoQuorum("cut off")
        with pytest.raises(Problem) as failed:
            await put(first.admin_address, second.admin_address, headers=ONCE)
        assert failed.value.outcome == "unknown"


@scenario
async def test_a_watch_goes_on_at_the_next_host_with_values_of_any_size() -> None:
    async with served() as first, served() as second:
        start = first.runtime.group.machine.revision + 1
        for host in (first, second):
            assert (await host.kv.put("k", "\0" * 1_000_000)).revision == start
        await second.kv.put("k", "\u2028")
        client = AdminClient(f"{first.admin_address},{second.admin_address}", None, 60)
        events: Any = client.follow("/v1/watch", from_revision=start)
        assert len((await anext(events))[1]["value"]) == 1_000_000
        await first.kill()
        assert (await anext(events))[1]["value"] == "\u2028"
        await events.aclose()


@pytest.mark.parametrize("end", ["stop", "kill", InvariantBroken, WrongDataFolder])
@scenario
async def test_a_watch_reports_a_break_only_if_its_host_did_not_end_it(end: Any) -> None:
    async with served() as first, served() as second:
        start = first.runtime.group.machine.revision + 1
        for host in (first, second):
            await host.kv.put("k", 1)
        await second.kv.put("k", 2)
        breaks: list[Problem] = []
        client = AdminClient(f"{first.admin_address},{second.admin_address}", None, 60)
        events: Any = client.follow("/v1/watch", on_break=breaks.append, from_revision=start)
        await anext(events)
        if isinstance(end, str):
            await getattr(first, end)()
        else:
            first.runtime.on_fatal(end("injected"))
        assert (await anext(events))[1]["value"] == 2
        assert len(breaks) == (end != "stop")
        await events.aclose()


def test_unreachable_addresses_are_reported_in_one_line(
    dead: socket.socket, capsys: pytest.CaptureFixture[str]
) -> None:
    for addresses in (at(dead), f"{at(dead)},https://{at(dead)}"):
        assert main(["status", "--admin", addresses]) == 1
        assert capsys.readouterr().err.count("\n") == 1


@pytest.mark.parametrize("address", [",", "a:b", "a:70000", "a:1,:2", "[::1", "::1:7501"])
def test_an_invalid_address_is_a_usage_error(address: str) -> None:
    with pytest.raises(UsageError, match="a:7501,b:7501"):
        AdminClient(address, None, 5)


@scenario
async def test_a_command_loads_nothing_heavy() -> None:
    async with served() as host:
        words = ("-X", "importtime", "-m", "quorate", "kv", "put", "k", "null", "--timeout", "60")
        process = await asyncio.create_subprocess_exec(
            sys.executable, *words, "--admin", host.admin_address, stderr=asyncio.subprocess.PIPE
        )
        loaded = set((await process.communicate())[1].decode().split())
        assert await contents(host) == {"k": None}
    assert "http.client" in loaded
    assert not loaded & {"asyncio", "aiohttp", "lmdb", "cbor2", "logging", "rich"}
