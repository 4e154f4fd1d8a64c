"""Links and monitors: which agents stop together, and which are notified, exactly once."""

from typing import Any

import pytest

from quorate.core.errors import AgentNotFound, Fenced, Stopped, UsageError
from quorate.hosts.agents.ownership.program_monitors import MISSED, NOT_FOUND, Exit
from quorate.hosts.api.agent import Agent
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


async def family(harness: OwnershipCluster, children: int = 1) -> None:
    """A watcher w at a that monitors x0, x1, ... at b."""
    await harness.start(Watcher, "w")
    for n in range(children):
        await harness.start(Watcher, f"x{n}", "b")
        await monitor(harness, f"x{n}")


async def monitor(harness: OwnershipCluster, name: str, on: bool = True) -> None:
    await harness.ownership().monitor(harness.a.activate("w"), name, on=on)


def rows(harness: OwnershipCluster, at: str = "a") -> int:
    return len(harness.engines[at].group.machine.downs_for("w"))


# --- monitors of agents ---------------------------------------------------------------------------


async def test_a_death_is_heard_once_with_its_reason_and_acknowledged(
    harness: OwnershipCluster, /
) -> None:
    await family(harness)
    await harness.b.bindings.stop("x0", reason="worn out")
    await harness.pass_time(5)
    assert heard == [("a", "x0", "worn out")]
    assert harness.value("w", "x0") == 1 and rows(harness) == 0
    assert len(harness.ownership().downs.schedule) == 0


async def test_monitoring_a_dead_agent_reports_its_death_at_once(
    harness: OwnershipCluster, /
) -> None:
    await harness.start(Watcher, "w")
    await monitor(harness, "nobody")
    await harness.settle()
    assert heard == [("a", "nobody", "not_found")]


async def test_a_demonitored_agent_causes_no_down_notice(harness: OwnershipCluster, /) -> None:
    await family(harness)
    await monitor(harness, "x0", on=False)
    await harness.b.bindings.stop("x0")
    await harness.pass_time(5)
    assert heard == [] and rows(harness) == 0


async def test_a_down_notice_activates_a_passive_watcher(harness: OwnershipCluster, /) -> None:
    await family(harness)
    harness.a.deactivate("w")
    await harness.b.bindings.stop("x0")
    await harness.settle()
    assert harness.value("w", "x0") == 1


async def test_an_undelivered_down_notice_follows_the_watcher_to_its_next_host(
    harness: OwnershipCluster, /
) -> None:
    await family(harness)
    harness.mini.cut("a")
    harness.mini.lead("b")
    await harness.b.bindings.stop("x0", reason="early")
    await harness.settle()
    assert heard == [] and rows(harness, "b") == 1
    await harness.take_over("w", "c")
    await harness.settle()
    assert heard == [("c", "x0", "early")] and harness.value("w", "x0", "c") == 1
    harness.mini.heal("a")
    await harness.pass_time(5)
    assert len(heard) == 1


async def test_two_hosts_that_both_run_the_handler_leave_one_trace(
    harness: OwnershipCluster, /
) -> None:
    await family(harness)
    harness.mini.lead("b")

    async def stand_still(name: str) -> None:
        await harness.pass_time(5)

    harness.a.before_commit = stand_still
    await harness.b.bindings.stop("x0", reason="early")
    await harness.settle()
    assert [host for host, *_ in heard] == ["a"]
    harness.mini.cut("a")
    await harness.take_over("w", "c")
    await harness.settle()
    assert [host for host, *_ in heard] == ["a", "c"]
    harness.mini.hosts["a"].cut = False
    await harness.pass_time(10)
    assert harness.value("w", "x0", "c") == 1 and rows(harness, "c") == 0


async def test_a_handler_that_raises_hears_it_again(harness: OwnershipCluster, /) -> None:
    await family(harness)
    failing.append("not now")
    await harness.b.bindings.stop("x0")
    harness.a.group.rng.random = lambda: 0.0  # no jitter
    await harness.pass_time(2)
    assert len(heard) == 3 and harness.value("w", "x0") is None and rows(harness) == 1
    failing.clear()
    await harness.pass_time(5)
    assert len(heard) == 4 and harness.value("w", "x0") == 1 and rows(harness) == 0


async def test_a_failing_down_notice_becomes_a_dead_letter_and_blocks_no_other(
    harness: OwnershipCluster, /
) -> None:
    class Picky(Agent):
        kind = "picky"
        idle_after_s = None

        async def on_down(self, name: str, reason: str) -> None:
            heard.append((self.host_id, name, reason))
            if name == "x0":
                raise ValueError("not him")

    await harness.start(Picky, "w")
    for name in ("x0", "x1"):
        await harness.start(Watcher, name, "b")
        await monitor(harness, name)
        await harness.b.bindings.stop(name)
    await harness.pass_time(200)
    assert [name for _, name, _ in heard].count("x1") == 1
    (problem,) = harness.a.problems
    assert "not him" in problem and "was dead-lettered" in problem
    assert not harness.a.group.machine.downs_for("w")


async def test_a_watcher_without_a_handler_acknowledges_notices_silently(
    harness: OwnershipCluster, /
) -> None:
    await harness.start(Deaf, "w")
    await harness.start(Watcher, "x0", "b")
    await monitor(harness, "x0")
    await harness.b.bindings.stop("x0")
    await harness.settle()
    assert rows(harness) == 0


async def test_many_deaths_at_once(harness: OwnershipCluster, /) -> None:
    await family(harness, 60)
    owners = ("agent:x0",)
    for n in range(1, 60):
        await harness.b.bindings.own(f"x{n}", owners[0])
    await harness.b.bindings.stop("x0")  # and with it all the others
    await harness.pass_time(5)
    assert [harness.value("w", f"x{n}") for n in range(60)] == [1] * 60
    assert rows(harness) == 0 and len(heard) == 60


async def test_installing_a_snapshot_loses_no_down_notice(harness: OwnershipCluster, /) -> None:
    await family(harness)
    downs = harness.ownership().downs
    downs.schedule.add = lambda *_: None  # type: ignore[method-assign]
    await harness.b.bindings.stop("x0")
    await harness.settle()
    assert heard == []
    del downs.schedule.add  # type: ignore[attr-defined]
    harness.ownership().on_snapshot_installed()
    await harness.settle()
    assert len(heard) == 1


# --- links ----------------------------------------------------------------------------------------


async def test_linked_agents_die_together_in_both_directions(harness: OwnershipCluster, /) -> None:
    for dies in ("l", "r"):
        await harness.start(Deaf, "l")
        await harness.start(Deaf, "r", "b")
        await harness.ownership().link(harness.a.activate("l"), "r", on=True)
        await harness.c.bindings.stop(dies, reason="worn out")
        await harness.settle()
        assert not harness.lives("l") and not harness.lives("r")


async def test_an_undone_link_ties_nobody_and_nobody_links_to_the_dead(
    harness: OwnershipCluster, /
) -> None:
    await harness.start(Deaf, "l")
    await harness.start(Deaf, "r", "b")
    left = harness.a.activate("l")
    await harness.ownership().link(left, "r", on=True)
    await harness.ownership().link(left, "r", on=False)
    await harness.c.bindings.stop("r")
    await harness.settle()
    assert harness.lives("l")
    with pytest.raises(AgentNotFound):
        await harness.ownership().link(left, "r", on=True)
    for bad in ("l", "", 7, "~a/1"):
        with pytest.raises(UsageError):
            await harness.ownership().link(left, bad, on=True)
    harness.a.host_lease.believes = False
    with pytest.raises(Fenced):
        await harness.ownership().link(left, "w", on=True)


# --- programs -------------------------------------------------------------------------------------


async def test_a_program_sees_exactly_one_exit(harness: OwnershipCluster, /) -> None:
    record = await harness.start(Deaf, "x", "b")
    for at in "abc":
        monitor = harness.ownership(at).watch_exit("x")
        waiting = begin(monitor.wait())
        exits = begin(_all(monitor))
        await harness.settle()
        assert not waiting.done()
        if at == "c":
            await harness.a.bindings.stop("x", reason="worn out")
            assert await waiting == Exit("x", record.life, "worn out")
            assert await exits == [Exit("x", record.life, "worn out")]
            assert await monitor == await monitor == "worn out"
        else:
            waiting.cancel()  # a watcher that gives up does not affect the others
            exits.cancel()
            await harness.settle()
            assert not monitor.done


async def _all(monitor: Any) -> list[Exit]:
    return [exit_ async for exit_ in monitor]


async def test_a_monitor_of_an_unknown_name_reports_not_found(harness: OwnershipCluster, /) -> None:
    assert await harness.ownership().watch_exit("nobody").wait() == Exit("nobody", 0, NOT_FOUND)


async def test_a_monitor_asks_the_group_about_a_locally_unknown_agent(
    harness: OwnershipCluster, /
) -> None:
    harness.mini.hosts["c"].cut = True
    await harness.start(Deaf, "x", "b")
    harness.mini.hosts["c"].cut = False  # it has applied nothing of that
    assert not harness.lives("x", "c")
    monitor = harness.ownership("c").watch_exit("x")
    waiting = begin(monitor.wait())
    await harness.settle()
    assert not waiting.done() and monitor.life
    await harness.a.bindings.stop("x", reason="worn out")
    assert (await waiting).reason == "worn out"


async def test_a_monitor_distinguishes_incarnations_of_a_name(harness: OwnershipCluster, /) -> None:
    first = await harness.start(Deaf, "x")
    monitor = harness.ownership("b").watch_exit("x")
    second = await harness.start(Deaf, "x", "b", policy="replace")
    assert await monitor.wait() == Exit("x", first.life, "replaced")
    again = harness.ownership("b").watch_exit("x")
    assert again.life == second.life and not again.done


async def test_entries_that_were_skipped_and_a_host_that_stops(
    harness: OwnershipCluster, /
) -> None:
    await harness.start(Deaf, "x")
    await harness.start(Deaf, "y")
    monitors = harness.ownership("b").monitors
    gone, stays = monitors.watch("x"), monitors.watch("y")
    tell, monitors.on_applied = monitors.on_applied, lambda _: None  # type: ignore[method-assign]
    await harness.a.bindings.stop("x")
    await harness.settle()
    monitors.on_applied = tell  # type: ignore[method-assign]
    monitors.on_snapshot_installed()
    assert await gone == MISSED and not stays.done
    monitors.stop()
    with pytest.raises(Stopped):
        await stays
    with pytest.raises(Stopped):
        await monitors.watch("y")


async def test_monitors_that_nobody_holds_are_forgotten(harness: OwnershipCluster, /) -> None:
    await harness.start(Deaf, "x")
    for _ in range(100):
        harness.ownership().watch_exit("x")
    kept = harness.ownership().watch_exit("x")
    assert len(harness.ownership().monitors) == 1 and not kept.done
