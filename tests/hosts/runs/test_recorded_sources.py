"""A replay gets the same numbers from a sequence, and the same items from a run's stream."""

import pytest

import quorate
from quorate.core.version import COMMAND_VERSION_MIN
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.test_recorded_reads import SEEN, UNLOADED_S, cluster_of, start
from tests.scenarios import run_scenario

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run_scenario, timeout_s=2000)]


async def replay(run):
    """Wait until the run is unloaded, and wake it."""
    await pause(UNLOADED_S)
    await run.send("go")
    await pause(1)


async def test_a_replay_gets_the_same_numbers_from_a_shared_sequence():
    async def body(*_):
        SEEN.append(await numbers.next())
        await quorate.receive("go")

    async with cluster_of(1) as (_, host):
        numbers = host.kv.sequence("n")
        await numbers.next()
        await replay(await start(host, body))
        assert SEEN == [2, 2]


async def test_a_body_and_its_step_never_get_the_same_number():
    async def body(_, host):
        numbers = host.kv.sequence("n")
        taken = [await numbers.next(), await quorate.step("take", numbers.next)]
        await quorate.receive("go")
        return {*taken, await numbers.next()}

    async with cluster_of(1) as (_, host):
        await replay(run := await start(host, body))
        assert len(await run) == 3


async def test_a_replay_without_recorded_reads_gives_a_shared_sequence_no_used_block():
    async def body(*_):
        SEEN.append(await numbers.next())
        await quorate.receive("go")

    async with cluster_of(1, command_version_max=COMMAND_VERSION_MIN) as (_, host):
        numbers = host.kv.sequence("n", block=2)
        run = await start(host, body)
        await pause(1)
        SEEN.append(await numbers.next())
        await replay(run)
        SEEN.append(await numbers.next())
        assert len(set(SEEN)) == len(SEEN) == 4


async def test_a_run_from_before_the_switch_keeps_the_numbers_of_its_own_sequence():
    async def body(_, host):
        numbers = host.kv.sequence("n")
        taken = []
        for _ in range(3):
            taken.append(await numbers.next())
            await quorate.receive("go")
        return taken

    async with cluster_of(1, command_version_max=COMMAND_VERSION_MIN) as (_, host):
        run = await start(host, body)
        await pause(1)
        await host.finalize_upgrade()
        for _ in range(3):
            await replay(run)
        assert await run == [1, 2, 3]
