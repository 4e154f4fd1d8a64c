"""Real hosts with damaged files give no wrong answer, and stop unless the cluster needs them."""

import asyncio
import os
import random
import re
from contextlib import suppress

import pytest

import quorate
from quorate import Cluster
from quorate.core.errors import CorruptStorage, QuorateError
from quorate.core.storage import lmdb_open, redo_engine
from quorate.hosts.node.health import damage_monitor
from tests.hosts.client.cluster_support import until
from tests.scenarios import FAST, run_real

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run_real)]

SECTOR = 512
VALUES = {f"key/{number:03}": f"value-{number:03}-" + "x" * 60 for number in range(150)}
SEEDS = int(os.environ.get("QUORATE_DAMAGE_SEEDS", "20" if os.environ.get("QUORATE_SOAK") else "1"))
STATE = "state/*/data.mdb"


class Note(quorate.Agent):
    consistency = "eventual"  # so that its state is in the files of the stores

    async def write(self, text: str) -> None:
        await self.state.put("text", text)

    async def read(self) -> str | None:
        return await self.state.get("text")


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch):
    monkeypatch.setattr(damage_monitor, "CHECK_EVERY_S", 0.1)
    monkeypatch.setattr(damage_monitor, "REST_MIN_S", 0.1)
    monkeypatch.setattr(damage_monitor, "REST_RATIO", 2)


def damage(folder, pattern, text, rng=None):
    """Flip a bit of `text` in place wherever it is stored, or zero the sector around it."""
    places = 0
    for path in folder.glob(pattern):
        with path.open("r+b") as file:
            data = file.read()
            for match in re.finditer(re.escape(text.encode()), data):
                places += 1
                at = match.end() - 1
                if rng is not None and rng.random() < 0.5:
                    os.pwrite(file.fileno(), bytes(SECTOR), at // SECTOR * SECTOR)
                else:
                    bit = 1 << rng.randrange(8) if rng else 1
                    os.pwrite(file.fileno(), bytes([data[at] ^ bit]), at)
    assert places, f"{text!r} is not in {pattern}"


async def fill(cluster):
    host = cluster.hosts["a"]
    await asyncio.gather(*(host.kv.put(key, value) for key, value in VALUES.items()))
    for host in cluster.hosts.values():
        await host.kv.get("key/000")
        await host.runtime.disk.flush()


async def replace_folder(cluster, name):
    """Apply the documented remedy."""
    if name in cluster.hosts:
        await cluster.stop_host(name)
    (cluster.folder / name).rename(cluster.folder / f"{name}.damaged")
    host = await cluster.restart(name)
    await host.ready(60)
    await until(lambda: name in host.configuration.voters and not host.status()["waits_for"])
    return host


async def read_all(host, *, may_fail):
    for key, value in VALUES.items():
        with suppress(*([QuorateError] if may_fail else [])):
            assert await host.kv.get(key) == value
        with suppress(*([QuorateError] if may_fail else [])):
            assert (
                await host.store("things", consistency="eventual").get(key, level="local") == value
            )


@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.parametrize(
    "pattern",
    [
        STATE,
        "log/data.mdb",
        "log/redo.*",
        "stores/state/data.mdb",
        "stores/log/data.mdb",
        "stores/log/redo.*",
        "snapshots/*.snap",
    ],
)
async def test_seeded_damage_gives_no_wrong_answer_and_loses_nothing(
    tmp_path, monkeypatch, pattern, seed
):
    rng = random.Random(f"{pattern} {seed}")
    if "redo" in pattern:
        monkeypatch.setattr(redo_engine, "FOLLOW_S", 60)
    async with Cluster.local(3, folder=tmp_path, timeout_s=30, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Note)
        a, c = cluster.hosts["a"], cluster.hosts["c"]
        await a.agents.get(Note, "note").write("kept")
        await fill(cluster)
        store = c.store("things", consistency="eventual")
        await asyncio.gather(*(store.put(key, value, wait_for=3) for key, value in VALUES.items()))
        await store.put("last", 1, wait_for=3)
        await a.kv.put("last", 1)
        await c.kv.get("last")
        if "snap" in pattern:
            await c.snapshot()
        if pattern == "log/data.mdb":
            await until(lambda: not c.runtime.folder.log.statistics()["redo_bytes"])
        if "stores/log/data" in pattern:
            c.runtime.stores.parts.folder.log.commit_blocking()
        await (cluster.kill if "log" in pattern else cluster.stop_host)("c")
        key = rng.choice(list(VALUES))
        damage(tmp_path / "c", pattern, VALUES[key][:9] if rng.random() < 0.3 else key, rng)

        try:
            c = await cluster.restart("c")
            await read_all(c, may_fail=True)
            if pattern.endswith("data.mdb"):
                await until(lambda: c.state == "failed")
                raise c.failure
        except CorruptStorage as error:
            assert "start this host with an empty one" in str(error)
        c = await replace_folder(cluster, "c")
        await until(lambda: c.runtime.stores.is_open and c.runtime.stores.parts.report().ready)
        await read_all(c, may_fail=False)
        assert await c.agents.get(Note, "note").read() == "kept"


async def test_the_background_check_stops_a_host_whose_damage_nobody_reads(tmp_path):
    async with Cluster.local(3, folder=tmp_path, **FAST) as cluster:
        await fill(cluster)
        leader = await cluster.leader()
        damage(leader.data, STATE, "key/070")
        await until(lambda: leader.state == "failed")
        assert isinstance(leader.failure, CorruptStorage)


async def test_a_host_that_starts_damaged_is_never_relied_on(tmp_path, monkeypatch):
    async with Cluster.local(3, folder=tmp_path, **FAST) as cluster:
        await fill(cluster)
        await cluster.stop_host("c")
        damage(tmp_path / "c", STATE, "value-070")
        monkeypatch.setattr(damage_monitor, "CHECK_EVERY_S", 1.0)
        host = await cluster.restart("c")
        async with asyncio.timeout(60):
            while host.state == "running":
                assert not host.status()["ready"]
                assert not (await cluster.hosts["a"].ok_to_stop("b")).ok
        assert isinstance(host.failure, CorruptStorage)


async def test_a_sole_voter_serves_its_intact_keys(tmp_path):
    async with Cluster.local(1, folder=tmp_path / "hosts", **FAST) as cluster:
        await fill(cluster)
        await cluster.stop_host("a")
        damage(cluster.folder / "a", STATE, "value-070")
        host = await cluster.restart("a")
        await host.ready(30)
        for call in (
            lambda: host.kv.get("key/070"),
            lambda: host.kv.put("key/070", 1),
            lambda: host.kv.delete("key/070", request_id="once"),
            lambda: host.kv.delete_prefix("key/"),
            lambda: host.backup(tmp_path / "backup"),
            host.snapshot,
        ):
            with pytest.raises(CorruptStorage, match="Keep the folder"):
                await call()
        await host.kv.put("key/071", 1)
        host.runtime.group.machine.fit_events(0)  # trimming meets the damaged history
        await host.kv.put("key/072", "x" * 100_000)
        await asyncio.sleep(0.5)
        assert await host.kv.get("key/069") == VALUES["key/069"]
        assert await host.kv.get("key/071") == 1
        assert await host.kv.get("never written") is None
        health = await host.health()
        assert (health.level, health.problems[0].kind) == ("critical", "corrupt")


async def test_a_sole_voter_does_not_report_an_agents_damaged_state_as_missing(tmp_path):
    async with Cluster.local(1, folder=tmp_path, **FAST) as cluster:
        host = cluster.hosts["a"]
        host.agents.register(Note)
        await host.agents.get(Note, "note").write("the agent's text")
        await host.store("things", consistency="eventual").put("key", 1)
        await cluster.stop_host("a")
        damage(tmp_path / "a", "stores/state/data.mdb", "the agent's text")
        host = await cluster.restart("a")
        host.agents.register(Note)
        await host.ready(30)
        with pytest.raises(QuorateError):
            await host.agents.get(Note, "note").options(timeout=2).read()
        assert await host.store("things", consistency="eventual").get("key") == 1
        assert host.state == "running"


async def test_two_damaged_hosts_keep_the_majority_until_one_is_replaced(tmp_path):
    async with Cluster.local(3, folder=tmp_path, timeout_s=30, **FAST) as cluster:
        await fill(cluster)
        leader = await cluster.leader()
        follower, intact = (host for host in cluster.hosts.values() if host is not leader)
        for host in (leader, follower):
            damage(host.data, STATE, "value-070")
        for host in (leader, follower):
            with suppress(CorruptStorage):
                await host.snapshot()
        await until(lambda: intact.runtime.group.leads)
        await asyncio.sleep(0.5)
        assert (leader.state, follower.state) == ("running", "running")
        await until(lambda: leader.status()["ready"] and follower.status()["ready"])
        await intact.kv.put("more", 1)
        await replace_folder(cluster, leader.id)
        await until(lambda: follower.state == "failed")
        host = await replace_folder(cluster, follower.id)
        assert {key: await host.kv.get(key) for key in VALUES} == VALUES


async def test_a_host_is_not_ready_until_its_large_files_are_verified(tmp_path, monkeypatch):
    async with Cluster.local(1, folder=tmp_path, **FAST) as cluster:
        await fill(cluster)
        await cluster.stop_host("a")
        monkeypatch.setattr(lmdb_open, "VERIFY_AT_OPEN_BYTES_MAX", 0)
        may_verify, verify_files = asyncio.Event(), damage_monitor._verify_files

        async def verify_later(runtime):
            await may_verify.wait()
            await verify_files(runtime)

        monkeypatch.setattr(damage_monitor, "_verify_files", verify_later)
        monkeypatch.setattr(damage_monitor, "REST_MIN_S", 600)
        host = await cluster.restart("a")
        assert await host.kv.get("key/070") == VALUES["key/070"]
        assert not host.status()["ready"]
        assert (await host.health()).level != "critical"
        may_verify.set()
        await until(lambda: host.status()["ready"])


async def test_healthy_hosts_survive_the_check_under_writes_compaction_and_kills(tmp_path):
    async with Cluster.local(3, folder=tmp_path, timeout_s=30, **FAST) as cluster:
        host = cluster.hosts["a"]
        for round_ in range(4):
            await fill(cluster)
            store = host.store("things", consistency="eventual")
            await asyncio.gather(*(store.put(key, "x" * 3000 * round_) for key in VALUES))
            for member in cluster.hosts.values():
                assert member.runtime.disk.damage() is None
                for file in member.runtime.disk.files().values():
                    file.rewrite(lambda _: None)
            await asyncio.sleep(0.3)
            await cluster.kill("c")
            await cluster.restart("c")
        await asyncio.sleep(0.3)
        for member in cluster.hosts.values():
            assert (member.state, member.runtime.disk.damage()) == ("running", None)
