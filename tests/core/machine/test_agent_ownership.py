"""Owners, links and monitors: which agents end together, which are notified, and termination."""

from itertools import pairwise

import pytest

from quorate.core.machine import commands as c
from quorate.core.machine import limits, results
from quorate.core.machine.agents import agent_commands as a
from quorate.core.machine.agents import agent_rows
from quorate.core.machine.records import AgentDown
from tests.core.machine.agent_tools import (
    ANN,
    BOB,
    alive,
    commit,
    lives,
    start,
    two_hosts,
    why,
)
from tests.core.machine.harness import MachineHarness
from tests.inspection import lease_attached, owned_by


def test_an_agent_ends_with_its_last_owner() -> None:
    harness = two_hosts()
    start(harness, "boss")
    start(harness, "deputy")
    start(harness, "worker", "agent:boss", "agent:deputy")
    assert harness.do(a.agent_stop("boss"))[1] == 1
    assert (
        alive(harness, "worker").owners == ("agent:deputy",) and why(harness, "worker") == "updated"
    )
    assert harness.do(a.agent_stop("deputy", reason="done"))[1] == 2
    assert why(harness, "worker") == "stopped owner agent:deputy ended"
    assert lives(harness)


def test_an_agent_ends_with_the_lease_that_owns_it() -> None:
    harness = two_hosts()
    start(harness, "session", f"lease:{BOB}")
    start(harness, "below", "agent:session")
    start(harness, "other")
    assert lease_attached(harness.machine, BOB) == [("agent", "session")]
    assert harness.do(c.lease_revoke(BOB))[1] == 1, "one thing hung on it"
    assert why(harness, "session") == f"stopped owner lease:{BOB} ended"
    assert why(harness, "below") == "stopped owner agent:session ended"
    assert lives(harness, "other")


def test_an_ended_agent_is_attached_to_no_lease() -> None:
    harness = two_hosts()
    start(harness, "session", f"lease:{BOB}")
    harness.do(a.agent_stop("session"))
    assert lease_attached(harness.machine, BOB) == []
    start(harness, "session")
    harness.do(c.lease_revoke(BOB))
    assert lives(harness, "session"), "the new life has no owner"


def test_orphans_follow_their_policy() -> None:
    harness = two_hosts()
    start(harness, "top")
    start(harness, "boss", "agent:top", f"lease:{BOB}")
    start(harness, "stops", "agent:boss")
    start(harness, "goes-on", "agent:boss", orphan="continue")
    start(harness, "adopted", "agent:boss", orphan="adopt")
    harness.do(a.agent_stop("boss"))
    assert lives(harness, "adopted", "goes-on", "top")
    assert alive(harness, "goes-on").owners == ()
    assert alive(harness, "adopted").owners == ("agent:top", f"lease:{BOB}")
    harness.do(a.agent_stop("top"))
    assert alive(harness, "adopted").owners == (f"lease:{BOB}",)
    harness.do(c.lease_revoke(BOB))
    assert lives(harness, "goes-on")


def test_an_agent_that_nobody_adopts_stops() -> None:
    harness = two_hosts()
    start(harness, "boss")
    start(harness, "child", "agent:boss", orphan="adopt")
    harness.do(a.agent_own("boss", "agent:child"))
    assert harness.do(a.agent_stop("boss"))[1] == 2, "it is not its own owner"


def test_a_ring_of_owners_ends_each_once() -> None:
    harness = two_hosts()
    start(harness, "a")
    start(harness, "b", "agent:a")
    start(harness, "c", "agent:b")
    harness.do(a.agent_own("a", "agent:c"))
    harness.run(a.agent_link("a", "b"), a.agent_link("b", "c"))
    assert harness.do(a.agent_stop("b", reason="x"))[1] == 3
    stopped = [name for name, record, _ in harness.machine.agent_changes if record is None]
    assert sorted(stopped) == ["a", "b", "c"]
    assert harness.store.tables["agent_rows"] == {} == harness.store.tables["agents"]


def test_an_owner_that_moves_keeps_its_agents() -> None:
    harness = two_hosts()
    boss = start(harness, "boss")
    start(harness, "worker", "agent:boss", lease=BOB)
    harness.do(a.agent_bind("boss", boss.epoch, "bob", BOB, "move"))
    harness.do(c.lease_revoke(ANN))
    assert lives(harness, "boss", "worker") and owned_by(harness.machine, "agent:boss") == [
        "worker"
    ]


def test_a_host_that_is_cut_off_does_not_end_what_its_agents_own() -> None:
    """The owner is re-placed, it did not die."""
    harness = two_hosts()
    boss = start(harness, "boss")
    start(harness, "worker", "agent:boss", lease=BOB)
    harness.do(c.lease_revoke(ANN))
    assert lives(harness, "boss", "worker")
    harness.do(a.agent_bind("boss", boss.epoch, "bob", BOB, "take"))
    assert owned_by(harness.machine, "agent:boss") == ["worker"]


def test_an_owner_that_dies_during_the_start_starts_nothing() -> None:
    harness = two_hosts()
    start(harness, "boss")
    stop, late = harness.run(
        a.agent_stop("boss"), a.agent_start("worker", "K", owners=["agent:boss"])
    )
    assert stop[1] == 1 and late == ["failed", "owner_dead", "agent:boss"]
    harness.do(c.lease_revoke(BOB))
    late = harness.do(a.agent_start("worker", "K", owners=[f"lease:{BOB}"]))
    assert late == ["failed", "owner_dead", f"lease:{BOB}"]
    assert lives(harness)


def test_a_dependent_of_the_replaced_incarnation_cannot_own_the_new_one() -> None:
    harness = two_hosts()
    start(harness, "boss")
    start(harness, "worker", "agent:boss")
    start(harness, "friend")
    harness.do(a.agent_link("worker", "friend"))
    before = harness.image()
    for owner in ("agent:worker", "agent:friend"):
        replace = a.agent_start("boss", "K", owners=[owner], policy="replace")
        assert harness.do(replace) == ["failed", "owner_dead", owner]
    assert harness.image()["agents"] == before["agents"], "a refusal changes nothing"


def test_an_agent_that_is_found_is_linked_to_its_new_owner_too() -> None:
    harness = two_hosts()
    start(harness, "one")
    start(harness, "two")
    start(harness, "shared", "agent:one")
    answer = harness.do(
        a.agent_start("shared", "K", owners=["agent:two", "agent:one"], policy="use_existing")
    )
    assert answer[1] == "existing"
    assert alive(harness, "shared").owners == ("agent:one", "agent:two")
    harness.do(a.agent_stop("one"))
    assert lives(harness, "shared", "two")


def test_an_owner_taken_away_on_purpose_leaves_the_agent_on_its_own() -> None:
    harness = two_hosts()
    start(harness, "boss")
    start(harness, "worker", "agent:boss")
    harness.do(a.agent_own("worker", "agent:boss", on=False))
    harness.do(a.agent_stop("boss"))
    assert lives(harness, "worker") and alive(harness, "worker").owners == ()


def test_linked_agents_end_together() -> None:
    harness = two_hosts()
    for name in ("a", "b", "c", "d"):
        start(harness, name)
    harness.run(a.agent_link("a", "b"), a.agent_link("c", "b"), a.agent_link("c", "d"))
    harness.do(a.agent_link("d", "c", on=False))
    assert harness.do(a.agent_stop("a", reason="x"))[1] == 3
    assert why(harness, "b") == "stopped linked: a: x"
    assert why(harness, "c") == "stopped linked: b: linked: a: x"
    assert lives(harness, "d")


def test_a_monitor_gets_one_notice_that_stays_until_acknowledged() -> None:
    harness = two_hosts()
    watcher = start(harness, "watcher")
    start(harness, "target")
    assert harness.do(a.agent_monitor("watcher", "target"))[1] is True
    assert harness.do(a.agent_monitor("watcher", "target"))[1] is False
    harness.do(a.agent_stop("target", reason="x"))
    down = AgentDown("watcher", 1, "target", "x")
    assert harness.machine.effects.agent_downs == [down]
    harness.restart()
    assert harness.machine.effects.agent_downs == [], "of an entry"
    assert harness.machine.downs_for("watcher") == [down], "it stays until acknowledged"
    start(harness, "target")
    harness.do(a.agent_stop("target"))
    assert harness.machine.downs_for("watcher") == [down], "a monitor is for one life"
    assert commit(harness, watcher, ["down", 1])[0] != "failed"
    assert harness.machine.downs_for("watcher") == []


def test_monitoring_a_missing_agent_notifies_at_once() -> None:
    harness = two_hosts()
    start(harness, "watcher")
    harness.do(a.agent_monitor("watcher", "nobody"))
    assert harness.machine.effects.agent_downs == [AgentDown("watcher", 1, "nobody", "not_found")]
    assert harness.do(a.agent_monitor("nobody", "watcher")) == results.NOT_FOUND


def test_the_relations_of_one_agent_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agent_rows, "AGENT_ROWS_MAX", 50)
    harness = two_hosts()
    start(harness, "boss")
    harness.run(*(a.agent_start(f"n{at}", "K", owners=["agent:boss"]) for at in range(50)))
    refused = results.AGENT_FULL
    assert harness.do(a.agent_start("more", "K", owners=["agent:boss"])) == refused
    more = start(harness, "more", orphan="adopt")
    assert harness.do(a.agent_own("more", "agent:boss")) == refused
    assert harness.do(a.agent_link("more", "boss")) == refused
    assert harness.do(a.agent_monitor("boss", "more")) == refused
    assert harness.do(a.agent_monitor("boss", "nobody")) == refused
    assert alive(harness, "more") == more
    harness.do(a.agent_stop("n7"))
    assert harness.do(a.agent_own("more", "agent:boss"))[0] != "failed", "there is room again"
    assert harness.do(a.agent_stop("boss"))[1] == 51


def test_an_owner_at_its_limit_adopts_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agent_rows, "AGENT_ROWS_MAX", 2)
    harness = two_hosts()
    start(harness, "top")
    start(harness, "boss", "agent:top")
    start(harness, "other", "agent:top")
    start(harness, "first", "agent:boss", orphan="adopt")
    start(harness, "second", "agent:boss", orphan="adopt")
    harness.do(a.agent_stop("boss"))
    assert lives(harness, "first", "other", "top"), "boss made room for one"


@pytest.mark.parametrize("things_max", [1, 7, 40])
def test_a_cascade_goes_on_in_sweeps_and_ends_as_if_it_were_one_command(things_max: int) -> None:
    one, bit_by_bit = two_hosts(), two_hosts()
    for harness in (one, bit_by_bit):
        start(harness, "root")
        for at in range(30):
            above = "root" if at < 3 else f"n{(at - 1) // 3:02}"
            orphan = "adopt" if at % 11 == 5 else "continue" if at % 13 == 7 else "stop"
            start(harness, f"n{at:02}", f"agent:{above}", orphan=orphan)
        start(harness, "watcher")
        harness.run(a.agent_monitor("watcher", "n29"), a.agent_link("n28", "n10"))
    died = one.do(a.agent_stop("root"))[1]
    bit_by_bit.machine._agent_deaths.things_max = things_max  # pyright: ignore[reportPrivateUsage]
    _, some, left = bit_by_bit.do(a.agent_stop("root"))
    assert left > 0 and some < died
    sweeps = 0
    while bit_by_bit.machine.agents_dying:
        some += bit_by_bit.do(a.agent_sweep())[1]
        sweeps += 1
        if sweeps == 2:
            bit_by_bit.restart()
    assert some == died and sweeps > 0
    assert bit_by_bit.do(a.agent_sweep())[1:] == [0, 0]

    def after(harness: MachineHarness) -> list[tuple[str, tuple[str, ...]]]:
        return [(record.name, record.owners) for record in harness.machine.agents()]

    assert after(bit_by_bit) == after(one)
    downs = [[d.target for d in w.machine.downs_for("watcher")] for w in (one, bit_by_bit)]
    assert downs[0] == downs[1] == ["n29"]


def test_an_agent_awaiting_a_sweep_has_no_dead_owner_and_may_be_stopped_first() -> None:
    harness = two_hosts()
    harness.machine._agent_deaths.things_max = 1  # pyright: ignore[reportPrivateUsage]
    start(harness, "boss")
    start(harness, "a", "agent:boss")
    start(harness, "b", "agent:boss")
    assert harness.do(a.agent_stop("boss"))[1:] == [1, 2]
    assert alive(harness, "a").owners == ()
    harness.do(a.agent_stop("a"))
    start(harness, "a")
    while harness.do(a.agent_sweep())[2]:
        pass
    assert lives(harness, "a"), "a new life of the name was not decided to end"


def test_reasons_do_not_grow_along_a_chain() -> None:
    harness = two_hosts()
    names = [f"{at:03}-" + "x" * 40 for at in range(60)]
    for name in names:
        start(harness, name)
    harness.run(*(a.agent_link(one, other) for one, other in pairwise(names)))
    assert harness.do(a.agent_stop(names[0]))[1] == 60
    reasons = [reason for _, _, reason in harness.machine.agent_changes]
    assert max(map(len, reasons)) <= limits.REASON_CHARS_MAX + len("stopped ")
