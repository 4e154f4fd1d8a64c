"""A token has exactly the permissions of its role, over HTTP and through a client."""

from __future__ import annotations

import re
from typing import Any

import aiohttp
import pytest

import quorate
from quorate.hosts.admin.server import OPERATIONS
from quorate.hosts.settings.config import make_settings
from quorate.hosts.settings.roles import ROLES, tokens_by_role
from tests.hosts.admin.real_hosts import (
    record_calls,
    served,
    spy,
)
from tests.hosts.client.cluster_support import PATIENT, Shop, hosts, ports, scenario

pytestmark = pytest.mark.sockets

TOKENS = {role: f"the-long-token-for-{role}" for role in ROLES}


@scenario
async def test_each_order_needs_its_role(caplog: pytest.LogCaptureFixture) -> None:
    async with (
        served(admin_tokens=TOKENS) as host,
        aiohttp.ClientSession(f"http://{host.admin_address}") as http,
    ):
        calls, revision = record_calls(host), host.machine.revision

        async def status(role: str, method: str, path: str) -> int:
            token = {"Authorization": f"Bearer {TOKENS.get(role)}"}
            async with http.request(method, re.sub("{.*?}", "x", path), headers=token) as answer:
                return answer.status

        for one in OPERATIONS:
            if one.method != "GET":
                assert await status("read", one.method, one.path) == 403, one.path
                if one.path.startswith(("/v1/members", "/v1/backup")):
                    assert await status("operate", one.method, one.path) == 403, one.path
        assert (calls, host.machine.revision) == ([], revision)
        assert await status("nobody", "GET", "/v1/kv") == 401
        assert [await status(role, "GET", "/v1/kv") for role in ROLES] == [200] * 3
        spy(host, "transfer_leadership", return_value="c")
        spy(host.members, "remove", return_value=None)
        assert await status("operate", "POST", "/v1/leader:transfer") == 200
        assert await status("admin", "DELETE", "/v1/members/c") == 200
    assert "with the token of operate: 200" in caplog.text and "long-token" not in caplog.text


@scenario
async def test_a_client_that_reads_changes_nothing() -> None:
    async with (
        hosts(admin_tokens=TOKENS) as cluster,
        quorate.connect(ports(cluster), token=TOKENS["operate"], **PATIENT) as writer,
        quorate.connect(ports(cluster), token=TOKENS["read"], **PATIENT) as reader,
    ):
        await writer.kv.put("k", 1)
        await writer.store("carts").put("k", 2, consistency="strong")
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
            lambda: reader.store("carts").delete("k"),
            lambda: reader.store("new").get("k"),
            lambda: reader.topic("news", messages_max=1).info(),
            lambda: anext(reader.queue("work").take()),
            lambda: reader.agents.get(Shop, "shop").note(),
        ):
            with pytest.raises(quorate.Forbidden, match="needs the role 'operate'"):
                await change()
        assert (await reader.kv.get("k"), await reader.store("carts").get("k")) == (1, 2)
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
        tokens_by_role(TOKENS["admin"], make_settings({"admin_tokens": tokens}).admin_tokens)
    assert "long-token" not in f"{refused.value} {make_settings({'admin_tokens': TOKENS})}"
