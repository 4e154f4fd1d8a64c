"""A real host follows RFC 9110 and the standard for server-sent events, and marks truncated
lists.
"""

import gzip
import zlib
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import aiohttp
import pytest

from tests.hosts.cli.support import Shell
from tests.hosts.client.cluster_support import hosts, scenario, until
from tests.hosts.server.real_hosts import patch_global
from tests.hosts.server.support import take

pytestmark = pytest.mark.sockets

CONDITIONS = (
    # If-Match, If-None-Match ("#": the present revision): GET, PUT, PUT of an absent key
    ("*", None, [200, 200, 412]),
    ('"#"', None, [200, 200, 412]),
    ("#", None, [200, 200, 412]),
    ('"a,b", "9999" ,"#"', None, [200, 200, 412]),
    ('"9998", "9999"', None, [412, 412, 412]),
    (f'W/"#", "0#", "²", "{"9" * 30}"', None, [412, 412, 412]),
    ('"#', None, [400, 400, 400]),
    (None, "*", [304, 412, 200]),
    (None, '"9999", W/"#"', [304, 412, 200]),
    (None, '"other"', [200, 200, 200]),
    ("*", "*", [304, 412, 412]),
)
UNHEEDED = (
    ("PUT /v1/kv/k", {"Content-Encoding": "gzip"}, b"not so", 400),
    ("PUT /v1/kv/k", {"Content-Encoding": "gzip"}, gzip.compress(b"123456", 0)[:-10], 400),
    ("PUT /v1/kv/k", {"Content-Encoding": "gzip"}, zlib.compress(b"1"), 400),
    ("PUT /v1/kv/k", {"Content-Encoding": "deflate"}, zlib.compress(b"1", wbits=-15), 400),
    ("PUT /v1/kv/k", {"Content-Encoding": "compress"}, b"1", 415),
    ("PUT /v1/kv/k", {"Content-Encoding": "gzip"}, gzip.compress(b"1".ljust(5 << 20)), 413),
    ("PUT /v1/kv/k", {"Content-Range": "bytes 0-0/2"}, b"1", 400),
    ("PUT /v1/kv/k", {}, b"[-1e999]", 400),
    ("PUT /v1/kv/k", {}, b'{"$map": [[1, ' * 290 + b"1" + b"]]}" * 290, (400, 413)),
    ("PUT /v1/kv/k", {}, b"[" * 700 + b"]" * 700, (400, 413)),
    ("PUT /v1/kv/k?version=0&version=1", {}, b"1", 400),
    ("PUT /v1/kv/k?version=1", {"If-None-Match": "*"}, b"1", 412),
    ("PUT /v1/kv/k?revision=0", {"If-Match": '"1"'}, b"1", 412),
    ("PUT /v1/stores/s/keys/k", {"If-None-Match": "*"}, b"1", 412),
    ("GET /v1/watch", {"Last-Event-ID": "1.³"}, None, 400),
    ("GET /v1/topics/t/watch", {"Last-Event-ID": "³"}, None, 400),
    ("DELETE /v1/leases/³", {}, None, 400),
    ("POST /v1/leases", {}, b'{"ttl": true}', 400),
    ("POST /v1/queues/q/jobs", {}, b'{"delay": 1e308}', 400),
)


@asynccontextmanager
async def served() -> AsyncIterator[tuple[Any, aiohttp.ClientSession]]:
    async with hosts(session_lease_s=600) as cluster:
        url = f"http://{cluster.hosts['a'].admin_address}"
        headers = {"Request-Timeout": "60", "Content-Type": "application/json"}
        async with aiohttp.ClientSession(url, headers=headers) as http:
            yield cluster.hosts["a"], http


@scenario
async def test_conditions_hold_or_nothing_is_written() -> None:
    async with served() as (host, http):
        for at, (match, none_match, statuses) in enumerate(CONDITIONS):
            revision = str((await host.kv.put("k", "old")).revision)
            given = {"If-Match": match, "If-None-Match": none_match}
            headers = {name: text.replace("#", revision) for name, text in given.items() if text}
            answers = [await http.get("/v1/kv/k", headers=headers)]
            for key in ("k", f"absent{at}"):
                answers.append(await http.put(f"/v1/kv/{key}", json="new", headers=headers))
                assert (await host.kv.get(key) == "new") == answers[-1].ok, given
            assert [answer.status for answer in answers] == statuses, given


@scenario
async def test_a_request_that_cannot_be_honoured_is_a_client_error(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with served() as (host, http):
        for what, headers, data, status in UNHEEDED:
            async with http.request(*what.split(), headers=headers, data=data) as answer:
                assert answer.status in (status if type(status) is tuple else [status]), (
                    what,
                    headers,
                )
                assert (await answer.json())["outcome"] == "not_applied"
        assert await host.kv.get("k") is None
        await http.put(
            "/v1/kv/k", data=zlib.compress(b"6"), headers={"Content-Encoding": "deflate"}
        )
        assert await host.kv.get("k") == 6
        await http.put("/v1/kv/k", data=gzip.compress(b"7"), headers={"Content-Encoding": "gzip"})
        assert await host.kv.get("k") == 7
        for path in ("/livez", "/v1/watch", "/v1/kv/k", "/v1/kv/absent"):
            async with http.head(path) as head, http.get(path) as got:
                assert (head.status, await head.read()) == (got.status, b"")
                for name in ("ETag", "Content-Type", "Content-Length"):
                    assert head.headers.get(name) == got.headers.get(name)
    assert "Traceback" not in caplog.text


@scenario
async def test_a_watch_without_events_misses_none_and_a_closed_one_frees_its_slot(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def next_id(answer: aiohttp.ClientResponse) -> str:
        return (await answer.content.readuntil(b"\n\n")).decode().partition("id: ")[2].strip()

    monkeypatch.setattr("quorate.hosts.server.streams.KEEPALIVE_S", 3600)
    patch_global(monkeypatch, "QUIET_S", 0.05)
    async with served() as (host, http):
        async with http.get("/v1/watch?prefix=a") as answer:
            first = await next_id(answer)
            other = await host.kv.put("b", 1)
            while float(later := await next_id(answer)) <= other.revision:
                pass
        await until(lambda: not host._admin.statistics()["watches"])
        await host.kv.put("a", "meanwhile")
        for last in (first, later):
            async with http.get("/v1/watch?prefix=a", headers={"Last-Event-ID": last}) as answer:
                assert (await take(answer, 1))[0]["data"]["value"] == "meanwhile"


@scenario
async def test_lists_say_that_there_are_more_and_go_on(capsys: pytest.CaptureFixture[str]) -> None:
    async with served() as (host, http), AsyncExitStack() as held:
        for name in ("a", "n1", "n2"):
            await held.enter_async_context(host.lock(name, ttl=600))
            await held.enter_async_context(host.election(name).campaign(1, ttl=600))
            await host.registry.register(name, 1)
        shell = Shell(capsys, host.admin_address)
        for kind in ("locks", "elections", "names"):
            assert await shell.run(kind, "n", "--limit", "1", "--timeout", "60") == 0
            assert shell.out.endswith("(more results: --after n1)\n")
            for after, name, following in (("a", "n1", "n1"), ("n1", "n2", None)):
                page = await (await http.get(f"/v1/{kind}?limit=1&after={after}")).json()
                (row,) = page[kind]
                assert (row["name"], page["after"]) == (name, following)
            assert (await http.post("/v1/leases/" + row["lease"] + "/keepalive")).ok
