"""The log and the counters record who requested what, without revealing secrets."""

import asyncio
import logging

import aiohttp
import pytest

from quorate import Host
from quorate.core.raft.members import Member
from quorate.core.telemetry.error_logging import LINES_MAX
from tests.hosts.server.real_hosts import (
    admin_log,
    hang,
    record_calls,
    run,
    spy,
)

pytestmark = pytest.mark.sockets

TOKEN = "a-token-of-enough-letters"
RIGHT = {"Authorization": f"Bearer {TOKEN}"}


def test_an_order_leaves_a_line_that_says_who_from_where_and_what(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def scenario(host: Host, http: aiohttp.ClientSession, url: str) -> None:
        added = Member("d", "127.0.0.1:7404")
        spy(host.members, "add", return_value=added)  # so that the address is never dialled
        member = {"id": "d", "address": "127.0.0.1:7404"}
        await http.put(f"{url}/v1/kv/salaries%2Fann%0A", json="a lot", headers=RIGHT)
        await http.post(f"{url}/v1/members", json=member, headers=RIGHT)
        await http.delete(f"{url}/v1/members/nobody", headers=RIGHT)

    run(scenario, admin_token=TOKEN, audit_data_writes=True)
    lines = admin_log(caplog)
    for line, start, end in zip(
        lines,
        (
            "PUT /v1/kv/salaries%2Fann%0A from 127.0.0.1:",
            "POST /v1/members id='d' address='127.0.0.1:7404' from 127.0.0.1:",
            "DELETE /v1/members/nobody from 127.0.0.1:",
        ),
        (200, 200, 404),
        strict=True,
    ):
        assert line.startswith(start), line
        assert line.endswith(f", with the token: {end}")
    assert not any(secret in line for line in lines for secret in ("a lot", TOKEN))


def test_only_administrative_changes_are_logged_by_default(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def scenario(host: Host, http: aiohttp.ClientSession, url: str) -> None:
        assert (await http.put(f"{url}/v1/kv/k", json=1)).status == 200
        await http.delete(f"{url}/v1/members/nobody")

    run(scenario)
    (line,) = admin_log(caplog)
    assert line.startswith("DELETE /v1/members/nobody from")


def test_looking_leaves_no_line(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(host: Host, http: aiohttp.ClientSession, url: str) -> None:
        for path in ("/v1/cluster", "/v1/kv", "/livez", "/metrics"):
            assert (await http.get(url + path)).status == 200

    run(scenario)
    assert admin_log(caplog) == []


def test_a_write_whose_caller_has_left_is_audited_too(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(host: Host, http: aiohttp.ClientSession, url: str) -> None:
        spy(host.kv, "put", side_effect=hang)
        assert (await http.put(f"{url}/v1/kv/k?timeout=0.05", json=1)).status == 504

    run(scenario, audit_data_writes=True)
    assert admin_log(caplog)[0].endswith("without a token: 504")


def test_refusals_are_logged_a_few_times_and_then_counted(
    caplog: pytest.LogCaptureFixture,
) -> None:
    tries = LINES_MAX + 7

    async def scenario(host: Host, http: aiohttp.ClientSession, url: str) -> None:
        calls = record_calls(host)
        wrong = {"Authorization": "Bearer a-wrong-token-that-is-long"}
        assert (await http.get(f"{url}/v1/cluster")).status == 401
        for _ in range(tries - 1):
            assert (await http.delete(f"{url}/v1/members/a", headers=wrong)).status == 401
        text = await (await http.get(f"{url}/metrics", headers=RIGHT)).text()
        assert f'quorate_admin_refused_total{{host="a"}} {tries}.0' in text
        assert calls == []

    run(scenario, admin_token=TOKEN)
    lines = admin_log(caplog)
    assert lines[0].startswith("refused: GET /v1/cluster from 127.0.0.1:")
    assert lines[0].endswith(": no token")
    assert lines[1].endswith(": a wrong token")
    assert len(lines) == LINES_MAX + 1
    assert lines[-1] == "refused: 7 more of these within 60 s"
    assert "a-wrong-token" not in caplog.text


def test_malformed_http_logs_one_line_without_a_traceback(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(host: Host, http: aiohttp.ClientSession, url: str) -> None:
        reader, writer = await asyncio.open_connection(*url.removeprefix("http://").split(":"))
        writer.write(b"GET /livez HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n")
        assert b"400" in await reader.readline()
        writer.close()

    run(scenario)
    (record,) = [one for one in caplog.records if one.name.startswith(("quorate.admin", "aiohttp"))]
    assert record.getMessage().startswith("not understood: ")
    assert record.exc_info is None
    assert record.levelno == logging.WARNING
