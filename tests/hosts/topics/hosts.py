"""Three hosts in virtual time, for the tests of topics."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.scenarios import FAST, run_scenario


@dataclass
class Order:
    cents: int


def scenario(*classes, **settings):
    """Makes a test of `async def test(cluster, a, b, c)`; a leads."""

    def make(test_body):
        async def whole():
            async with VirtualCluster.local(3, **FAST, **settings) as cluster:
                leader = await cluster.leader()
                hosts = sorted(cluster.hosts.values(), key=lambda host: host is not leader)
                for host in hosts:
                    for cls in classes:
                        host.agents.register(cls)
                        await host.agents.ready()
                await test_body(cluster, *hosts)
                assert not [
                    one for h in hosts for one in h.runtime.stores.problems if "topic maint" in one
                ]

        def test():  # a marker would take a lambda for its argument, and hide the test
            run_scenario(whole())

        return test

    return make


def run_on_hosts(test, **settings):
    """`scenario` as a runner, for tests that also take fixtures."""
    scenario(**settings)(test)()


async def read(watch, quiet_s=0.5):
    """All messages, until none comes for a while."""
    found = []
    with suppress(TimeoutError):
        while True:
            async with asyncio.timeout(quiet_s):
                found.append(await anext(watch))
    return found


async def values(watch, quiet_s=0.5):
    return [message.value for message in await read(watch, quiet_s)]


async def publish(topic, many, subject="n", consistency="strong"):
    await asyncio.gather(*(topic.publish(subject, one, consistency=consistency) for one in many))


def cut_off(cluster, host):
    for link in cluster.world.network.of(host.id):
        cluster.world.network.block(link, 0.1)


def heal(cluster):
    cluster.world.network.heal()
