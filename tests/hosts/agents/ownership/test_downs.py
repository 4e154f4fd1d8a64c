"""Links and monitors: which agents stop together, and which are notified, exactly once."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.core.errors import AgentNotFound, Fenced, Stopped, UsageError
from quorate.hosts.agents.api.agent import Agent
from quorate.hosts.agents.ownership.monitors import MISSED, NOT_FOUND, Exit
from tests.hosts.agents.ownership.fake_cluster import OwnershipCluster, begin, run_on_fakes

pytestmark = pytest.mark.runner(run=run_on_fakes)

heard: list[tuple[str, str, str]] = []
"""(host, who, why) of every run of a handler, committed or not."""
failing: list[str] = []


class Watcher(Agent):
    """Keeps in its state how often it heard of each death."""

    kind = "watcher"
    idle_after_s = None

    async def on_down(self, name: str, reason: str) -> None:
        heard.append((self.host_id, name, reason))
        if failing:
            raise ValueError(failing[0])
        state: Any = self.state
        state.put(name, (state.get(name) or 0) + 1)


class Deaf(Agent):
    kind = "deaf"


@pytest.fixture(autouse=True)
def fresh() -> None:
    heard.clear()
    failing.clear()


async def family(world: OwnershipCluster, children: int = 1) -> None:
    """A watcher w at a that monitors x0, x1, ... at b."""
    await world.start(Watcher, "w")
    for n in range(children):
        await world.start(Watcher, f"x{n}", "b")
        await monitor(world, f"x{n}")


async def monitor(world: OwnershipCluster, name: str, on: bool = True) -> None:
    await world.ownership().monitor(world.a.bring_up("w"), name, on=on)


def rows(world: OwnershipCluster, at: str = "a") -> int:
    return len(world.engines[at].group.machine.downs_for("w"))


# --- monitors of agents ---------------------------------------------------------------------------


def test_a_death_is_heard_once_with_its_reason_and_acknowledged() -> None:
    async def scenario(world: OwnershipCluster) -> None:
        await family(world)
        await world.b.bindings.stop("x0", reason="worn out")
        await world.pass_time(5)
        assert heard == [("a", "x0", "worn out")]
        assert world.value("w", "x0") == 1 and rows(world) == 0
        assert len(world.ownership().downs.schedule) == 0

    run_on_fakes(scenario)


async def test_monitoring_a_dead_agent_reports_its_death_at_once(
    world: OwnershipCluster, /
) -> None:
    await world.start(Watcher, "w")
    await monitor(world, "nobody")
    await world.settle()
    assert heard == [("a", "nobody", "not_found")]


async def test_a_demonitored_agent_causes_no_down_notice(world: OwnershipCluster, /) -> None:
    await family(world)
    await monitor(world, "x0", on=False)
    await world.b.bindings.stop("x0")
    await world.pass_time(5)
    assert heard == [] and rows(world) == 0


async def test_a_down_notice_activates_a_passive_watcher(world: OwnershipCluster, /) -> None:
    await family(world)
    world.a.let_go("w")
    await world.b.bindings.stop("x0")
    await world.settle()
    assert world.value("w", "x0") == 1


def test_an_undelivered_down_notice_follows_the_watcher_to_its_next_host() -> None:
    async def scenario(world: OwnershipCluster) -> None:
        await family(world)
        world.mini.cut("a")
        world.mini.lead("b")
        await world.b.bindings.stop("x0", reason="early")
        await world.settle()
        assert heard == [] and rows(world, "b") == 1
        await world.take_over("w", "c")
        await world.settle()
        assert heard == [("c", "x0", "early")] and world.value("w", "x0", "c") == 1
        world.mini.heal("a")
        await world.pass_time(5)
        assert len(heard) == 1

    run_on_fakes(scenario)


async def test_two_hosts_that_both_run_the_handler_leave_one_trace(
    world: OwnershipCluster, /
) -> None:
    await family(world)
    world.mini.lead("b")

    async def stand_still(name: str) -> None:
        await world.pass_time(5)

    world.a.before_commit = stand_still
    await world.b.bindings.stop("x0", reason="early")
    await world.settle()
    assert [host for host, *_ in heard] == ["a"]
    world.mini.cut("a")
    await world.take_over("w", "c")
    await world.settle()
    assert [host for host, *_ in heard] == ["a", "c"]
    world.mini.hosts["a"].cut = False
    await world.pass_time(10)
    assert world.value("w", "x0", "c") == 1 and rows(world, "c") == 0


def test_a_handler_that_raises_hears_it_again() -> None:
    async def scenario(world: OwnershipCluster) -> None:
        await family(world)
        failing.append("not now")
        await world.b.bindings.stop("x0")
        world.a.group.rng.random = lambda: 0.0  # no jitter
        await world.pass_time(2)
        assert len(heard) == 3 and world.value("w", "x0") is None and rows(world) == 1
        failing.clear()
        await world.pass_time(5)
        assert len(heard) == 4 and world.value("w", "x0") == 1 and rows(world) == 0

    run_on_fakes(scenario)


async def test_a_failing_down_notice_becomes_a_dead_letter_and_blocks_no_other(
    world: OwnershipCluster, /
) -> None:
    class Picky(Agent):
        kind = "picky"
        idle_after_s = None

        async def on_down(self, name: str, reason: str) -> None:
            heard.append((self.host_id, name, reason))
            if name == "x0":
                raise ValueError("not him")

    await world.start(Picky, "w")
    for name in ("x0", "x1"):
        await world.start(Watcher, name, "b")
        await monitor(world, name)
        await world.b.bindings.stop(name)
    await world.pass_time(200)
    assert [name for _, name, _ in heard].count("x1") == 1
    (problem,) = world.a.problems
    assert "not him" in problem and "failed 8 times" in problem
    assert not world.a.group.machine.downs_for("w")


async def test_a_watcher_without_a_handler_acknowledges_notices_silently(
    world: OwnershipCluster, /
) -> None:
    await world.start(Deaf, "w")
    await world.start(Watcher, "x0", "b")
    await monitor(world, "x0")
    await world.b.bindings.stop("x0")
    await world.settle()
    assert rows(world) == 0


async def test_many_deaths_at_once(world: OwnershipCluster, /) -> None:
    await family(world, 60)
    owners = ("agent:x0",)
    for n in range(1, 60):
        await world.b.bindings.own(f"x{n}", owners[0])
    await world.b.bindings.stop("x0")  # and with it all the others
    await world.pass_time(5)
    assert [world.value("w", f"x{n}") for n in range(60)] == [1] * 60
    assert rows(world) == 0 and len(heard) == 60


async def test_installing_a_snapshot_loses_no_down_notice(world: OwnershipCluster, /) -> None:
    await family(world)
    downs = world.ownership().downs
    downs.schedule.add = lambda *_: None  # type: ignore[method-assign]
    await world.b.bindings.stop("x0")
    await world.settle()
    assert heard == []
    del downs.schedule.add  # type: ignore[attr-defined]
    world.ownership().on_snapshot_installed()
    await world.settle()
    assert len(heard) == 1


# --- links ----------------------------------------------------------------------------------------


async def test_linked_agents_die_together_in_both_directions(world: OwnershipCluster, /) -> None:
    for dies in ("l", "r"):
        await world.start(Deaf, "l")
        await world.start(Deaf, "r", "b")
        await world.ownership().link(world.a.bring_up("l"), "r", on=True)
        await world.c.bindings.stop(dies, reason="worn out")
        await world.settle()
        assert not world.lives("l") and not world.lives("r")


async def test_an_undone_link_ties_nobody_and_nobody_links_to_the_dead(
    world: OwnershipCluster, /
) -> None:
    await world.start(Deaf, "l")
    await world.start(Deaf, "r", "b")
    left = world.a.bring_up("l")
    await world.ownership().link(left, "r", on=True)
    await world.ownership().link(left, "r", on=False)
    await world.c.bindings.stop("r")
    await world.settle()
    assert world.lives("l")
    with pytest.raises(AgentNotFound):
        await world.ownership().link(left, "r", on=True)
    for bad in ("l", "", 7, "~a/1"):
        with pytest.raises(UsageError):
            await world.ownership().link(left, bad, on=True)
    world.a.tenancy.believes = False
    with pytest.raises(Fenced):
        await world.ownership().link(left, "w", on=True)


# --- programs -------------------------------------------------------------------------------------


async def test_a_program_sees_exactly_one_exit(world: OwnershipCluster, /) -> None:
    record = await world.start(Deaf, "x", "b")
    for at in "abc":
        monitor = world.ownership(at).watch_exit("x")
        waiting = begin(monitor.wait())
        exits = begin(_all(monitor))
        await world.settle()
        assert not waiting.done()
        if at == "c":
            await world.a.bindings.stop("x", reason="worn out")
            assert await waiting == Exit("x", record.life, "worn out")
            assert await exits == [Exit("x", record.life, "worn out")]
            assert await monitor == await monitor == "worn out"
        else:
            waiting.cancel()  # a watcher that gives up does not affect the others
            exits.cancel()
            await world.settle()
            assert not monitor.done


async def _all(monitor: Any) -> list[Exit]:
    return [exit_ async for exit_ in monitor]


async def test_a_monitor_of_an_unknown_name_reports_not_found(world: OwnershipCluster, /) -> None:
    assert await world.ownership().watch_exit("nobody").wait() == Exit("nobody", 0, NOT_FOUND)


def test_a_monitor_asks_the_group_about_a_locally_unknown_agent() -> None:
    async def scenario(world: OwnershipCluster) -> None:
        world.mini.hosts["c"].cut = True
        await world.start(Deaf, "x", "b")
        world.mini.hosts["c"].cut = False  # it has applied nothing of that
        assert not world.lives("x", "c")
        monitor = world.ownership("c").watch_exit("x")
        waiting = begin(monitor.wait())
        await world.settle()
        assert not waiting.done() and monitor.life
        await world.a.bindings.stop("x", reason="worn out")
        assert (await waiting).reason == "worn out"

    run_on_fakes(scenario)


def test_a_monitor_distinguishes_incarnations_of_a_name() -> None:
    async def scenario(world: OwnershipCluster) -> None:
        first = await world.start(Deaf, "x")
        monitor = world.ownership("b").watch_exit("x")
        second = await world.start(Deaf, "x", "b", policy="replace")
        assert await monitor.wait() == Exit("x", first.life, "replaced")
        again = world.ownership("b").watch_exit("x")
        assert again.life == second.life and not again.done

    run_on_fakes(scenario)


async def test_entries_that_were_skipped_and_a_host_that_stops(world: OwnershipCluster, /) -> None:
    await world.start(Deaf, "x")
    await world.start(Deaf, "y")
    monitors = world.ownership("b").monitors
    gone, stays = monitors.watch("x"), monitors.watch("y")
    tell, monitors.on_applied = monitors.on_applied, lambda _: None  # type: ignore[method-assign]
    await world.a.bindings.stop("x")
    await world.settle()
    monitors.on_applied = tell  # type: ignore[method-assign]
    monitors.on_snapshot_installed()
    assert await gone == MISSED and not stays.done
    monitors.stop()
    with pytest.raises(Stopped):
        await stays
    with pytest.raises(Stopped):
        await monitors.watch("y")


async def test_monitors_that_nobody_holds_are_forgotten(world: OwnershipCluster, /) -> None:
    await world.start(Deaf, "x")
    for _ in range(100):
        world.ownership().watch_exit("x")
    kept = world.ownership().watch_exit("x")
    assert len(world.ownership().monitors) == 1 and not kept.done
