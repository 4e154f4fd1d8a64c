"""A name is always a single path segment, so a command affects only what it names."""

import asyncio
import random
import re
from pathlib import Path

import aiohttp
import pytest
from aiohttp.test_utils import make_mocked_request

from quorate import Host
from quorate.core.errors import UsageError
from quorate.hosts.cli.api_urls import base, path
from quorate.hosts.cli.client import AdminClient, Problem
from quorate.hosts.server.server import OPERATIONS, application
from tests.hosts.server.real_hosts import (
    contents,
    record_calls,
    run,
)

pytestmark = pytest.mark.processes

PARTS = (
    *("a", "b", "/", "//", ".", "..", "../", "/..", "%", "%2F", "%2e%2e", "%25", "%zz", "+", " "),
    *(
        "\n",
        "\r\n",
        "\t",
        "\0",
        "\x1b[2K",
        "\x7f",
        "\x85",
        "\u2028",
        "?",
        "?x=1",
        "#",
        "&",
        ";",
        "=",
    ),
    *(
        "{",
        "}",
        "{key}",
        ":",
        "@",
        "\\",
        '"',
        "'",
        "*",
        "ö",
        "e\u0301",
        "日本",
        "😀",
        "\ufeff",
        "members",
    ),
)
AWKWARD_NAMES = (
    *("..", ".", "...", "/", "//", "a/../b", "../members/c", "a//b", "/a", "a/", "a\nb", "\n"),
    *("%2F", "%", "a%2Fb", "a%252Fb", "?", "#", " ", "a b", "ö/ü", "a/state", "keys", "a/call"),
)


def names(seed: int, count: int) -> list[str]:
    """Problematic names, and others built from problematic parts."""
    rng = random.Random(seed)
    made = ("".join(rng.choices(PARTS, k=rng.randint(1, 6))) for _ in range(count))
    return [*AWKWARD_NAMES, *made]


@pytest.mark.runner(run=asyncio.run)
async def test_every_name_reaches_the_operation_that_was_asked_for(tmp_path: Path) -> None:
    app = application(Host("a", data=tmp_path))
    template = make_mocked_request("GET", "/")  # slow to make, so it is cloned
    rng = random.Random(12)
    with_names = [operation for operation in OPERATIONS if "{" in operation.path]
    assert len(with_names) > 15
    for operation in with_names:
        parts = operation.path.removeprefix("/v1/").split("/")
        for name in names(7, 60):
            given = {
                re.sub(r"\W", "", part): name if rng.random() < 0.8 else rng.choice(AWKWARD_NAMES)
                for part in parts
                if part.startswith("{")
            }
            asked = path(*(given.get(re.sub(r"\W", "", p), p) for p in parts))
            request = template.clone(method=operation.method, rel_url=asked)
            found = await app.router.resolve(request)
            assert found.route.name == operation.identifier, asked
            assert dict(found) == given, asked


@pytest.mark.runner(run=run)
async def test_a_key_is_written_read_and_deleted_and_no_other(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    everything = dict.fromkeys(names(3, 150))
    async with AdminClient(url, None, 5) as client:
        for key in everything:
            await client.ask("PUT", path("kv", key), body=key)
        left = {key: key for key in everything}
        assert await contents(host) == left
        for key in everything:
            assert (await client.ask("GET", path("kv", key)))["value"] == key
            await client.ask("DELETE", path("kv", key))
            del left[key]
            assert await contents(host) == left


@pytest.mark.runner(run=run)
async def test_a_key_that_climbs_does_not_leave_its_noun(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    await host.kv.put("b", "precious")
    calls = record_calls(host)
    async with AdminClient(url, None, 5) as client:
        await client.ask("DELETE", path("kv", "../members/c"))
        await client.ask("PUT", path("kv", "a/../b"), body="x")
        with pytest.raises(Problem, match=r"carts/\.\./"):
            await client.ask("GET", path("stores", "carts/../", "keys", "k"))
    assert [(name, args[0]) for name, args, _ in calls] == [
        ("delete", "../members/c"),
        ("put", "a/../b"),
    ]
    assert await contents(host) == {"b": "precious", "a/../b": "x"}


def test_a_path_argument_that_names_nothing_is_refused() -> None:
    for name in ("", "\udcff"):
        with pytest.raises(UsageError):
            path("kv", name)

    async def scenario(host: Host, http: aiohttp.ClientSession, url: str) -> None:
        calls = record_calls(host)
        reader, writer = await asyncio.open_connection(*url.removeprefix("http://").split(":"))
        for target in ("/v1/kv/%ff", "/v1/kv/a#b", "/v1/kv?prefix=%ff"):
            writer.write(f"GET {target} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode())
            assert b" 400 " in await reader.readline(), target
            await reader.readuntil(b"}\n")
        writer.close()
        assert calls == []

    run(scenario)


def test_an_address_says_how_it_is_asked() -> None:
    asked = {"a:1": "http://a:1", "http://a:1/": "http://a:1", "https://[::1]:1": "https://[::1]:1"}
    assert {address: base(address) for address in asked} == asked
    assert base("a:1", tls=True) == base("https://a:1", tls=True) == "https://a:1"
    for address, tls in (("ftp://a:1", False), ("http://a:1", True)):
        with pytest.raises(UsageError, match="a:1"):
            base(address, tls=tls)
