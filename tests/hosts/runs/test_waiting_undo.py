"""An exception that suggests a bug fails its run, and leaves the undo to a person."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.runs import execution, retention, waiting_undo
from quorate.hosts.runs.local_runs import LocalRuns
from quorate.hosts.runs.replay import body as replay_body
from tests.async_tests import run_test
from tests.hosts.runs.children_support import EVENTS, HERE, ended, note, run_scenario, undo
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow


class NoSuchItem(KeyError):
    pass


class InDoubt(quorate.UsageError):
    _undo_waits = True


async def fail(error):
    if not HERE["is_fixed"]:
        raise error


async def wrap(error):
    try:
        await fail(error)
    except Exception as caught:
        raise ValueError("the order failed") from caught


async def in_group(error):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(fail(error))


class Shop(quorate.Agent):
    async def _order(self, label):
        await quorate.step("charge", note, label, undo=undo)
        await HERE[label](self)
        return await quorate.step("ship", note, f"ship {label}")

    async def ping(self): ...

    @quorate.durable
    async def order(self, label):
        return await self._order(label)

    @quorate.durable(fails_on=LookupError)
    async def look_up(self, label):
        return await self._order(label)

    @quorate.durable(exclusive=True)
    async def alone(self, label):
        return await self._order(label)


@asynccontextmanager
async def shop_with(settings=None, **bodies):
    EVENTS.clear()
    HERE.update(bodies, is_fixed=False)
    async with VirtualCluster.local(1, **FAST, **(settings or {})) as cluster:
        host = cluster.hosts["a"]
        yield cluster, host, host.agents.get(Shop, "shop")


def in_step(function, error):
    return lambda _: quorate.step("label", function, error)


def with_typo(shop):
    return getattr(shop.agents.get("shop"), "ping" if HERE["is_fixed"] else "pong")()


WAITING = {
    "missing method": with_typo,
    "missing method in a step": lambda shop: quorate.step("label", lambda: with_typo(shop)),
    "body": lambda _: fail(KeyError()),
    "import": lambda _: fail(ModuleNotFoundError()),
    "step": in_step(fail, NameError()),
    "wrong call": lambda _: quorate.step("label", note, *["label"] * (2 - HERE["is_fixed"])),
    "task": lambda _: in_group(TypeError()),
    "task of a step": in_step(in_group, TypeError()),
    "marked class": in_step(fail, InDoubt()),
    "wrapped mark": in_step(wrap, InDoubt()),
}


@pytest.mark.parametrize("decision", ["retry", "cancel"])
@pytest.mark.parametrize("case", WAITING)
async def test_a_mistake_fails_the_run_and_its_undo_waits(case, decision):
    async with shop_with(tea=WAITING[case]) as (_, host, shop):
        run = await host.runs.start(shop.order("tea"), request_id="r")
        await pause(3)
        assert (run.status, EVENTS, run.not_undone()) == ("failed", ["tea"], ["charge"])
        [listed] = await host.runs.list(status="failed")
        assert listed.describe()["undo_waits"]
        [problem] = (await host.health()).problems
        assert problem.kind == "undo_waits" and "'r'" in problem.text
        HERE["is_fixed"] = True
        await getattr(run, decision)()
        assert await ended(run) == ("done" if decision == "retry" else "failed")
        assert EVENTS.count("tea") == 1 and ("undo tea" in EVENTS) == (decision == "cancel")
        assert not (run.describe()["undo_waits"] or run.not_undone())
        assert await host.health()


@pytest.mark.parametrize(
    ("body", "method"),
    [
        (lambda _: fail(NoSuchItem()), "order"),
        (lambda _: wrap(KeyError()), "order"),
        (in_step(fail, NoSuchItem()), "order"),
        (in_step(in_group, ValueError()), "order"),
        (lambda _: fail(KeyError()), "look_up"),
        (in_step(fail, KeyError()), "look_up"),
    ],
)
async def test_an_exception_that_is_raised_on_purpose_undoes_the_run_and_its_parent(body, method):
    async with shop_with(tea=body, box=lambda shop: getattr(shop.me, method)("tea")) as started:
        _, host, shop = started
        assert await ended(await host.runs.start(shop.order("box"))) == "failed"
        assert EVENTS == ["box", "tea", "undo tea", "undo box"]
        assert await host.health()


@pytest.mark.parametrize("decision", ["retry", "cancel"])
async def test_the_failure_frees_the_slot_and_a_decision_takes_it_again(decision):
    bodies = {"tea": WAITING["body"], "jam": lambda _: quorate.sleep(10)}
    async with shop_with(**bodies) as (_, host, shop):
        first = await host.runs.start(shop.alone("tea"))
        await host.runs.start(shop.alone("jam"))
        with pytest.raises(KeyError):
            await first
        await pause(2)
        HERE["is_fixed"] = True
        await getattr(first, decision)()
        await pause(15)
        assert [
            "tea",
            "jam",
            "ship jam",
            "ship tea" if decision == "retry" else "undo tea",
        ] == EVENTS


@pytest.mark.parametrize("decision", ["retry", "cancel"])
@pytest.mark.parametrize("method", ["order", "look_up"])
async def test_a_parent_waits_with_its_children(method, decision):
    bodies = {
        "tea": WAITING["body"],
        "jam": lambda _: quorate.sleep(10),
        "box": lambda shop: asyncio.gather(shop.me.order("tea"), shop.me.order("jam")),
    }
    async with shop_with(**bodies) as (_, host, shop):
        run = await host.runs.start(getattr(shop, method)("box"))
        await pause(4)
        assert (run.status, sorted(EVENTS)) == ("failed", ["box", "jam", "tea"])
        assert len(run.not_undone()) == 3
        HERE["is_fixed"] = True
        await getattr(run, decision)()
        await ended(run)
        verb = "ship" if decision == "retry" else "undo"
        assert sorted(EVENTS[3:5]) == [f"{verb} jam", f"{verb} tea"]
        assert EVENTS[5:] == [f"{verb} box"] and await host.health()


async def test_a_later_failure_of_the_parent_does_not_decide_for_its_child():
    async def box(shop):
        await asyncio.gather(shop.me.order("tea"), return_exceptions=True)
        raise ValueError

    async with shop_with(tea=WAITING["body"], box=box) as (_, host, shop):
        run = await host.runs.start(shop.order("box"))
        await ended(run)
        assert (EVENTS, run.not_undone()) == (["box", "tea", "undo box"], [])


@pytest.mark.runner(run=run_scenario)
@pytest.mark.parametrize("decision", ["cancel", "delete"])
async def test_retention_keeps_the_run_until_it_is_decided(decision):
    async with shop_with(tea=WAITING["body"]) as (_, host, shop):
        await host.runs.set_retention(60)
        run = await host.runs.start(shop.order("tea"))
        await pause(80)
        assert await host.runs.list(status="failed")
        await getattr(run, decision)()
        await pause(80)
        assert not await host.runs.list()
        assert not host.runtime.group.machine.kv_range(ns=retention.ENDED)


async def test_a_run_with_nothing_to_undo_needs_no_decision():
    class Prices(quorate.Agent):
        @quorate.durable
        async def of(self, item):
            return {}[item]

    async with shop_with() as (_, host, _):
        run = await host.runs.start(host.agents.get(Prices, "prices").of("tea"))
        assert await ended(run) == "failed"
        assert not run.describe()["undo_waits"] and await host.health()


async def test_before_the_switch_a_mistake_suspends_and_that_run_resumes_by_itself():
    bodies = {"tea": WAITING["body"], "jam": WAITING["step"]}
    async with shop_with({"command_version_max": 12}, **bodies) as (_, host, shop):
        await host.runs.start(shop.order("tea"), request_id="r")
        assert await ended(await host.runs.start(shop.order("jam"))) == "failed"
        assert "undo jam" in EVENTS
        assert await host.finalize_upgrade() == 13
        await pause(10)
        assert host.runs.get("r").status == "suspended"
        HERE["is_fixed"] = True
        await pause(20)
        assert host.runs.get("r").status == "done"


WAITS = test_a_mistake_fails_the_run_and_its_undo_waits
DECISION = {"decision": "cancel"}


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        ((waiting_undo, "MISTAKES", ()), WAITS, {"case": "step", **DECISION}),
        ((execution, "CALL_RULES_VERSION", 99), WAITS, {"case": "body", **DECISION}),
        (
            (replay_body, "mark_of", lambda _: None),
            test_a_parent_waits_with_its_children,
            {"method": "look_up", **DECISION},
        ),
        (
            (LocalRuns, "_needs_slot", lambda _, journal, run: False),
            test_the_failure_frees_the_slot_and_a_decision_takes_it_again,
            DECISION,
        ),
        (
            (retention, "FOREVER_MS", 1),
            test_retention_keeps_the_run_until_it_is_decided,
            DECISION,
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, bug, test, arguments):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, **arguments)
