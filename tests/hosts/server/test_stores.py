"""Stores over HTTP: levels, receipts, sessions, conflicts, partitions and heals."""

from base64 import urlsafe_b64decode
from unittest.mock import AsyncMock, Mock

import aiohttp
import pytest

from quorate import Host
from quorate.consistency.guarantees.levels import bounded
from quorate.consistency.store.store import Store
from quorate.core.errors import NoQuorum, OutcomeUnknown, StaleReplica
from quorate.hosts.operations.stores import text_of
from quorate.hosts.server.metric_names import flatten
from tests.hosts.server.real_hosts import (
    added,
    run,
)
from tests.hosts.server.store_states import (
    open_carts,
    record_options,
    report_lag,
    report_partition,
    write_conflict,
)

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run)]

CARTS = "/v1/stores/carts"


async def test_stores_are_listed_with_their_ring_and_their_lag(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    await open_carts(host)
    report_lag(host)
    body = await (await http.get(f"{url}/v1/stores")).json()
    assert [store["name"] for store in body["stores"]] == ["carts"]
    assert body["ring"]["epoch"] == host.runtime.stores.replica.placement.ring.epoch
    assert body["peers"]["b"]["behind_updates"] == 3
    assert body["log"]["retained_bytes"] == 900


async def test_a_key_is_written_read_and_deleted_at_a_level_with_receipts(
    host: Host, http: aiohttp.ClientSession, url: str, /, monkeypatch: pytest.MonkeyPatch
) -> None:
    carts, key = await open_carts(host), f"{url}{CARTS}/keys/ann/1"
    options, index = record_options(monkeypatch), host.runtime.group.machine.applied_index
    async with http.put(f"{key}?consistency=strong", json={"qty": 2}) as answer:
        receipt = await answer.json()
        assert (receipt["achieved"], receipt["term"]) == ("strong", host.runtime.group.term)
        assert index < receipt["index"] <= host.runtime.group.machine.applied_index
        assert host.session(urlsafe_b64decode(answer.headers["Session-Token"])).token
    async with http.get(f"{key}?level=linearizable") as answer:
        body = await answer.json()
        assert (body["value"], body["level"], body["host"]) == ({"qty": 2}, "linearizable", "a")
        assert body["version"] == receipt["version"]
        assert "Session-Token" not in answer.headers
    assert (await http.put(f"{key}?wait_for=1", json={"qty": 3})).status == 400
    query = "consistency=eventual&wait_for=1&durable=true"
    assert (await http.put(f"{key}?{query}", json={"qty": 3})).status == 200
    assert options[-1] == {"consistency": "eventual", "wait_for": 1, "durable": True}
    assert await carts.get("ann/1") == {"qty": 3}
    await http.get(f"{key}?staleness_ms=200")
    assert options[-1] == {"level": bounded(ms=200)}
    assert (await http.delete(key)).status == 200
    assert (await http.get(key)).status == 404


async def test_a_session_travels_in_a_header(
    host: Host, http: aiohttp.ClientSession, url: str, /, monkeypatch: pytest.MonkeyPatch
) -> None:
    await open_carts(host)
    key, options = f"{url}{CARTS}/keys/ann", record_options(monkeypatch)
    host.session = Mock(wraps=host.session)
    first = await http.put(key, json=1, headers={"Session-Token": ""})
    assert "session" in options[-1]
    token = first.headers["Session-Token"]
    second = await http.get(f"{key}?level=session", headers={"Session-Token": token})
    host.session.assert_called_with(urlsafe_b64decode(token))
    assert (options[-1]["level"], (await second.json())["value"]) == ("session", 1)
    assert second.headers["Session-Token"] == text_of(options[-1]["session"].token)
    forged = await http.get(key, headers={"Session-Token": text_of(b"forged")})
    assert forged.status == 400
    assert (await forged.json())["type"] == "urn:quorate:problem:forged-token"
    assert (await http.get(key, headers={"Session-Token": "x"})).status == 400


async def test_keys_are_listed_in_pages(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    await open_carts(host)
    for name in ("b", "a1", "a2", "a3"):
        await http.put(f"{url}{CARTS}/keys/{name}", json=1)
    page = await (await http.get(f"{url}{CARTS}/keys?prefix=a&limit=2")).json()
    assert page == {"keys": ["a1", "a2"], "more": True, "after": "a2"}
    rest = await (await http.get(f"{url}{CARTS}/keys?prefix=a&after=a2")).json()
    assert rest == {"keys": ["a3"], "more": False, "after": None}


async def test_the_feed_of_conflicts_is_read_in_pages(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    async with added(host, "b", "voter") as b:
        await write_conflict(host, b, "ann", ({"qty": 3}, b"\x01"), resolver="lww")
        values = [{"qty": 3}, {"$bytes": "AQ=="}]
        if await host.store("carts", consistency="eventual").get("ann") == b"\x01":
            values.reverse()
    page = await (await http.get(f"{url}{CARTS}/conflicts?limit=5")).json()
    (row,) = page["conflicts"]
    assert (row["key"], [row["winner"], *row["losers"]]) == ("ann", values)
    again = await (await http.get(f"{url}{CARTS}/conflicts?after={page['next']}")).json()
    assert again == {"conflicts": [], "next": page["next"], "more": False}


async def test_promote_writes_strongly(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    await (await open_carts(host)).put("ann", 1)
    answer = await http.post(f"{url}{CARTS}/promote", json={"key": "ann"})
    assert (await answer.json())["achieved"] == "strong"
    assert (await http.post(f"{url}{CARTS}/promote", json={})).status == 400


async def test_wrong_words_reach_no_store(
    host: Host, http: aiohttp.ClientSession, url: str, /, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = f"{url}{CARTS}/keys/ann"
    carts = await open_carts(host)
    options = record_options(monkeypatch)
    for query in ("level=strong", "level=local&staleness_ms=5", "staleness_ms=0", "lvl=local"):
        assert (await http.get(f"{key}?{query}")).status == 400, query
    for query in ("consistency=linearizable", "wait_for=0", "durable=maybe", "level=local"):
        assert (await http.put(f"{key}?{query}", json=1)).status == 400, query
    assert (await http.put(key, data="not json")).status == 400
    assert (await http.get(f"{url}{CARTS}/conflicts?after=%21")).status in (200, 400)
    assert options == []
    assert await carts.keys() == []
    assert (await http.get(f"{url}/v1/stores/nope/keys/a")).status == 404


async def test_an_unavailable_consistency_level_returns_an_error(
    host: Host, http: aiohttp.ClientSession, url: str, /, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = f"{url}{CARTS}/keys/ann"
    await open_carts(host)
    for error, status, outcome in (
        (NoQuorum("2 of 3 are away"), 503, "not_applied"),
        (StaleReplica("nobody has it"), 503, "not_applied"),
        (OutcomeUnknown("wait_for was not reached"), 504, "unknown"),
    ):
        monkeypatch.setattr(Store, "put", AsyncMock(side_effect=error))
        async with http.put(key, json=1) as answer:
            assert (answer.status, (await answer.json())["outcome"]) == (status, outcome)


async def test_cuts_and_heals_are_shown(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    report_partition(host)
    body = await (await http.get(f"{url}/v1/partition")).json()
    assert (body["state"], body["unreachable"]) == ("majority_side", ["c"])
    assert body["events"][0]["kind"] == "partitioned"
    newest = await (await http.get(f"{url}/v1/partition/reports?limit=1")).json()
    (report,) = newest["reports"]
    assert [row["key"] for row in report["diverged"]] == ["ann", "likes"]
    assert report["diverged"][0]["losers"][0]["value"] == {"$bytes": "AQ=="}


async def test_every_operation_is_described(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    page = await (await http.get(f"{url}/v1/openapi.json")).json()
    for path in ("/v1/stores", f"{CARTS}/keys/{{key}}", "/v1/partition/reports"):
        assert path.replace("carts", "{store}") in page["paths"]


def test_metrics_label_caches_and_leave_vectors_out() -> None:
    statistics = {
        "caches": {"prices": {"hits_total": 3}},
        "stores": {"replica": {"actor": 77, "applied": {"77": 9}, "written": 4}},
        "replication": {"peers": {"b": {"hints_bytes": 12, "fresh_age_s": None}}},
        "partition": {"reaches_quorum": True},
    }
    assert list(flatten("quorate", statistics)) == [
        ("quorate_caches_hits_total", (("cache", "prices"),), 3.0),
        ("quorate_stores_replica_written", (), 4.0),
        ("quorate_replication_peers_hints_bytes", (("peer", "b"),), 12.0),
        ("quorate_partition_reaches_quorum", (), 1.0),
    ]
