"""Cluster, members, names, locks, snapshots, probes and metrics."""

from typing import Any

import aiohttp
import pytest

from quorate import Host
from quorate.core.errors import InvariantBroken
from tests.hosts.client.cluster_support import until
from tests.hosts.server.real_hosts import (
    added,
    override_status,
    run,
    served,
    spy,
)

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run)]


def report_member_lag(host: Host, member_id: str, entries: int) -> None:
    """Freeze the members in the host's status, with one of them behind by `entries`."""
    status = host.status()
    for member in status["members"]:
        if member["id"] == member_id:
            member["match_index"] = status["last_index"] - entries
    override_status(host, members=status["members"], last_index=status["last_index"])


async def test_the_cluster_is_shown_with_lag_and_where_the_leader_is_administered(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    async with added(host, "b") as b:
        report_member_lag(host, "b", 2)
        body = await (await http.get(f"{url}/v1/cluster")).json()
        assert [(m["id"], m["lag"], m["admin"]) for m in body["members"]] == [
            ("a", 0, host.admin_address),
            ("b", 2, b.admin_address),
        ]
        await b.kv.get("any key")  # b has now applied the announcement of a
        body = await (await http.get(f"http://{b.admin_address}/v1/cluster")).json()
        assert (body["leader"], body["leader_admin"]) == ("a", host.admin_address)
        await until(lambda: host.runtime.mesh.rtt("b") is not None)
        reach = await (await http.get(f"{url}/v1/cluster/reachability")).json()
        assert reach["a"]["b"]["rtt_ms"] > 0


async def test_members_come_and_go_and_the_leadership_is_handed_over(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    async with served("b", join=True) as b, served("d", join=True) as d:
        voter = {"id": "b", "address": b.address}
        answer = await http.post(f"{url}/v1/members", json=voter)
        assert (await answer.json())["role"] == "voter"
        learner = {"id": "d", "address": d.address, "role": "learner"}
        assert (await http.post(f"{url}/v1/members", json=learner)).status == 200
        assert [member.role for member in host.members.list()] == ["voter", "voter", "learner"]
        moved = {"address": d.address.replace("127.0.0.1", "localhost")}
        answer = await http.put(f"{url}/v1/members/d/address", json=moved)
        assert await answer.json() == {"id": "d", **moved}
        assert (await http.put(f"{url}/v1/members/d/address", json={})).status == 400
        assert (await http.delete(f"{url}/v1/members/d")).status == 200
        assert (await http.delete(f"{url}/v1/members/nobody")).status == 404
        answer = await http.post(f"{url}/v1/leader:transfer", json={"to": "b"})
        assert (await answer.json())["leader"] == "b"
        await host.kv.put("the new leader has committed", True)
        assert (await (await http.post(f"{url}/v1/leader:transfer")).json())["leader"] == "a"


async def test_an_order_with_a_wrong_field_is_refused(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    add = spy(host.members, "add", return_value=None)
    for body in ({}, {"id": "d"}, {"id": 4, "address": "x:1"}, {"idd": "d"}, [], "text"):
        assert (await http.post(f"{url}/v1/members", json=body)).status == 400
    wrong_role = {"id": "d", "address": "x:1", "role": "king"}
    assert (await http.post(f"{url}/v1/members", json=wrong_role)).status == 400
    add.assert_not_called()


async def test_names_locks_elections_and_snapshots_are_listed(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    async def get(path: str) -> Any:
        return await (await http.get(f"{url}/v1/{path}")).json()

    for name in ("basket:7", "cart/7", "cart:6", "cart:7", "cart:87"):
        await host.registry.register(name, b"\x01")
    page = await get("names?prefix=cart:&pattern=*7&limit=1")
    (row,) = page.pop("names")
    assert (row["name"], row["value"]) == ("cart:7", {"$bytes": "AQ=="})
    assert page == {"more": True, "after": "cart:7"}
    assert (await get("names/cart/7"))["name"] == "cart/7"
    assert (await http.get(f"{url}/v1/names/cart/9")).status == 404
    async with host.lock("rebuild") as lock, host.election("cron").campaign(1) as leading:
        assert (await get("locks"))["locks"][0]["token"] == lock.token
        assert (await get("elections"))["elections"][0]["term"] == leading.term
    applied = host.runtime.group.machine.applied_index
    made = await (await http.post(f"{url}/v1/snapshots")).json()
    assert made["index"] >= applied
    assert (await get("snapshots"))["snapshots"] == [made]


async def test_a_host_is_ready_only_while_it_can_serve(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    assert (await http.get(f"{url}/readyz")).status == 200
    override_status(host, leader=None)
    async with http.get(f"{url}/readyz") as answer:
        assert answer.status == 503
        assert "no leader" in (await answer.json())["detail"]
    override_status(host)
    host._on_fatal(InvariantBroken("its digest differs"))
    async with http.get(f"{url}/readyz") as answer:
        assert answer.status == 503
        assert "its digest differs" in (await answer.json())["detail"]
    assert (await http.get(f"{url}/livez")).status == 200
    overview = await (await http.get(f"{url}/v1/overview")).json()
    assert overview["hosts"][0]["states"] == ["out of service"]


async def test_metrics_carry_status_and_statistics_with_labels(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    members = [{"id": "b", "match_index": 9}]
    override_status(host, term=3, leader="b", last_index=11, members=members)
    host.statistics = lambda: {
        "wire": {"peers": {"b": {"frames_total": 7, "rtt_ms": 0.5, "state": "up"}}},
        "proposer": {"applied_total": 5, "waiting": 2},
    }
    text = await (await http.get(f"{url}/metrics")).text()
    assert 'quorate_term{host="a"} 3.0' in text
    assert 'quorate_is_leader{host="a"} 0.0' in text
    assert 'quorate_member_lag_entries{host="a",member="b"} 2.0' in text
    assert 'quorate_wire_peers_frames_total{host="a",peer="b"} 7.0' in text
    assert "# TYPE quorate_wire_peers_frames_total counter" in text
    assert 'quorate_proposer_waiting{host="a"} 2.0' in text
    assert not [line for line in text.splitlines() if "state" in line and "# HELP" not in line]


async def test_metrics_say_when_certificates_end_and_that_new_files_are_not_used(
    host: Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    assert "quorate_certificate" not in await (await http.get(f"{url}/metrics")).text()
    about = {"own_ends_at": 2e9, "authority_ends_at": None, "renewals": 1, "problem": "torn"}
    override_status(host, certificates=about)
    text = await (await http.get(f"{url}/metrics")).text()
    name = "quorate_certificate_ends_timestamp_seconds"
    assert f'{name}{{certificate="own",host="a"}} 2e+09' in text
    assert 'certificate="authority"' not in text
    assert 'quorate_certificate_files_refused{host="a"} 1.0' in text


def test_two_hosts_in_one_process_do_not_share_metrics() -> None:
    async def scenario(host: Host, http: aiohttp.ClientSession, url: str) -> None:
        assert "quorate_term" in await (await http.get(f"{url}/metrics")).text()

    run(scenario)
    run(scenario)
