"""Code that is shared by the tests of this folder."""

import asyncio

import pytest

import quorate
from tests.hosts.runs.hosts import pause


def watch(host, **options):
    return host.topic("t").watch(group="g", after=0, **options)


async def dead(host):
    return [(one.message.value, one.attempts) for one in await host.topic("t").dead_letters()]


async def run_for(seconds, *work):
    tasks = [asyncio.ensure_future(one) for one in work]
    await pause(seconds)
    for task in tasks:
        assert task.cancel(), task.exception()
    await asyncio.wait(tasks)


async def assert_compacted(watch):
    with pytest.raises(quorate.Compacted):
        await asyncio.wait_for(anext(watch), 10)
