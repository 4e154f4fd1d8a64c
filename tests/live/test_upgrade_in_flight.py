"""A cluster under load is upgraded: host by host from the previous release, or by stopping it.

Hosts of both releases and a client all submit work (upgrade_load.py). Everything that was
acknowledged must complete, and no delay or TTL may end early.
"""

import asyncio
import json
import math
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.process.environment import child_environment
from quorate.core.version import COMMAND_VERSION
from quorate.core.wire.port_allocator import free_addresses
from tests.live import upgrade_load
from tests.live.processes import quorate as command
from tests.live.releases import COMMAND_VERSIONS, PREVIOUS, source_tree
from tests.live.upgrade_load import AGENTS, DELAY_S, KINDS
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

WAIT_S = 120
EARLY_MAX_S = 0.5
"""On a loaded machine, the leader's reports are late and a host's cluster time lags."""


class Deployment:
    """The processes, and the ledger that they write."""

    def __init__(self, folder, hosts):
        self.folder = folder
        free = free_addresses(2 * len(hosts))
        self.admins = dict(zip(hosts, free[::2], strict=True))
        self.addresses = {"peers": dict(zip(hosts, free[1::2], strict=True)), "admins": self.admins}
        self.processes = {}
        (folder / "ledger").touch()
        self._events = defaultdict(dict)
        self._read_bytes = 0

    def start(self, name, tree, **settings):
        options = json.dumps({**self.addresses, "settings": settings})
        words = [upgrade_load.__file__, str(self.folder), name, options]
        with (self.folder / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(
                [sys.executable, *words],
                cwd=tree,
                env=child_environment(tree),
                stdin=subprocess.PIPE,
                stderr=log,
            )

    async def stop(self, name):
        self.processes[name].terminate()
        code = await asyncio.to_thread(self.processes[name].wait, WAIT_S)
        self.processes.pop(name).stdin.close()
        assert code == 0, (self.folder / f"{name}.log").read_text()

    def kill_all(self):
        for process in self.processes.values():
            process.kill()
            process.wait()
            process.stdin.close()
        self.processes.clear()

    def ledger(self):
        """Return {event: {item: time of its first such event}}."""
        with (self.folder / "ledger").open("rb") as file:
            file.seek(self._read_bytes)
            for line in file.read().split(b"\n")[:-1]:  # the last one may be incomplete
                event, item, at = json.loads(line)
                self._events[event].setdefault(item, at)
                self._read_bytes += len(line) + 1
        return defaultdict(dict, {event: dict(items) for event, items in self._events.items()})

    async def wait_until_none(self, missing):
        """Wait until `await missing()` is empty. No process may end meanwhile.

        `WAIT_S` limits the time without progress, because a slower machine has a larger backlog.
        """
        fewest = deadline = math.inf
        while left := await missing():
            if len(left) < fewest:
                fewest, deadline = len(left), time.monotonic() + WAIT_S
            for name, process in self.processes.items():
                assert process.poll() is None, (self.folder / f"{name}.log").read_text()
            assert time.monotonic() < deadline, f"{len(left)} are missing: {sorted(left)[:10]}"
            await asyncio.sleep(0.25)

    def origins(self):
        return {f"{name}.{process.pid}" for name, process in self.processes.items()}

    async def wait_until_ready(self):
        async def missing():
            return self.origins() - self.ledger()["ready"].keys()

        await self.wait_until_none(missing)

    async def make_leader(self, name):
        async def missing():
            words = ("transfer", name, "--admin", self.admins[name])
            return (await asyncio.to_thread(command, *words)).stderr.splitlines()

        await self.wait_until_none(missing)

    async def wait_for_load(self):
        """Wait until every process has had new work of every kind acknowledged."""
        since = time.monotonic()

        async def missing():
            acknowledged = self.ledger()["acknowledged"]
            new = {item.rpartition(".")[0] for item, at in acknowledged.items() if at > since}
            return {f"{kind}.{origin}" for kind in KINDS for origin in self.origins()} - new

        await self.wait_until_none(missing)


def of_kind(items, *kinds):
    return {item for item in items if item.partition(".")[0] in kinds}


async def stored_keys(client, kind):
    return {record.value for record in await client.kv.range(f"item/{kind}.", limit=10_000)}


async def watch_expiry(client, deployment, gone):
    """Record in `gone` when each acknowledged TTL key was first seen to be absent."""
    while True:
        written = of_kind(deployment.ledger()["acknowledged"], "ttl")
        with suppress(quorate.Unavailable):
            for item in written - await stored_keys(client, "ttl"):
                gone.setdefault(item, time.monotonic())
        await asyncio.sleep(0.2)


async def tallies(client):
    """Return how often the effect of each run, message and reminder was committed."""
    found = {}
    for number in range(AGENTS):
        found |= await client.agents.get(f"worker:{number}").options(retry=10).tallies()
    return found


async def unfinished(client, ledger, gone):
    items = ledger["acknowledged"]
    jobs = {job.id async for job in client.queue("jobs").list(status="done")}
    runs = {run.id async for run in client.runs.list(status="done")}
    return (
        of_kind(items, "job", "delayed-job", "failing-job") - jobs
        | of_kind(items, "run") - runs
        | of_kind(items, "message") - ledger["consumed"].keys()
        | of_kind(items, "run", "message", "reminder") - (await tallies(client)).keys()
        | of_kind(items, "key") - await stored_keys(client, "key")
        | of_kind(items, "ttl") - gone.keys()
    )


async def indexed_runs(deployment):
    """Return the done runs in the indexes of the host that is upgraded first."""
    async with quorate.connect(deployment.admins["a"], timeout=60) as client:
        return {run.id async for run in client.runs.list(status="done", order="newest")}


async def replace_hosts(deployment, tree, **settings):
    """Restart each host from `tree`. Hosts of both releases lead in turn."""
    hosts = list(deployment.admins)
    for name, leader in zip(hosts, (hosts[0], *hosts[2:], hosts[1]), strict=True):
        await deployment.stop(name)
        deployment.start(name, tree, **settings)
        await deployment.wait_until_ready()
        if name == hosts[0] and tree == ROOT:  # its indexes must follow what old hosts write
            await indexed_runs(deployment)
        await deployment.make_leader(leader)
        await deployment.wait_for_load()


async def command_version(deployment):
    status = await asyncio.to_thread(command, "status", "--json", "--admin", deployment.admins["a"])
    return json.loads(status.stdout)["command_version"]


async def roll_back_and_finalize(deployment, released):
    limit = COMMAND_VERSIONS[released.name]
    await replace_hosts(deployment, ROOT, command_version_max=limit)
    await asyncio.sleep(DELAY_S)
    assert await command_version(deployment) == limit
    await replace_hosts(deployment, released)
    await replace_hosts(deployment, ROOT, command_version_max=limit)
    words = ("upgrade", "finalize", "--admin", deployment.admins["b"], "--timeout", "60")
    finalized = await asyncio.to_thread(command, *words)
    assert finalized.returncode == 0, finalized.stderr


async def crash_and_start_upgraded(deployment):
    """The work in flight is then only in the ends of the old logs."""
    await deployment.wait_for_load()
    deployment.kill_all()
    for name in (*deployment.admins, "client"):
        deployment.start(name, ROOT)
    await deployment.wait_until_ready()


async def upgrade(deployment, released):
    for name in deployment.admins:
        deployment.start(name, released)
    await deployment.wait_until_ready()
    deployment.start("client", released)
    is_rolling, gone = released.name == PREVIOUS, {}
    if not is_rolling:
        await crash_and_start_upgraded(deployment)
    async with quorate.connect(",".join(deployment.admins.values()), timeout=60) as client:
        watcher = asyncio.create_task(watch_expiry(client, deployment, gone))
        await deployment.wait_for_load()
        if is_rolling:
            await roll_back_and_finalize(deployment, released)
        await asyncio.sleep(DELAY_S)  # new formats come into use after the switch
        await deployment.wait_for_load()
        assert await command_version(deployment) == COMMAND_VERSION
        (deployment.folder / "quiet").touch()
        await deployment.wait_until_none(lambda: unfinished(client, deployment.ledger(), gone))
        assert not watcher.done(), watcher.exception()
        watcher.cancel()
        done = {run.id async for run in client.runs.list() if run.status == "done"}
        assert done <= await indexed_runs(deployment)
        assert set((await tallies(client)).values()) == {1}, "an effect was committed twice"
        assert not await client.queue("jobs").list(status="failed")
    ledger = deployment.ledger()
    started = ledger["started"]
    ended = gone | {one: started[one] for one in of_kind(started, "delayed-job", "run", "reminder")}
    lasted = {item: at - ledger["submitted"][item] for item, at in ended.items()}
    assert {item: s for item, s in lasted.items() if s < DELAY_S - EARLY_MAX_S} == {}
    print(f"{len(ledger['acknowledged'])} of {len(ledger['submitted'])} were acknowledged")


def run_upgrade(folder, commit, hosts):
    released, deployment = source_tree(commit), Deployment(folder, hosts)
    try:
        asyncio.run(upgrade(deployment, released))
    finally:
        deployment.kill_all()


@pytest.mark.heavy_if(lambda hosts: len(hosts) == 5)
@pytest.mark.parametrize("hosts", ["abc", "abcde"])
def test_a_rolling_upgrade_and_its_rollback_lose_no_work(tmp_path, hosts):
    run_upgrade(tmp_path, PREVIOUS, hosts)


@pytest.mark.heavy_if(lambda commit: commit != "16949e80")
@pytest.mark.parametrize("commit", ["c28c9a2", "faa06acc", "f6475690", "650d17a1", "16949e80"])
def test_a_stop_and_start_upgrade_loses_no_work(tmp_path, commit):
    run_upgrade(tmp_path, commit, "abc")
