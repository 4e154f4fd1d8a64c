"""Guaranteed delivery: at least once, and exactly once."""

import asyncio
from typing import Any

import pytest

from quorate import Retry
from quorate.core.errors import AgentError, UsageError
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.hosts.agents.messaging import guaranteed_tells, stored_tells
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Clerk

pytestmark = [pytest.mark.slow, pytest.mark.runner(fixture="harness")]


async def start(harness: AgentCluster, at: str) -> Any:
    """A proxy on the first host of a new clerk on host `at`."""
    name = harness.name("clerk")
    await harness.hosts[0].agents.start(Clerk, name, hints={"host": at})
    return harness.hosts[0].agents.get(name)


async def taken(clerk: Any, count: int) -> list[Any]:
    """Return the messages received, once there are this many."""
    while len(lines := await clerk.lines()) < count:  # noqa: ASYNC110 - hosts work meanwhile
        await asyncio.sleep(0.01)  # tidy-ok: virtual time
    return lines


@pytest.mark.parametrize("delivery", ["at_least_once", "exactly_once"])
async def test_tells_arrive_in_order_across_moves(harness: AgentCluster, delivery: str) -> None:
    one, two = await start(harness, "a"), await start(harness, "b")
    for turn in range(6):
        await one.pass_on(delivery, two.name, *range(5 * turn, 5 * turn + 5))
        await harness.hosts[0].agents.move(two.name, "cab"[turn % 3])
        if delivery == "exactly_once":  # otherwise the host that is left still has some of it
            await harness.hosts[0].agents.move(one.name, "bca"[turn % 3])
    assert await taken(two, 30) == [[one.name, number] for number in range(30)]


async def test_a_turn_that_is_rolled_back_sends_no_tells(harness: AgentCluster) -> None:
    one, two = await start(harness, "a"), await start(harness, "b")
    with pytest.raises(AgentError, match="second thoughts"):
        await one.pass_on("exactly_once", two.name, "never", fails=True)
    await one.pass_on("exactly_once", two.name, "kept")
    assert await taken(two, 1) == [[one.name, "kept"]]


@pytest.mark.parametrize("delivery", ["at_least_once", "exactly_once"])
async def test_a_program_tells_too(harness: AgentCluster, delivery: Any) -> None:
    clerk = await start(harness, "b")
    for number in range(20):
        clerk.options(delivery=delivery).tell.take(number)
    assert await taken(clerk, 20) == [["", number] for number in range(20)]
    assert await clerk.options(delivery=delivery).take("an answer") == 21


@pytest.mark.parametrize("delivery", ["at_least_once", "exactly_once"])
def test_a_message_that_fails_too_often_becomes_a_retryable_dead_letter(
    harness: AgentCluster, delivery: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        one, two = await start(harness, "a"), await start(harness, "b")
        monkeypatch.setattr(Clerk, "broken", True)
        await one.pass_on(delivery, two.name, "first")
        letters = harness.hosts[0].agents.dead_letters
        await until(lambda: letters(two.name))
        (letter,) = letters(two.name)
        assert (letter.method, letter.sender) == ("take", one.name) and "no pen" in letter.why
        monkeypatch.setattr(Clerk, "broken", False)
        await one.pass_on(delivery, two.name, "second")
        assert await taken(two, 1) == [[one.name, "second"]], "one does not hold up the others"
        await letter.retry()
        assert [line for _, line in await taken(two, 2)] == ["second", "first"]

    for module in (guaranteed_tells, stored_tells):
        monkeypatch.setattr(module, "RETRY", Retry(3, delay=0.1))
    harness.run(scenario())


async def test_a_message_waits_until_its_recipient_exists(harness: AgentCluster) -> None:
    one, name = await start(harness, "a"), harness.name("later")
    await one.pass_on("exactly_once", name, "hello", "again")
    await asyncio.sleep(1)  # tidy-ok: virtual time
    clerk = await harness.hosts[1].agents.start(Clerk, name)
    assert await taken(clerk, 2) == [[one.name, "hello"], [one.name, "again"]]
    nobody = harness.name("nobody")
    await one.pass_on("exactly_once", nobody, "hello")
    await asyncio.sleep(20)  # tidy-ok: virtual time


async def test_handled_messages_leave_nothing(harness: AgentCluster) -> None:
    one, two = await start(harness, "a"), await start(harness, "c")
    for at in range(5):
        await one.pass_on("exactly_once", two.name, *range(20 * at, 20 * at + 20))
    await taken(two, 100)
    machine = harness.hosts[0].runtime.group.machine
    while machine.kv_range(prefix=f"{two.name}*", ns=AGENT_MESSAGES):  # noqa: ASYNC110 - as above
        await asyncio.sleep(0.1)  # tidy-ok: virtual time


async def test_a_message_does_not_pay_for_those_before_it(
    harness: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    read: list[int] = []
    range_prefix = KvSpace.range_prefix

    def counted(self: KvSpace, *args: Any, **more: Any) -> Any:
        rows = range_prefix(self, *args, **more)
        read.append(len(rows))
        return rows

    one, two = await start(harness, "a"), await start(harness, "b")
    monkeypatch.setattr(KvSpace, "range_prefix", counted)
    for number in range(60):  # handled ones are deleted together, later
        await one.pass_on("exactly_once", two.name, number)
        await taken(two, number + 1)
    assert sum(read) < 10 * 60


@pytest.mark.parametrize("delivery", ["at_least_once", "exactly_once"])
async def test_a_guaranteed_tell_to_a_missing_agent_is_dead_lettered_after_30_s(harness, delivery):
    agents, name = harness.hosts[0].agents, harness.name("missing")
    agents.get(name).options(delivery=delivery).tell.take("hello")
    await asyncio.sleep(25)  # tidy-ok: virtual time
    assert not agents.dead_letters(name)
    await asyncio.sleep(15)  # tidy-ok: virtual time
    assert [letter.method for letter in agents.dead_letters(name)] == ["take"]


async def test_an_at_most_once_dead_letter_cannot_be_retried(
    harness: AgentCluster,
) -> None:
    with pytest.raises(UsageError, match="was sent at most once"):
        harness.hosts[0].agents.get("unheard").options(delivery="at_most_once").tell.take("hello")
        await until(lambda: harness.hosts[0].agents.dead_letters("unheard"))
        await harness.hosts[0].agents.dead_letters("unheard")[0].retry()
