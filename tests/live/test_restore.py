"""Disaster recovery with real processes: a backup under load, a cluster restored from it, and a
survivor that continues after two of three folders are lost.
"""

import asyncio
import shlex
import shutil
import signal
import stat
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.cli.client import AdminClient, Problem
from tests.live.processes import (
    SECRET,
    HostProcess,
    answer,
    cluster,
    quorate,
    wait_for_leader,
    words_of,
)

pytestmark = pytest.mark.processes

SHOP = "tests.live.shop"
"""The program of these hosts."""
COUNTER = "counter:1"
WRITERS = 8
PLACES = (
    "/v1/kv/load/{}",
    "/v1/stores/carts/keys/{}",
    "/v1/stores/carts/keys/{}?consistency=eventual",
)


class Load:
    """Writers at all hosts, each key once; `acked` has what was acknowledged, in that order."""

    def __init__(self, admins: list[str]) -> None:
        self._admins = admins
        self._ending = threading.Event()
        self.acked: list[tuple[str, int]] = []
        self.counted = 0
        self._thread = threading.Thread(target=lambda: asyncio.run(self._all()))

    @contextmanager
    def running(self) -> Iterator[None]:
        self._thread.start()
        try:
            yield
        finally:
            self._ending.set()
            self._thread.join(30)

    def wait_for(self, more: int) -> int:
        """Wait for this many more acknowledgements, and return the total."""
        wanted, until = len(self.acked) + more, time.monotonic() + 60
        while len(self.acked) < wanted:
            assert time.monotonic() < until, "the writers do not get on"
            time.sleep(0.01)
        return len(self.acked)

    async def _all(self) -> None:
        await asyncio.gather(self._count(), *(self._write(number) for number in range(WRITERS)))

    async def _count(self) -> None:
        """One agent that writes in both planes, all the time."""
        async with AdminClient(self._admins[0], None, 10) as client:
            while not self._ending.is_set():
                with suppress(Problem):
                    self.counted = await count(client)

    async def _write(self, writer: int) -> None:
        admin = self._admins[writer % len(self._admins)]
        async with AdminClient(admin, None, 10) as client:
            number = writer
            while not self._ending.is_set():
                path = PLACES[number // WRITERS % len(PLACES)].format(number)
                with suppress(Problem):
                    await client.ask("PUT", path, body=number)
                    self.acked.append((path, number))
                number += WRITERS


async def count(client: AdminClient) -> int:
    """Add one to the agent's counter; what it is then."""
    order = {"method": "add", "args": [1]}
    answered = await client.ask("POST", f"/v1/agents/{COUNTER}/call", body=order)
    return int(answered["answer"])


async def counted(admin: str) -> int:
    """As `count`, once the agent has come up."""
    async with AdminClient(admin, None, 10) as client:
        for _ in range(30):
            with suppress(Problem):
                return await count(client)
            await asyncio.sleep(0.5)
        return await count(client)


async def values(admin: str, paths: list[str]) -> list[object]:
    async with AdminClient(admin, None, 10) as client:
        return [(await client.ask("GET", path.partition("?")[0]))["value"] for path in paths]


@pytest.mark.heavy(covered_by="test_every_feature_works_after_each_procedure")
def test_a_second_cluster_has_all_that_was_acknowledged_before_the_backup(tmp_path: Path) -> None:
    file = tmp_path / "all.backup"
    (tmp_path / "old").mkdir()
    with cluster(tmp_path / "old", "a", "b", "c", program=SHOP) as hosts:
        answer("agent", "start", f"{SHOP}:Counter", COUNTER, "--admin", hosts["c"].admin)
        load = Load([host.admin for host in hosts.values()])
        with load.running():
            before, counted_before = load.wait_for(200), load.counted
            made = answer("backup", str(file), "--admin", hosts["b"].admin)
            load.wait_for(50)  # it went on
        assert made["members"] == ["a", "b", "c"] and made["missing"] == []
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        assert sorted(path.name for path in tmp_path.iterdir()) == ["all.backup", "old"]
        checked = answer("restore", str(file), "--check")
        assert checked["stores"]["carts"] >= sum("carts" in path for path, _ in load.acked[:before])

        new = tmp_path / "new"
        folders = [str(new / name) for name in ("a", "b", "d")]
        addresses = dict(zip("abd", free_addresses(3), strict=True))
        peers = [word for host in addresses.items() for word in ("--peer", "=".join(host))]
        restored = answer("restore", str(file), "--data", *folders, *peers)
        started: dict[str, HostProcess] = {}
        try:  # beside the old cluster, which still runs, under the same name and secret
            for order in restored["start"]:
                words = [*shlex.split(order)[2:], "--secret", SECRET, "--admin", "127.0.0.1:0"]
                host_id = words[words.index("--id") + 1]
                started[host_id] = HostProcess(words, tmp_path / f"new-{host_id}.log", SHOP)
            wait_for_leader(started)
            for host in started.values():
                known = load.acked[:before]
                found = asyncio.run(values(host.admin, [path for path, _ in known]))
                assert found == [value for _, value in known]
            # a turn is there whole or not at all: the agent itself says so when it is not
            assert counted_before < asyncio.run(counted(started["a"].admin)) <= load.counted + 1
            answer("kv", "put", "only/new", "1", "--admin", started["d"].admin)
            refused = quorate("kv", "get", "only/new", "--admin", hosts["a"].admin)
            assert refused.returncode == 1
            members = answer("member", "list", "--admin", hosts["a"].admin)["members"]
            assert [member["id"] for member in members] == ["a", "b", "c"]
        finally:
            for host in started.values():
                host.stop(signal.SIGKILL)


@pytest.mark.heavy(covered_by="test_every_feature_works_after_each_procedure")
def test_a_survivor_goes_on_after_two_of_three_folders_are_gone(tmp_path: Path) -> None:
    with cluster(tmp_path, "a", "b", "c", program=SHOP) as hosts:
        answer("agent", "start", f"{SHOP}:Counter", COUNTER, "--admin", hosts["c"].admin)
        load = Load([host.admin for host in hosts.values()])
        with load.running():
            load.wait_for(200)
        answer("kv", "put", "last", "1", "--admin", hosts["b"].admin)
        refused = quorate("recover", "--data", str(tmp_path / "a"), "--yes")
        assert refused.returncode == 2 and "in use" in refused.stderr
        for host in hosts.values():
            host.stop(signal.SIGKILL)
    for name in "bc":
        shutil.rmtree(tmp_path / name)

    refused = quorate("recover", "--data", str(tmp_path / "a"), timeout_s=300)
    assert refused.returncode == 2 and "nothing was changed" in refused.stderr
    done = answer("recover", "--data", str(tmp_path / "a"), "--yes")
    assert done["host"] == "a" and done["lost"] == ["b", "c"]
    assert Path(done["way_back"]).is_dir()

    addresses = dict(zip("abc", free_addresses(3), strict=True))
    started: dict[str, HostProcess] = {}
    try:
        started["a"] = HostProcess(words_of("a", tmp_path, addresses), tmp_path / "a2.log", SHOP)
        wait_for_leader(started)
        known = load.acked
        found = asyncio.run(values(started["a"].admin, [path for path, _ in known]))
        assert found == [value for _, value in known]
        assert asyncio.run(counted(started["a"].admin)) > load.counted
        for name in "bc":
            words = [*words_of(name, tmp_path, addresses), "--join"]
            started[name] = HostProcess(words, tmp_path / f"{name}2.log", SHOP)
            admin = started["a"].admin
            answer("member", "add", name, addresses[name], "--admin", admin, "--timeout", "60")
        wait_for_leader(started)
        started["a"].stop()
        del started["a"]
        wait_for_leader(started)
        found = asyncio.run(values(started["c"].admin, [path for path, _ in known]))
        assert found == [value for _, value in known]
    finally:
        for host in started.values():
            host.stop(signal.SIGKILL)
