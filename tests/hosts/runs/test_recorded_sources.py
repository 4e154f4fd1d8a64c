"""A replay gets the same numbers from a sequence, and the same items from a run's stream."""

import pytest

import quorate
from quorate.core.version import COMMAND_VERSION_MIN
from quorate.hosts.runs.steps import current_run
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.test_recorded_reads import CODE, SEEN, UNLOADED_S, Shop, cluster_of, start
from tests.scenarios import run_scenario

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("quick_unloading"),
    pytest.mark.runner(run=run_scenario, timeout_s=2000),
]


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


async def emit(words):
    for word in words:
        await quorate.emit(word)
    if "fail" in words:
        raise ValueError("declined")


@pytest.mark.parametrize("first", [["a", "b"], ["a", "fail"]])
async def test_a_replay_gets_the_same_items_from_a_run_that_was_replaced(first):
    async def body(_, host):
        if current_run.get().id == "other":
            return await quorate.step("emit", emit, words)
        SEEN.append(items := [])
        try:
            async for item in host.runs.get("other").pieces():
                items.append(item)
        except ValueError:
            items.append("raised")
        return await quorate.receive("go")

    def start_other():
        return host.runs.start(host.agents.get(Shop, "shop").order(), request_id="other")

    async with cluster_of(1) as (_, host):
        CODE["body"] = body
        words = first
        other = await start_other()
        run = await start(host, body)
        await pause(10)
        await other.delete()
        words = ["c"]
        await (await start_other())
        await replay(run)
        assert [first + ["raised"] * ("fail" in first)] * 2 == SEEN


async def test_a_body_that_waits_for_an_item_lets_its_agent_move():
    async def body(_, host):
        if current_run.get().id == "other":
            return await quorate.step("emit", emit, await quorate.receive("go"))
        return [item async for item in host.runs.get("other").pieces()]

    async with cluster_of(3) as (_, host):
        CODE["body"] = body
        other = await host.runs.start(host.agents.get(Shop, "shop").order(), request_id="other")
        run = await start(host, body)
        await pause(5)
        await host.agents.move("shop", "a", timeout=3)
        await other.send("go", ["a", "b"])
        assert await run == ["a", "b"]


async def test_a_retry_continues_the_stream_of_a_failed_child():
    async def body(shop, _):
        if current_run.get().id != "r":
            await quorate.step("first", emit, ["a"])
            return await quorate.step("second", emit, words)
        SEEN.append(items := [])
        async for item in shop.me.order():
            items.append(item)
            await quorate.step(f"handle/{len(items)}", str, item)
        return items

    async with cluster_of(1) as (_, host):
        words = ["fail"]
        run = await start(host, body)
        with pytest.raises(ValueError, match="declined"):
            await run
        words = ["b"]
        await run.retry()
        await run
        first, *_, last = SEEN
        assert first == last[:2] == ["a", "fail"] and last[-1] == "b"
