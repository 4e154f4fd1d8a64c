"""The admin API over HTTPS, and the CLI as its client."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from quorate.core.errors import ConfigError, NotLeader
from quorate.core.wire.auth import MutualTls
from quorate.hosts.cli.client import AdminClient, Problem
from quorate.hosts.node.host import Host
from quorate.hosts.node.membership.client_redirect import ADMIN_NAMESPACE
from quorate.hosts.settings.config import TlsFiles
from tests.certificates import dev_certificates
from tests.hosts.server.real_hosts import (
    admin_log,
    announce,
    contents,
    record_calls,
    served,
    spy,
)
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.sockets

TOKEN = "a-token-of-enough-letters"


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> MutualTls:
    return dev_certificates(tmp_path_factory.mktemp("tls"), ["localhost"])["localhost"]


def over_https(scenario: Callable[[Host], Awaitable[None]], files: MutualTls) -> None:
    async def whole() -> None:
        tls = TlsFiles(str(files.cert), str(files.key))
        async with served(admin="localhost:0", admin_token=TOKEN, admin_tls=tls) as host:
            await scenario(host)

    run_real(whole())


@pytest.mark.runner(run=over_https, forward=["files"])
async def test_the_command_asks_by_https_whom_it_can_believe(
    host: Host, /, files: MutualTls
) -> None:
    assert host.admin_address.startswith("https://localhost:")
    for address in (host.admin_address, host.admin_address.removeprefix("https://")):
        async with AdminClient(address, TOKEN, 30, str(files.ca)) as client:
            assert (await client.ask("GET", "/v1/cluster"))["host"] == "a"
            counts = (await client.ask("GET", "/v1/statistics"))["admin"]
            assert counts["certificates"]["own_ends_at"] > 0
    async with AdminClient(host.admin_address, TOKEN, 30) as client:
        with pytest.raises(Problem, match="pass --ca with the CA file") as refused:
            await client.ask("PUT", "/v1/kv/k", body=1)
        assert refused.value.outcome == "not_applied"
    async with AdminClient(host.admin_address.replace("https", "http"), TOKEN, 30) as client:
        with pytest.raises(Problem, match="if it serves HTTPS"):
            await client.ask("GET", "/v1/cluster")
    assert await contents(host) == {}


def test_a_failed_tls_handshake_logs_one_line(
    files: MutualTls, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario(host: Host) -> None:
        number = int(host.admin_address.rpartition(":")[2])
        reader, writer = await asyncio.open_connection("localhost", number)
        writer.write(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b"HTTP" not in await reader.read()
        writer.close()

    over_https(scenario, files)
    (line,) = admin_log(caplog)
    assert line.startswith("refused: a connection from ") and "could not be established" in line


@pytest.mark.runner(run=over_https, forward=["files"])
async def test_the_token_never_follows_a_leader_into_clear_text(
    host: Host, /, files: MutualTls
) -> None:
    async with served("b", admin_token=TOKEN) as in_clear:
        calls = record_calls(in_clear)
        await announce(host, "b", in_clear.admin_address)
        spy(host, "transfer_leadership", side_effect=NotLeader("b leads", leader="b"))
        async with AdminClient(host.admin_address, TOKEN, 30, str(files.ca)) as client:
            with pytest.raises(Problem, match="b leads") as refused:
                await client.ask("POST", "/v1/leader:transfer")
        assert refused.value.body["leader"]["admin"] == in_clear.admin_address
        assert calls == []


@pytest.mark.runner(run=run_real)
async def test_a_host_tells_the_others_that_its_api_speaks_https(
    files: MutualTls, tmp_path: Path
) -> None:
    tls = TlsFiles(str(files.cert), str(files.key))
    settings = {"admin": "localhost:0", "admin_token": TOKEN, "admin_tls": tls, **FAST}
    async with Host("a", data=tmp_path / "a", **settings) as host:
        address = host.admin_address
        assert address is not None
        async for change in host.kv.namespace(ADMIN_NAMESPACE, reserved=True).watch(
            "a", from_revision=1
        ):
            assert (change.key, change.value) == ("a", address)
            break
        async with AdminClient(address, TOKEN, 30, str(files.ca)) as client:
            assert (await client.ask("GET", "/v1/cluster"))["leader_admin"] == address


@pytest.mark.parametrize(
    ("tls", "settings", "why"),
    [
        (TlsFiles("a.pem", "a.key"), {}, "there is no admin API"),
        (TlsFiles("a.pem", "a.key", "ca.pem"), {"admin": "127.0.0.1:0"}, "no authority"),
    ],
)
def test_files_that_would_guard_nothing_are_refused(
    tls: TlsFiles, settings: dict[str, str], why: str, tmp_path: Path
) -> None:
    with pytest.raises(ConfigError, match=why):
        Host("a", data=tmp_path / "a", admin_tls=tls, **settings)


def test_unreadable_tls_files_are_reported_at_startup(tmp_path: Path) -> None:
    tls = TlsFiles("missing.pem", "missing.key")
    with pytest.raises(ConfigError, match=r"missing\.pem"):
        settings = {"admin": "localhost:0", "admin_token": TOKEN, "admin_tls": tls}
        asyncio.run(Host("a", data=tmp_path / "a", listen="127.0.0.1:0", **settings).start())
