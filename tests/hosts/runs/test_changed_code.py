"""When code changes, open runs continue, or are suspended until compatible code is deployed."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from quorate.hosts.runs.replay import body as body_module
from tests.hosts.runs import scripted
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import CODE, EFFECTS, Scripted, do, play, step, take_back

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=play)]


@dataclass
class Receipt:
    order: str


@dataclass
class NewReceipt:
    order: str
    currency: str


async def charge() -> Receipt:
    return Receipt(await do("charge"))


async def new_charge() -> NewReceipt:
    return NewReceipt(await do("charge"), "EUR")


async def refund(receipt):
    await take_back(receipt["order"] if isinstance(receipt, dict) else receipt.order)


async def old(agent):
    await quorate.step("charge", charge, undo=refund)
    await quorate.step("reserve", agent.reserve, 5, 0, undo=agent.release)
    return await quorate.receive("approved")


async def with_new_first_step(agent):
    await step("check")
    return await old(agent)


async def with_new_field(_):
    try:
        await quorate.step("charge", new_charge, undo=refund)
    finally:
        await step("never")


async def with_bug(agent):
    await quorate.step("charge", charge)
    await quorate.step("reserve", agent.reserve, 5, 0)
    return agent.typo


BREAKING = {
    with_new_first_step: "has done 'charge' at this point, and the code asks for 'check'",
    with_new_field: "the recorded result of 'charge' does not fit its type",
    with_bug: r"raises AttributeError.*before it reaches receive\('approved'\)",
}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.parametrize("new", BREAKING, ids=lambda new: new.__name__)
def test_a_suspended_run_takes_messages_and_resumes_by_itself(hosts, new, caplog):
    async def scenario(stage):
        await stage.start(old)
        await stage.replay(new)
        assert [run.id for run in await stage.host.runs.list(status="suspended")] == ["r"]
        for waits in (stage.run, anext(stage.run.pieces())):
            with pytest.raises(quorate.StepsChanged, match=BREAKING[new]):
                await waits
        await stage.run.send("approved", "yes")
        await pause(10)
        assert stage.run.status == "suspended"
        CODE["body"] = old
        await pause(20)
        assert (stage.run.status, stage.run.describe()["suspended"]) == ("done", None)
        await stage.run.retry()
        assert (await stage.run, EFFECTS) == ("yes", ["charge"])

    play(scenario, hosts)
    assert sum("run 'r' is suspended" in text for text in caplog.messages) == 1


@pytest.mark.parametrize("new", BREAKING, ids=lambda new: new.__name__)
async def test_a_suspended_run_is_undone_from_its_journal(stage, /, new):
    await stage.start(old)
    await stage.replay(new)
    await stage.run.cancel()
    with pytest.raises(quorate.Cancelled, match="its own clean-up did not run"):
        await stage.run
    assert (EFFECTS, await stage.agent.reserved()) == (["charge", "undo charge"], 0)


async def test_an_undo_that_only_the_old_body_has_is_reported_and_done_later(stage, /):
    async def closure(_):
        await step("charge", undo=lambda what: take_back(what))
        await quorate.receive("never")

    await stage.start(closure)
    await stage.replay(with_new_first_step)
    await stage.run.cancel()
    with pytest.raises(quorate.Cancelled, match=r"'charge' could not be undone.*a lambda"):
        await stage.run
    CODE["body"] = closure
    await stage.run.cancel()
    with pytest.raises(quorate.Cancelled):
        await stage.run
    assert (EFFECTS, stage.run.not_undone()) == (["charge", "undo charge"], [])


def test_an_undo_is_found_through_the_object_that_it_is_bound_to(monkeypatch):
    class Bank:
        async def refund(self, what):
            await take_back(what)

    monkeypatch.setattr(scripted, "BANK", Bank(), raising=False)

    async def body(_):
        await step("charge", undo=scripted.BANK.refund)
        await quorate.receive("never")

    async def scenario(stage):
        await stage.start(body)
        await stage.replay(with_new_first_step)
        await stage.run.cancel()
        await pause(1)
        assert (stage.run.status, EFFECTS) == ("cancelled", ["charge", "undo charge"])

    play(scenario)


@pytest.mark.parametrize("way_out", ["version", "step"])
async def test_retry_gets_a_suspended_run_going(stage, /, way_out, monkeypatch):
    await stage.start(old)
    await stage.replay(with_new_first_step)
    if way_out == "version":
        monkeypatch.setattr(Scripted, "version", 2)
    await stage.run.retry("charge" if way_out == "step" else "")
    await stage.run.send("approved", "yes")
    assert await stage.run == "yes"
    assert ["charge", "check", *["charge"] * (way_out == "step")] == EFFECTS


@pytest.mark.parametrize("order", ["b c", "a c", "c b a"])
async def test_finished_steps_may_be_removed_or_reordered(stage, /, order):
    def body_of(names):
        async def body(_):
            for name in names:
                await step(name)
            first = await quorate.receive("n")
            await step("new", 0.1)
            return first, await quorate.receive("n")

        return body

    await stage.start(body_of("abc"))
    await stage.run.send("n", 1)
    await pause(1)
    await stage.replay(body_of(order.split()), wait_s=0)
    await stage.run.send("n", 2)
    assert list(await asyncio.wait_for(stage.run, 2)) == [1, 2]
    assert EFFECTS == ["a", "b", "c", "new"]


@pytest.mark.parametrize("has_passed", [False, True])
async def test_patched_tells_runs_that_passed_the_change_from_the_others(stage, /, has_passed):
    async def before(_):
        await quorate.receive("go")
        await step("charge")
        await quorate.receive("end")

    async def after(_):
        await quorate.receive("go")
        if quorate.patched("check first"):
            await step("check")
        await step("charge")
        await quorate.receive("end")
        return quorate.patched("check first")

    await stage.start(before)
    for body in (None, after) if has_passed else (after, None):
        await (stage.run.send("go") if body is None else stage.replay(body))
        await pause(2)
    await stage.replay()
    await stage.run.send("end")
    assert await stage.run is not has_passed
    assert ["check", "charge"][has_passed:] == EFFECTS


async def test_a_run_waits_for_another_that_is_suspended(stage, /):
    async def parent(agent, *child):
        if child:
            return await CODE["child"](agent)
        return await quorate.step("child", call_child, agent)

    async def call_child(agent):
        return await agent.agents.get(Scripted, "one").options(request_id="child").body("child")

    CODE["child"] = old
    await stage.start(parent)
    CODE["child"] = with_new_first_step
    await stage.replay()
    (child,) = await stage.host.runs.list(status="suspended")
    CODE["child"] = old
    await child.send("approved", "yes")
    assert await stage.run == "yes"


@pytest.mark.parametrize("is_first_step", [False, True])
async def test_patched_is_false_for_a_run_whose_next_step_was_under_way(
    stage, /, is_first_step, monkeypatch
):
    async def before(_):
        if not is_first_step:
            await step("first")
        await step("charge", 5)

    async def after(_):
        if not is_first_step:
            await step("first")
        await step("new charge" if quorate.patched("new") else "charge", 5)

    await stage.start(before)
    monkeypatch.setattr(body_module, "fingerprint", lambda _: 7)
    await stage.replay(after)
    await stage.run
    await stage.agent.body()
    assert [one for one in EFFECTS if one != "first"] == ["charge", "new charge"]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("same_code", [False, True])
@pytest.mark.parametrize("branches", [[20], [20, 1]])
async def test_a_sleep_keeps_its_deadline_when_branches_are_removed_or_swapped(
    stage, /, branches, same_code, monkeypatch
):
    def body_of(durations):
        async def later(seconds):
            await quorate.sleep(seconds)
            await step(f"after {seconds}")

        return lambda _: asyncio.gather(*map(later, durations))

    await stage.start(body_of([1, 20]))
    if not same_code:
        monkeypatch.setattr(body_module, "fingerprint", lambda _: 7)
    await stage.replay(body_of(branches), wait_s=16)
    assert (stage.run.status, EFFECTS) == ("running", ["after 1"])
    await asyncio.wait_for(stage.run, 3)
    assert EFFECTS == ["after 1", "after 20"]
