"""Mailbox priorities determine the order of messages without starving any."""

from typing import Any

import pytest

from quorate.hosts.agents.activation.priority_mailbox import IN_A_ROW, PriorityMailbox
from quorate.hosts.agents.model.message import Message
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Scribe


def message(name: str, priority: str | None = None) -> Message:
    return Message("tell", name, options={"priority": priority} if priority else None)


def test_high_goes_first_and_nobody_waits_for_ever() -> None:
    mailbox = PriorityMailbox([message("normal")])
    mailbox.append(message("low", "low"))
    order: list[str] = []
    for _ in range(IN_A_ROW + 2):
        mailbox.append(message("high", "high"))
        order.append(mailbox.popleft().method)
    assert order == ["high"] * IN_A_ROW + ["normal", "high"]
    for _ in range(2 * IN_A_ROW):
        mailbox.append(message("high", "high"))
        order.append(mailbox.popleft().method)
    assert order.count("low") == 1


def test_as_a_whole_it_is_in_the_order_of_arrival() -> None:
    came = [message("1", "low"), message("2"), message("3", "high"), message("4", "normal")]
    mailbox = PriorityMailbox(came)
    assert list(mailbox) == came and len(mailbox) == 4
    mailbox.remove(came[1])
    assert [mailbox.popleft().method for _ in range(3)] == ["3", "4", "1"]
    assert not mailbox
    with pytest.raises(IndexError):
        mailbox.popleft()


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.runner(fixture="harness")
async def test_a_busy_agent_takes_what_is_urgent_first(harness: AgentCluster, at: str) -> None:
    a = harness.hosts[0]
    name = harness.name()
    scribe: Any = await a.agents.start(Scribe, name, hints={"host": at})
    held = scribe.ask.hold()
    here = next(host for host in harness.hosts if host.id == at).runtime.agents.live
    await until(lambda: name in here and getattr(here[name].agent, "gate", None))
    for number in range(3):
        for priority in ("low", "normal", "high"):
            scribe.options(priority=priority).tell.note(f"{priority} {number}")
    await until(lambda: len(here[name].queue) == 9)
    here[name].agent.gate.set()
    await held
    await until(lambda: len(here[name].agent.lines) == 9)
    lines = await scribe.read()
    assert lines == [f"{one} {at}" for one in ("high", "normal", "low") for at in range(3)]
