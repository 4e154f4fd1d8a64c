"""A token has exactly the permissions of its role, over HTTP and through a client."""

import re
from fnmatch import fnmatch
from typing import Any

import aiohttp
import pytest

import quorate
from quorate.core.machine import commands
from quorate.hosts.node.disk_space.compaction import LOCK
from quorate.hosts.server.rpc.connection import CALLS
from quorate.hosts.server.server import OPERATIONS
from quorate.hosts.settings.config import make_settings
from quorate.hosts.settings.roles import ROLES, parse_tokens, tokens_by_role
from tests.hosts.client.cluster_support import PATIENT, Shop, hosts, ports, scenario
from tests.hosts.server.real_hosts import (
    record_calls,
    served,
    spy,
)
from tests.tidy.source import ROOT

pytestmark = pytest.mark.sockets

TOKENS = {role: f"the-long-token-for-{role}" for role in ROLES}
GUIDE = (ROOT / "docs/guide/security.md").read_text(encoding="utf-8")
TABLE = dict(re.findall(r"(?m)^\| `(\w+)` \| (.*) \| `--\1-token-file` \|$", GUIDE))


def role_in_guide(name: str, writes: bool) -> Any:
    for role in ("operate", "admin") if writes else ():
        if any(fnmatch(name, pattern) for pattern in re.findall("`(.*?)`", TABLE[role])):
            return role
    return "application" if writes else "read"


def test_the_guide_gives_the_role_of_every_operation() -> None:
    assert tuple(TABLE) == ROLES
    for operation in OPERATIONS:
        assert operation.needs == role_in_guide(operation.name, operation.writes), operation.name
        if operation.client and operation.needs in ("operate", "admin"):
            assert CALLS[operation.client].role == operation.needs


@pytest.mark.parametrize("role", ROLES)
@scenario
async def test_each_client_call_needs_its_role(role: Any) -> None:
    async with (
        hosts(admin_tokens=TOKENS) as cluster,
        quorate.connect(ports(cluster), token=TOKENS[role], **PATIENT) as client,
    ):
        for name, entry in CALLS.items():
            needed = role_in_guide(name.removeprefix("api."), entry.changes or entry.role != "read")
            is_allowed = ROLES.index(role) >= ROLES.index(needed)
            # No call takes these arguments, so an allowed one ends before it changes anything.
            with pytest.raises(quorate.WrongType if is_allowed else quorate.Forbidden):
                await client._parts.link.change(name, 60, *range(20))


@scenario
async def test_an_application_cannot_change_what_the_hosts_own() -> None:
    token = TOKENS["application"]
    async with (
        hosts(admin_tokens=TOKENS) as cluster,
        quorate.connect(ports(cluster), token=token, **PATIENT) as client,
        aiohttp.ClientSession(
            f"http://{ports(cluster)}", headers={"Authorization": f"Bearer {token}"}
        ) as http,
    ):
        link, lease = client._parts.link, cluster.hosts["a"].runtime.agents.host_lease.lease
        await client.agents.get(Shop, "shop").note(1)
        for change in (
            lambda: link.change("group.propose", 60, commands.lease_revoke(lease)),
            lambda: link.change("group.propose", 60, commands.lease_grant(5000, lease)),
            lambda: link.change("leases.renew", 60, [lease]),
            lambda: client.request("leases.revoke", lease=str(lease)),
            lambda: client.lock(LOCK).acquire(),
            lambda: client.runs.set_retention(60),
        ):
            with pytest.raises(quorate.Forbidden):
                await change()
        put = commands.put("k", b"\x01", ns="quorate.runs.settings")
        for command in (put, commands.txn([], [put])):
            with pytest.raises(quorate.UsageError, match="quorate's own"):
                await link.change("group.propose", 60, command)
        with pytest.raises(quorate.UsageError, match="quorate's own"):
            await client.store("quorate.agents", consistency="eventual").put("k", 1)
        for path, status in (
            (f"/v1/leases/{lease}", 403),
            ("/v1/stores/quorate.agents/keys/k", 400),
            ("/v1/kv/a?namespace=quorate.admin", 400),
        ):
            assert (await http.delete(path)).status == status, path


@scenario
async def test_each_order_needs_its_role(caplog: pytest.LogCaptureFixture) -> None:
    async with (
        served(admin_tokens=TOKENS) as host,
        aiohttp.ClientSession(f"http://{host.admin_address}") as http,
    ):
        calls, revision = record_calls(host), host.runtime.group.machine.revision

        async def status(role: str, method: str, path: str) -> int:
            token = {"Authorization": f"Bearer {TOKENS.get(role)}"}
            async with http.request(method, re.sub("{.*?}", "x", path), headers=token) as answer:
                return answer.status

        for one in OPERATIONS:
            for role in ROLES[: ROLES.index(role_in_guide(one.name, one.writes))]:
                assert await status(role, one.method, one.path) == 403, (role, one.path)
        assert (calls, host.runtime.group.machine.revision) == ([], revision)
        assert await status("nobody", "GET", "/v1/kv") == 401
        assert [await status(role, "GET", "/v1/kv") for role in ROLES] == [200] * len(ROLES)
        spy(host, "transfer_leadership", return_value="c")
        spy(host.members, "remove", return_value=None)
        assert await status("operate", "POST", "/v1/leader:transfer") == 200
        assert await status("admin", "DELETE", "/v1/members/c") == 200
    assert "with the token of operate: 200" in caplog.text and "long-token" not in caplog.text


@scenario
async def test_a_client_that_reads_changes_nothing() -> None:
    async with (
        hosts(admin_tokens=TOKENS) as cluster,
        quorate.connect(ports(cluster), token=TOKENS["application"], **PATIENT) as writer,
        quorate.connect(ports(cluster), token=TOKENS["read"], **PATIENT) as reader,
    ):
        await writer.kv.put("k", 1)
        await writer.store("carts", consistency="eventual").put("k", 2, consistency="strong")
        job = await writer.queue("work").put(3)
        for change in (
            lambda: reader.kv.put("k", 0),
            lambda: reader.kv.cas("k", 0, version=1),
            lambda: reader.kv.increment("k"),
            lambda: reader.kv.sequence("numbers").next(),
            lambda: reader.lock("l").acquire(),
            lambda: reader.limit("calls", 10, per=1).take(),
            lambda: reader.barrier("b", 2).wait(),
            lambda: reader.registry.register("name", 1),
            lambda: reader.store("carts", consistency="eventual").delete("k"),
            lambda: reader.store("new", consistency="eventual").get("k"),
            lambda: reader.topic("news", messages_max=1).info(),
            lambda: anext(reader.queue("work").take()),
            lambda: reader.agents.get(Shop, "shop").note(),
        ):
            with pytest.raises(quorate.Forbidden, match="needs the role 'application'"):
                await change()
        assert (
            await reader.kv.get("k"),
            await reader.store("carts", consistency="eventual").get("k"),
        ) == (1, 2)
        assert (await reader.queue("work").get(job.id)).status == "waiting"
        assert (await reader.topic("news").info())["messages_max"] > 1


@pytest.mark.parametrize(
    ("tokens", "why"),
    [
        ({TOKENS["read"]: "read"}, "must be roles"),
        ({"read": "long-token"}, "at least 16"),
        ({"read": TOKENS["admin"]}, "the same token"),
        ({"admin": TOKENS["read"]}, "keep one"),
        ({**TOKENS, "read": 7}, "to quoted strings"),
        (TOKENS["read"], "to quoted strings"),
    ],
)
def test_wrong_tokens_are_refused_and_not_shown(tokens: Any, why: str) -> None:
    with pytest.raises(quorate.ConfigError, match=why) as refused:
        settings = make_settings({"admin_tokens": tokens})
        parse_tokens(tokens_by_role(TOKENS["admin"], settings.admin_tokens))
    assert "long-token" not in f"{refused.value} {make_settings({'admin_tokens': TOKENS})}"
