"""Hosts and clients work where `select` has no epoll, as on macOS and under gevent."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.processes

PROGRAM = """
import select, sys
for name in dir(select):
    if "epoll" in name.lower():
        delattr(select, name)
sys.modules.pop("selectors", None)
sys.modules["uvloop"] = None

import asyncio, os, selectors
import quorate, quorate.sync

async def main():
    assert not hasattr(selectors, "EpollSelector")
    async with quorate.Cluster.local(1, admin="127.0.0.1:0") as cluster:
        host = cluster.hosts["a"]
        if os.fork() == 0:
            os._exit(0)
        assert os.wait()[1] == 0
        async with quorate.connect(host.admin_address) as client:
            await client.kv.put("k", 7, timeout=30)
        print(await host.kv.get("k", timeout=30))

asyncio.run(main())
"""


def test_a_host_and_a_client_work_without_epoll():
    ran = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=120
    )
    assert (ran.returncode, ran.stdout) == (0, "7\n"), ran.stderr
