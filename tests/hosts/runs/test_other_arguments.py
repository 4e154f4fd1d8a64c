"""A finished step or call that is replayed with other arguments suspends its run."""

import dataclasses
import itertools
import uuid
from datetime import timedelta
from functools import partial
from typing import NamedTuple

import pydantic
import pytest

import quorate
from quorate.core.machine import commands
from quorate.hosts.agents.model.argument_checksum import checksum
from quorate.hosts.agents.model.argument_digests import differ, digests_of
from quorate.hosts.runs import call_scopes, run_handle_service
from quorate.hosts.runs.replay import body as replay_body
from quorate.hosts.runs.rows import step_write
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, Scripted, do, fail, stage, step, take_back

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def clean():
    EFFECTS.clear()


class Inbox(quorate.Agent):
    async def note(self, value):
        await self.state.put("value", value)

    @quorate.durable
    async def keep(self):
        await quorate.receive("never")

    @quorate.durable
    async def echo(self, value):
        return value


def inbox(agent, **options):
    return agent.agents.get(Inbox, "inbox").options(**options)


async def tell(agent, value, **options):
    inbox(agent, **options).tell.note(value)


def ignore(*_, **__):
    pass


ONCE = {"delivery": "exactly_once"}
CALLS = {
    "step": lambda _, value: quorate.step("quote", ignore, value),
    "partial": lambda _, value: quorate.step("quote", partial(ignore, price=value)),
    "child": lambda agent, value: inbox(agent).echo(value),
    "ask": lambda agent, value: inbox(agent).note(value),
    "ask once": lambda agent, value: inbox(agent, **ONCE).ask.note(value),
    "tell": tell,
    "tell once": partial(tell, **ONCE),
    "put": lambda agent, value: agent.agents.queue("mail").put(value),
    "put once": lambda agent, value: agent.agents.queue("mail").put_many([value], **ONCE),
    "write": lambda agent, value: quorate.host_of(agent).kv.put("key", value),
    "publish": lambda agent, value: quorate.host_of(agent).topic("news").publish("a", value),
    "send": lambda agent, value: agent.agents.runs.get("keeper").send("note", value),
}


def body_of(call, value):
    async def body(agent):
        await CALLS[call](agent, value())
        await step("mail")
        await quorate.receive("go")
        await step("charge")

    return body


async def replayed(one, call, first, second):
    """Make the call with one value, and replay it with another."""
    await one.host.runs.start(one.host.agents.get(Inbox, "inbox").keep(), request_id="keeper")
    await one.start(body_of(call, lambda: first))
    await one.replay(body_of(call, lambda: second), wait_s=0)
    one.host.agents.register(Inbox)
    await one.run.send("go")
    await pause(3)


@pytest.mark.parametrize("call", CALLS)
async def test_other_arguments_suspend_the_run_until_an_operator_resumes_it(call):
    async with stage(1) as one:
        await replayed(one, call, {"tea": 10}, {"tea": 10, "jam": 99})
        assert (one.run.status, EFFECTS) == ("suspended", ["mail"])
        with pytest.raises(quorate.StepsChanged, match=r"other arguments.* retry\(\) goes on"):
            await one.run
        await one.run.retry()
        await pause(3)
        assert (one.run.status, EFFECTS) == ("done", ["mail", "charge"])
        assert "other arguments" in one.run.describe()["warning"]


@dataclasses.dataclass
class Old:
    item: str


@dataclasses.dataclass
class New:
    item: str
    notes: list[str] = dataclasses.field(default_factory=list)


@pytest.mark.parametrize("call", CALLS)
async def test_a_field_that_a_deploy_adds_with_a_default_is_not_compared(call):
    async with stage(1) as one:
        await replayed(one, call, [Old("tea")], [New("tea")])
        assert (one.run.status, one.run.describe()["warning"]) == ("done", None)


async def test_time_limits_are_not_compared():
    numbers = itertools.count(50)

    async def body(agent):
        host, left = quorate.host_of(agent), next(numbers)
        work = partial(ignore, timeout=left)
        await quorate.step("quote", work, timedelta(seconds=left), timeout=left)
        await host.kv.put("key", 1, ttl=left, timeout=left)
        await host.kv.extend("key", left)
        await host.queue("mail").put("tea", delay=left, expires=left + 9, timeout=left)
        await agent.me.options(timeout=left).release(1)
        await quorate.receive("go", timeout=left)

    async with stage(1) as one:
        await one.start(body)
        await one.replay()
        await one.run.send("go")
        await one.run
        assert one.run.describe()["warning"] is None


async def test_a_resume_accepts_only_the_steps_so_far():
    async def body(_):
        for name in ("quote", "charge"):
            await quorate.step(name, ignore, uuid.uuid4())
            await quorate.receive("go")

    async with stage(1) as one:
        await one.start(body)
        for name in ("quote", "charge"):
            await one.replay()
            assert repr(name) in (one.run.describe()["suspended"] or "")
            await one.run.retry()
            await one.run.send("go")
            await pause(2)
        await one.run


async def test_a_retry_of_another_suspension_accepts_nothing():
    async with stage(1) as one:
        await one.start(body_of("step", lambda: 10))
        await one.replay(lambda _: step("other"))
        await one.run.retry()
        await pause(2)
        await one.replay(body_of("step", lambda: 99))
        assert "other arguments" in one.run.describe()["suspended"]


async def test_a_step_that_a_retry_keeps_is_not_mixed_with_a_new_result():
    slots = {}

    def reserve():
        return slots.setdefault(quorate.request_id.get(), "ab"[len(slots) > 0])

    async def body(_):
        slot = await quorate.step("reserve", reserve, undo=take_back)
        label = await quorate.step("label", do, f"label {slot}")
        await quorate.step("ship", fail if slot == "a" else do, "ship")
        return label

    async with stage(1) as one:
        await one.start(body)
        await one.run.retry()
        await pause(2)
        assert one.run.status == "suspended"
        await one.run.retry("label")
        assert await one.run == "label b"


async def test_a_cancel_still_reaches_the_clean_up_and_the_undo():
    async def body(_):
        await quorate.step("quote", ignore, uuid.uuid4())
        await step("reserve", undo=lambda what: take_back(what))
        try:
            await quorate.receive("go")
        finally:
            await step("close")

    async with stage(1) as one:
        await one.start(body)
        await one.replay()
        await one.run.cancel()
        await pause(3)
        assert EFFECTS == ["reserve", "close", "undo reserve"]


@pytest.mark.parametrize("price", [10, 99])
async def test_the_row_of_an_earlier_release_only_warns(price):
    async with stage(1) as one:
        await one.start(body_of("step", lambda: 10))
        row = one.rows()["quote"]._replace(arguments=None, checksum=checksum((10,)))
        write = commands.txn([], [step_write("r", "quote", row)])
        await one.host.runtime.group.propose(write, 1000, None)
        await one.replay(body_of("step", lambda: price))
        await one.run.send("go")
        await one.run
        assert bool(one.run.describe()["warning"]) == (price == 99)


async def test_a_failed_child_is_retried_although_a_deploy_has_added_a_field():
    def body_with(order, charge):
        async def body(agent, given=None):
            if given is None:
                return await agent.agents.get(Scripted, "one").body(order)
            await step("reserve")
            return await quorate.step("charge", charge, "charge")

        return body

    async with stage(1) as one:
        await one.start(body_with(Old("tea"), fail))
        await one.replay(body_with(New("tea"), do))
        await one.run.retry()
        await one.run
        assert EFFECTS == ["reserve", "charge failed", "charge"]


SUSPENDS = test_other_arguments_suspend_the_run_until_an_operator_resumes_it


@pytest.mark.parametrize(
    ("bug", "test", "call"),
    [
        ((replay_body, "differ", lambda *_: False), SUSPENDS, "step"),
        ((call_scopes, "differ", lambda *_: False), SUSPENDS, "ask"),
        ((run_handle_service, "acceptance", lambda *_: commands.get("key")), SUSPENDS, "child"),
        (
            (replay_body, "differ", lambda old, new: old != new),
            test_a_field_that_a_deploy_adds_with_a_default_is_not_compared,
            "step",
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, bug, test, call):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, call=call)


# --- the digests ----------------------------------------------------------------------------------


class Model(pydantic.BaseModel):
    item: str
    old: Old | None = None


class Pair(NamedTuple):
    item: str
    count: int = 1


@dataclasses.dataclass
class Required:
    item: str
    count: int


def are_different(first, second):
    return differ(digests_of((first, 1), {}), digests_of((second, 1), {}))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (1, 1.0),
        ([1, 2], (1, 2)),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}),
        ({1, 9}, {9, 1}),
        (object(), object()),
        (float("nan"), float("nan")),
        (New("tea"), Old("tea")),
        *((Old("tea"), new) for new in (Model(item="tea"), Pair("tea"))),
    ],
)
def test_equal_arguments_have_equal_digests(first, second):
    assert not are_different(first, second)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (None, 0),
        (-1, -2),
        ("1", 1),
        ([[1], 2], [[1, 2]]),
        ({"tea": 1}, {"jam": 1}),
        ({"tea"}, {"jam"}),
        ("x" * 99_999 + "a", "x" * 99_999 + "b"),
        ([*range(9999), 1], [*range(9999), 2]),
        (Old("tea"), Required("tea", 1)),
        (New("tea"), New("tea", ["gift"])),
        (Model(item="tea"), Model(item="tea", old=Old("jam"))),
        ([Pair("tea"), Pair("jam")], [Pair("jam"), Pair("tea")]),
    ],
    ids=lambda value: type(value).__name__,
)
def test_other_arguments_have_other_digests(first, second):
    assert are_different(first, second) and not are_different(first, first)


def test_the_digests_accept_any_arguments():
    cycle, items = New("tea"), iter([1])
    cycle.notes += [cycle, cycle, cycle.notes]
    assert digests_of((cycle, 10**5000, "\ud800", float("inf"), items, {"a", 1}, Old), {})
    assert list(items) == [1]
