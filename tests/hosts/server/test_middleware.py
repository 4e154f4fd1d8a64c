"""Authentication, deadlines and error responses of the admin API."""

import asyncio
import inspect
import time
from typing import Any

import aiohttp
import pytest

from quorate import Host
from quorate.core import errors
from quorate.core.errors import ConfigError, NoQuorum, OutcomeUnknown, QuorateError, Unavailable
from quorate.hosts.operations.problems import problem, status_of
from quorate.hosts.server.middleware import is_loopback, without_port
from quorate.hosts.server.server import OPERATIONS
from tests.hosts.server.real_hosts import (
    announce,
    hang,
    override_status,
    record_calls,
    run,
    served,
    spy,
)

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run)]

TOKEN = "a-token-of-enough-letters"


async def start(**settings: Any) -> None:
    async with served(**settings):
        pass


def test_beyond_loopback_there_is_no_server_without_a_token() -> None:
    with pytest.raises(ConfigError, match="no token"):
        asyncio.run(start(admin="0.0.0.0:0"))
    with pytest.raises(ConfigError, match="16 printable"):
        asyncio.run(start(admin_token="short"))


def test_beyond_loopback_tokens_need_tls_or_a_proxy(monkeypatch) -> None:
    monkeypatch.setattr("quorate.hosts.server.server.is_loopback", lambda _: False)
    with pytest.raises(ConfigError, match=r"plain HTTP.*--admin-tls-cert.*--admin-tls-proxy"):
        asyncio.run(start(admin_token=TOKEN))
    asyncio.run(start(admin_token=TOKEN, admin_tls_proxy=True))


def test_a_bad_address_says_what_it_should_look_like() -> None:
    for address in ("7501", "127.0.0.1", "127.0.0.1:x", "127.0.0.1:99999", ":7501"):
        with pytest.raises(ConfigError, match="host:port"):
            asyncio.run(start(admin=address))


async def test_an_address_in_use_says_so(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    with pytest.raises(ConfigError, match="cannot be used"):
        await start(admin=host.admin_address)


@pytest.mark.runner(run=run, admin_token=TOKEN)
async def test_the_token_opens_everything_and_probes_need_none(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    for headers in ({}, {"Authorization": "Bearer wrong"}, {"Authorization": TOKEN}):
        for path in ("/v1/cluster", "/metrics", "/v1/kv/k", "/nowhere"):
            async with http.get(url + path, headers=headers) as answer:
                assert answer.status == 401, path
                assert answer.headers["WWW-Authenticate"] == "Bearer"
    assert (await http.get(f"{url}/livez")).status == 200
    assert (await http.get(f"{url}/readyz")).status == 200
    right = {"Authorization": f"Bearer {TOKEN}"}
    assert (await http.get(f"{url}/v1/cluster", headers=right)).status == 200


@pytest.mark.runner(run=run, admin_token=TOKEN)
async def test_the_scheme_is_read_in_any_case_and_a_token_that_is_no_text_is_a_wrong_one(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    given = {
        f"bearer {TOKEN}".encode(): 200,
        f"BEARER  {TOKEN} ".encode(): 200,
        f"Basic {TOKEN}".encode(): 401,
        f"Bearer{TOKEN}".encode(): 401,
        b"Bearer \xe9": 401,
        f"Bearer {TOKEN}é".encode(): 401,
        b"Bearer ": 401,
    }
    reader, writer = await asyncio.open_connection(*url.removeprefix("http://").split(":"))
    for header, status in given.items():
        request = b"GET /v1/locks HTTP/1.1\r\nHost: a\r\nAuthorization: " + header
        writer.write(request + b"\r\n\r\n")
        assert int((await reader.readline()).split()[1]) == status, header
        await reader.readuntil(b"}\n")
    writer.close()


async def test_a_browser_page_of_elsewhere_cannot_reach_a_host_on_loopback(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    calls = record_calls(host)
    foreign = {"Origin": "http://example.test"}
    async with http.post(f"{url}/v1/leader:transfer", headers=foreign) as answer:
        assert answer.status == 403
    async with http.get(f"{url}/v1/cluster", headers={"Host": "example.test"}) as answer:
        assert answer.status == 403
    assert calls == []


def test_a_host_header_is_read_without_trusting_it() -> None:
    for text in ("127.0.0.1", "127.0.0.1:7501", "localhost:1", "[::1]", "[::1]:7501"):
        assert is_loopback(without_port(text)), text
    for text in ("", "[", "]:1", "127.0.0.1.example.test", "example.test:80", "10.0.0.1", "::1:x"):
        assert not is_loopback(without_port(text)), text


async def test_an_error_says_its_outcome_and_where_to_try_next(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    await announce(host, "b", "127.0.0.1:7502")
    override_status(host, leader="b")
    put = spy(host.kv, "put", side_effect=NoQuorum("2 of 3 are away"))
    async with http.put(f"{url}/v1/kv/k", json=1) as answer:
        assert answer.status == 503
        assert answer.headers["Retry-After"] == "1"
        body = await answer.json()
    assert body["outcome"] == "not_applied"
    assert body["leader"] == {"host": "b", "admin": "127.0.0.1:7502"}
    put.side_effect = Unavailable("not a voter yet", outcome="applied")
    async with http.put(f"{url}/v1/kv/k", json=1) as answer:
        assert answer.status == 504
        assert (await answer.json())["outcome"] == "applied"
    override_status(host, leader=None)
    put.side_effect = OutcomeUnknown("no answer", leader="c")
    async with http.put(f"{url}/v1/kv/k", json=1) as answer:
        assert answer.status == 504
        body = await answer.json()
    assert body["outcome"] == "unknown"
    assert body["leader"] == {"host": "c"}


async def test_a_host_that_never_answers_does_not_hold_its_caller(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    spy(host.kv, "put", side_effect=hang)
    spy(host.kv, "get_record", side_effect=hang)
    async with http.put(f"{url}/v1/kv/k?timeout=0.05", json=1) as answer:
        assert answer.status == 504
        assert (await answer.json())["outcome"] == "unknown"
    async with http.get(f"{url}/v1/kv/k?timeout=0.05") as answer:
        assert answer.status == 504
        assert (await answer.json())["outcome"] == "not_applied"


async def test_a_slow_request_keeps_its_timeout_after_the_machine_was_suspended(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    put = host.kv.put

    async def slow_put(*args, **options):
        await asyncio.sleep(0.2)  # tidy-ok: the request must outlast a sweep of the deadlines
        return await put(*args, **options)

    spy(host.kv, "put", side_effect=slow_put)
    assert host.runtime.clock.monotonic() > time.monotonic() + 3600  # see `fair_time`
    async with http.put(f"{url}/v1/kv/k?timeout=30", json=1) as answer:
        assert answer.status == 200


async def test_an_unexpected_error_tells_no_secrets_and_does_not_claim_to_know(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    spy(host.kv, "put", side_effect=RuntimeError("secret"))
    async with http.put(f"{url}/v1/kv/k", json=1) as answer:
        assert answer.status == 500
        body = await answer.json()
    assert body["outcome"] == "unknown"
    assert "secret" not in str(body)


async def test_unknown_places_and_methods_are_problems_too(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    async with http.get(f"{url}/v2/x") as answer:
        assert answer.status == 404
        assert answer.content_type == "application/problem+json"
    async with http.post(f"{url}/v1/cluster") as answer:
        assert answer.status == 405
        assert "GET" in answer.headers["Allow"]


async def test_an_upload_that_expects_100_continue_is_stored(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    async with asyncio.timeout(5), http.put(f"{url}/v1/kv/k", json=7, expect100=True) as answer:
        assert answer.status == 200
    assert await host.kv.get("k") == 7
    for expectation, status in (("", 200), ("a miracle", 417)):
        async with http.get(f"{url}/v1/kv/k", headers={"Expect": expectation}) as answer:
            assert (answer.status, answer.headers["Server"]) == (status, "quorate")


@pytest.mark.parametrize(
    ("path", "caching"),
    [
        ("v1/kv/small", "no-cache"),
        ("v1/kv/sent-in-chunks", "no-cache"),
        ("v2/x", "no-cache"),
        ("v1/watch?prefix=a", "no-store"),
        ("v1/backup", "no-store"),
    ],
)
async def test_every_kind_of_response_has_the_common_headers(
    host: Host, http: aiohttp.ClientSession, url: str, /, path: str, caching: str
) -> None:
    await host.kv.put("small", 1)
    await host.kv.put("sent-in-chunks", "x" * 200_000)
    send = http.post if path == "v1/backup" else http.get
    async with send(f"{url}/{path}", headers={"X-Correlation-ID": "order-7"}) as answer:
        assert answer.headers.getall("Server") == ["quorate"]
        assert answer.headers["X-Content-Type-Options"] == "nosniff"
        assert answer.headers["Cache-Control"] == caching
        assert answer.headers["X-Correlation-ID"] == "order-7"


def test_every_error_has_a_status_and_keeps_its_outcome() -> None:
    kinds = [
        kind
        for _, kind in inspect.getmembers(errors, inspect.isclass)
        if issubclass(kind, QuorateError)
    ]
    assert len(kinds) > 20
    for kind in kinds:
        made = kind("text")
        assert 400 <= status_of(made) < 600 or kind is errors.RunStarted
        assert problem(made)["outcome"] == made.outcome
    assert problem(errors.OutcomeUnknown("late", request_id="r-1"))["request_id"] == "r-1"
    assert problem(errors.RunStarted("it goes on", run="r-2"))["run"] == "r-2"


async def test_the_page_describes_exactly_what_is_served(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    page = await (await http.get(f"{url}/v1/openapi.json")).json()
    described = {
        (method.upper(), path) for path, methods in page["paths"].items() for method in methods
    }
    assert described == {(o.method, o.path.replace("+}", "}")) for o in OPERATIONS}
    identifiers = [m["operationId"] for p in page["paths"].values() for m in p.values()]
    assert len(set(identifiers)) == len(identifiers)
    for path, methods in page["paths"].items():
        for described_method in methods.values():
            named = {p["name"] for p in described_method["parameters"] if p["in"] == "path"}
            assert all(f"{{{name}}}" in path for name in named)
            assert path.count("{") == len(named)
