"""quorate works if the program makes all imports lazy, and a running host imports none of it."""

import ast
import subprocess
import sys

import pytest

import quorate
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes
HOST = """
import asyncio, json, sys, urllib.request
from dataclasses import dataclass
import quorate

@dataclass
class Item:
    name: str

class Shop(quorate.Agent):
    async def shout(self, item: Item) -> Item:
        return Item(item.name.upper())

    @quorate.durable
    async def order(self, item: Item) -> str:
        return await quorate.step("pack", str.title, item.name)

def loaded():
    return {name for name in sys.modules if name.startswith("quorate.")}

def http_get(address, path):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}{path}", timeout=60) as response:
        return response.read()

async def output_of(*words):
    command = sys.executable, "-X", "lazy_imports=" + sys.get_lazy_imports(), *words
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    return (await process.communicate())[0].decode().strip()

async def main():
    local = {"listen": "127.0.0.1:0", "admin": "127.0.0.1:0"}
    async with quorate.Host.open(sys.argv[1], timeout_s=60, **local) as host:
        started, admin = loaded(), host.admin_address
        host.agents.register(Shop)
        await host.agents.ready(60)
        assert await host.agents.get(Shop, "shop").order(Item("tea")) == "Tea"
        await host.kv.put("tea", 250)
        assert b"quorate_" in await asyncio.to_thread(http_get, admin, "/metrics")
        assert json.loads(await asyncio.to_thread(http_get, admin, "/v1/kv/tea"))["value"] == 250
        assert await output_of("-m", "quorate", "kv", "get", "tea", "--admin", admin) == "250"
        assert await output_of("-c", sys.argv[2], admin) == "250 TEA 2 job CompareFailed"
        await host.backup(sys.argv[1] + ".backup")
        assert json.loads(await asyncio.to_thread(http_get, admin, "/v1/limits")) is not None
        print(sorted(loaded() - started))

asyncio.run(main())
"""
SYNC_CLIENT = """
import sys
import quorate.sync

with quorate.sync.connect(sys.argv[1], timeout=60) as client:
    tea = client.kv.get("tea")
    try:
        client.kv.cas("tea", 0, expected=1)
    except quorate.QuorateError as error:
        refusal = type(error).__name__
    client.store("visits").g_counter("all").increment(2)
    visits = client.store("visits").g_counter("all").value()
    name = client.agents.get("shop").shout({"name": "tea"})["name"]
    client.queue("mail").put("job")
    with client.lock("deploy"):
        print(tea, name, visits, next(client.queue("mail").take()).value, refusal)
"""
PACKAGE = """
import pydoc, sys
from unittest import mock
import quorate

assert "Start with one of these" in pydoc.render_doc(quorate) and "Host" in dir(quorate)
assert not hasattr(quorate, "Hots") and "quorate.core.errors" not in sys.modules
with mock.patch("quorate.Retry", autospec=True):
    assert hasattr(quorate.Retry, "call") and not isinstance(quorate.Retry, type)
assert isinstance(quorate.Retry, type)
"""


def run(mode, *words):
    command = [sys.executable, "-X", f"lazy_imports={mode}", "-c", *words]
    return subprocess.check_output(command, cwd=ROOT, text=True, timeout=300)


@pytest.mark.parametrize("mode", ["normal", "all"])
def test_a_host_serves_clients_without_importing_more_of_quorate(mode, tmp_path):
    assert ast.literal_eval(run(mode, HOST, str(tmp_path / "a"), SYNC_CLIENT)) == []


def test_help_and_mocks_work_on_names_that_are_not_imported_yet():
    run("normal", PACKAGE)


def test_a_star_import_gives_every_name():
    exec("from quorate import *", names := {})  # tidy-ok: only a module can import a star
    assert all(names[name] is getattr(quorate, name) for name in quorate.__all__)
