"""Messages are answered, ordered and bounded, and each has an explicit outcome."""

import asyncio
from typing import Any

import pytest

from quorate.core.errors import (
    AgentError,
    AgentNotFound,
    CircularAsk,
    MailboxFull,
    OutcomeUnknown,
    Overloaded,
    Timeout,
    UsageError,
)
from quorate.hosts.agents.model.context import AgentSettings
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Circle, Patient, Scribe, Shop, Small

pytestmark = pytest.mark.runner(fixture="harness")


async def start(harness: AgentCluster, cls: Any, at: str) -> Any:
    """(name, a proxy on the first host) of a new agent on host `at`."""
    name = harness.name()
    await harness.hosts[0].agents.start(cls, name, hints={"host": at})
    return name, harness.hosts[0].agents.get(name)


@pytest.mark.parametrize("at", ["a", "b"])
async def test_messages_of_one_sender_come_in_order(harness: AgentCluster, at: str) -> None:
    _, scribe = await start(harness, Scribe, at)
    for number in range(300):
        if number % 7:
            scribe.tell.note(number)
        else:
            scribe.ask.note(number)
    assert await scribe.read() == list(range(300))


@pytest.mark.parametrize("at", ["a", "b"])
async def test_a_future_and_a_deadline(harness: AgentCluster, at: str) -> None:
    _, scribe = await start(harness, Scribe, at)
    pending = scribe.ask.hold()
    assert not pending.done()
    with pytest.raises(Timeout if at == "a" else OutcomeUnknown):
        await scribe.options(timeout=0.05).note("behind the one that waits")
    name = scribe.name
    opener = harness.hosts[2].agents.get(name)
    opening = opener.ask.open()  # shared: it waits for the turn that holds the mailbox
    assert not opening.done()
    holder = next(
        host.runtime.agents.live[name] for host in harness.hosts if name in host.runtime.agents.live
    )
    await until(lambda: getattr(holder.agent, "gate", None))  # it may still be activating
    if at == "b":  # the host it went to counts by itself, from when it came
        await until(lambda: any(message.method == "note" for message in holder.queue))
        note = next(message for message in holder.queue if message.method == "note")
        await until(lambda: holder.host.now() > note.deadline)
    holder.agent.gate.set()
    assert await pending == "released"
    await opening
    lines = await scribe.read()
    assert lines == [], "what nobody waited for any more was not begun"


@pytest.mark.parametrize("at", ["a", "b"])
async def test_the_pending_asks_of_a_host_are_limited(
    harness: AgentCluster, at: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, scribe = await start(harness, Scribe, at)
    calls = harness.hosts[0].runtime.agents.parts.calls
    assert calls.asks_max == AgentSettings().calls_pending_max
    assert calls.asks == 0, "those of other stories have ended"
    monkeypatch.setattr(calls, "asks_max", 10)
    asks = [scribe.ask.hold(), *(scribe.ask.note(number) for number in range(9))]
    with pytest.raises(Overloaded, match="10 unanswered calls"):
        scribe.ask.note("one too many")
    with pytest.raises(Overloaded):
        await scribe.note("one too many")
    scribe.tell.note("nobody waits for a tell")
    here = next(host.runtime.agents.live for host in harness.hosts if host.id == at)
    await until(lambda: scribe.name in here)
    scribe_there: Any = here[scribe.name].agent
    await until(lambda: getattr(scribe_there, "gate", None))  # it may still be activating
    scribe_there.gate.set()
    await asyncio.gather(*(ask.future for ask in asks))
    assert calls.asks == 0
    assert await scribe.read() == [*range(9), "nobody waits for a tell"]


@pytest.mark.parametrize("at", ["a", "b"])
async def test_an_exception_reaches_the_caller_with_its_type_and_where_it_came_from(
    harness: AgentCluster, at: str
) -> None:
    _, scribe = await start(harness, Scribe, at)
    with pytest.raises(AgentError) as raised:
        await scribe.raise_error("which page?")
    error = raised.value
    assert (error.type, error.text, error.outcome) == (
        "LookupError",
        "which page?",
        "not_applied",
    )
    assert "raise_error" in error.traceback and "sample_agents.py" in error.traceback
    with pytest.raises(UsageError, match="no method 'raed'; did you mean 'read'"):
        await scribe.raed()
    with pytest.raises(UsageError, match="the result cannot be encoded"):
        await scribe.odd_answer()
    with pytest.raises(AgentError, match="TypeError"):
        await scribe.note()
    with pytest.raises(UsageError, match="arguments cannot be encoded"):
        await scribe.note(object())
    assert await scribe.note("fine") == 1


async def test_an_agent_knows_who_calls(harness: AgentCluster) -> None:
    _, first = await start(harness, Scribe, "a")
    name, _ = await start(harness, Scribe, "b")
    assert (await harness.hosts[1].agents.get(name).who())[:2] == ["b", ""]
    host, caller, epoch = await first.ask_of(name, "who")
    assert (host, caller) == ("a", first.name) and epoch > 0


async def test_shared_methods_overlap_and_others_do_not(harness: AgentCluster) -> None:
    _, scribe = await start(harness, Scribe, "b")
    overlapping = [scribe.ask.overlap() for _ in range(5)]
    await scribe.open()  # a sixth one, while the five wait
    assert [await one for one in overlapping] == ["overlapped"] * 5


async def test_an_ask_that_comes_around_is_refused_unless_it_is_shared(
    harness: AgentCluster,
) -> None:
    one, first = await start(harness, Scribe, "a")
    two, _ = await start(harness, Scribe, "b")
    assert await first.ask_of(two, "ask_of", one, "read") == []
    with pytest.raises(CircularAsk, match=f"{one} > {two} > {one}"):
        await first.ask_of(two, "ask_of", one, "note", "never")
    with pytest.raises(CircularAsk):
        await first.ask_of(one, "note", "never")


@pytest.mark.parametrize("at", ["a", "b"])
async def test_a_deadlock_is_detected_and_one_agent_gets_the_error(
    harness: AgentCluster, at: str
) -> None:
    Circle.arrived = 0
    a, _, _ = harness.hosts
    names = [harness.name() for _ in range(3)]
    for number, name in enumerate(names):
        await a.agents.start(Circle, name, hints={"host": "a" if number else at})
    ring = list(zip(names, [*names[1:], names[0]], strict=True))
    answers = await asyncio.gather(
        *(a.agents.get(name).meet(following, len(names)) for name, following in ring),
        return_exceptions=True,
    )
    refused = [one for one in answers if isinstance(one, CircularAsk)]
    assert len(refused) == 1, answers
    assert all(name in str(refused[0]) for name in names)


@pytest.mark.parametrize("at", ["a", "b"])
async def test_a_full_mailbox_refuses_or_has_the_caller_wait(
    harness: AgentCluster, at: str
) -> None:
    for cls in (Small, Patient):
        _, small = await start(harness, cls, at)
        here = next(h for h in harness.hosts if h.id == at).runtime.agents.live
        running = small.ask.hold()
        activation = None
        while activation is None or activation.turn is None:
            activation = here.get(small.name)
            await asyncio.sleep(0)
        asks = [small.ask.note(number) for number in range(4)]
        await until(lambda activation=activation: len(activation.queue) >= 2)
        if cls is Small:
            await until(lambda asks=asks: sum(ask.done() for ask in asks) == 2)
            for ask in asks[2:]:
                with pytest.raises(MailboxFull):
                    await ask
        activation.agent.gate.set()
        await running
        await asyncio.gather(*(ask.future for ask in asks), return_exceptions=True)
        assert await small.read() == ([0, 1] if cls is Small else [0, 1, 2, 3])


async def test_a_tell_to_nobody_is_a_dead_letter_and_an_ask_an_error(harness: AgentCluster) -> None:
    a, _, _ = harness.hosts
    name = harness.name("nobody")
    with pytest.raises(AgentNotFound):
        await a.agents.get(name).note("hello")
    a.agents.get(name).tell.note("hello")
    await until(lambda: a.agents.dead_letters(name))
    (letter,) = a.agents.dead_letters(name)
    assert (letter.target, letter.method, letter.sender) == (name, "note", "host a")
    assert "does not exist" in letter.why


async def test_options_are_checked_where_they_are_given(harness: AgentCluster) -> None:
    proxy = harness.hosts[0].agents.get("anybody")
    for wrong in ({"timeout": 0}, {"consistency": "weak"}, {"delivery": "twice"}):
        with pytest.raises(UsageError):
            proxy.options(**wrong)
    name, shop = await start(harness, Shop, "b")
    await shop.options(consistency="strong", timeout=5).write("note", "kept")
    assert (await harness.hosts[2].agents.get(name).report())["note"] == "kept"
