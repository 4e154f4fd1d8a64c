"""The files of the stores are created in a thread, and count as stores only once they are used."""

import asyncio
import threading

import pytest

import quorate
from quorate.hosts.node.datadir import folder

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=asyncio.run)]


async def test_the_first_store_creates_no_file_on_the_event_loop(tmp_path, monkeypatch):
    threads, create = [], folder.StoreFolder

    def recording(*arguments):
        threads.append(threading.current_thread())
        return create(*arguments)

    monkeypatch.setattr(folder, "StoreFolder", recording)
    async with quorate.Host.open(tmp_path) as host:
        await host.kill()
    async with quorate.Host.open(tmp_path) as host:
        assert not host.runtime.stores.is_open
        await host.store("carts", consistency="eventual").put("key", 1)
    assert len(threads) == 2 and threading.current_thread() not in threads
    async with quorate.Host.open(tmp_path) as host:
        assert (
            host.runtime.folder.has_stores
            and await host.store("carts", consistency="eventual").get("key") == 1
        )


async def test_a_host_that_stops_during_the_creation_releases_the_files(tmp_path):
    host = quorate.Host("a", data=tmp_path)
    await asyncio.gather(host.start(), host.stop())
    assert host.state == "stopped"
    async with quorate.Host.open(tmp_path) as host:
        await host.store("carts", consistency="eventual").put("key", 1)
