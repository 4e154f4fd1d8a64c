"""A client imports little before its first put, and nothing later in a process that has a host."""

import asyncio
import subprocess
import sys

import pytest

import quorate
from quorate.hosts.client import values
from tests.hosts.client.cluster_support import hosts, ports, scenario
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes
MODULES_MAX = {"async": 169, "sync": 178}
"""Without packages, which have no code. All the features of a client take about 450."""
PROGRAM = """
import asyncio, sys, quorate

def loaded():
    names = [name for name in sys.modules if name.startswith("quorate")]
    return {name for name in names if not hasattr(sys.modules[name], "__path__")}

async def use_features(client):
    assert (await client.kv.get_record("colour")).value == "green"
    await client.store("carts").put("ann", 1)
    client.session()
    await client.health()
    assert await client.agents.list() == []
    await client.queue("mail").put(1)
    await client.topic("events").publish("a", 1)
    async with client.lock("deploy"):
        pass

async def main():
    async with quorate.connect(sys.argv[1], timeout=60) as client:
        await client.kv.put("colour", "green")
        before = loaded()
        await use_features(client)
        print(len(before), *loaded() - before)
"""
SYNC = """
with quorate.sync.connect(sys.argv[1], timeout=60) as client:
    client.kv.put("colour", "green")
    print(len(loaded()))
    client.queue("mail").put(1)
    assert next(client.queue("mail").take()).value == 1
"""
FORK = """
import os, signal, threading

with quorate.sync.connect(sys.argv[1], timeout=60) as client:
    importing = threading.Thread(target=lambda: client.queue("mail"))
    importing.start()
    while "quorate.hosts.queues.queue" not in sys.modules:
        importing.join(0.001)
    if not (child := os.fork()):
        signal.alarm(60)  # it may wait for a module's lock
        with quorate.sync.connect(sys.argv[1], timeout=60) as own:
            own.queue("mail").put(1)
        os._exit(0)
    print(os.waitpid(child, 0)[1])
"""
ASYNC = "asyncio.run(main())"


async def output_of(*programs):
    """Return the words that each program prints in a new process."""
    async with hosts() as cluster:
        commands = ([sys.executable, "-c", PROGRAM + code, ports(cluster)] for code in programs)
        return [
            (await asyncio.to_thread(subprocess.check_output, command, cwd=ROOT, text=True)).split()
            for command in commands
        ]


@scenario
async def test_a_first_put_imports_few_modules():
    (sync_count,), (count, *imported_later) = await output_of(SYNC, ASYNC)
    assert int(sync_count) <= MODULES_MAX["sync"]
    assert int(count) <= MODULES_MAX["async"] < int(count) + len(imported_later)


@scenario
async def test_a_client_beside_a_host_defers_no_import():
    imports = "quorate.Host, quorate.connect", "quorate.connect, quorate.Host"
    for _, *imported_later in await output_of(*(f"{names}; {ASYNC}" for names in imports)):
        assert imported_later == []


@scenario
async def test_a_fork_during_the_first_use_of_a_feature_leaves_it_usable():
    assert await output_of(FORK) == [["0"]]


@scenario
async def test_a_feature_that_is_first_used_after_the_stop_is_refused():
    async def failures(client):
        calls = (
            lambda: client.lock("a").acquire(),
            lambda: client.leases.grant(5),
            lambda: client.agents.list(),
            lambda: client.agents.get("a").tell.f(),
            lambda: client.queue("mail").put(1),
            lambda: client.queue("mail").work(print),
            lambda: anext(client.queue("mail").take()),
            lambda: client.topic("events").publish("a", 1),
            lambda: anext(client.topic("events").watch(group="mailers")),
            lambda: client.limit("a", 1, per=1).take(),
        )
        errors = []
        for call in calls:
            with pytest.raises(quorate.Stopped) as raised:
                await call()
            errors.append(str(raised.value))
        return errors

    async with hosts() as cluster:
        async with quorate.connect(ports(cluster)) as unused:
            pass
        async with quorate.connect(ports(cluster)) as used:
            await used.agents.list()
        assert await failures(unused) == await failures(used)


def test_each_record_is_defined_in_the_module_that_is_named():
    assert {name: values._record(name).__module__ for name in values.RECORDS} == values.RECORDS
