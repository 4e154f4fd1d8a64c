"""Agents in the state machine: names, placement, and fencing of earlier epochs."""

import pytest

from quorate.core.errors import LimitExceeded, NameTaken, StillHeld, UsageError
from quorate.core.machine import commands as c
from quorate.core.machine import limits, results
from quorate.core.machine.agents import agent_commands as a
from quorate.core.machine.records import Reminder
from quorate.core.values import codec
from tests.core.machine.agent_tools import (
    ANN,
    BOB,
    SPACE,
    alive,
    commit,
    lives,
    start,
    two_hosts,
    why,
    written,
)
from tests.inspection import links_of, monitors_of, owned_by


def test_a_name_is_unique_and_the_policy_decides_a_conflict() -> None:
    harness = two_hosts()
    first = start(harness, "cart", meta=b"m")
    refused = harness.do(a.agent_start("cart", "K"))
    with pytest.raises(NameTaken) as taken:
        results.raise_for(refused)
    assert taken.value.holder == first
    existing = harness.do(a.agent_start("cart", "Other", policy="use_existing"))
    assert existing[:2] == [first.revision, "existing"] and results.agent_of(existing[2]) == first
    outcome = harness.do(a.agent_start("cart", "Other", policy="replace"))
    assert outcome[1] == "replaced"
    assert [change[2] for change in harness.machine.agent_changes] == [
        "stopped replaced",
        "started",
    ]
    second = alive(harness, "cart")
    assert second.kind == "Other" and second.life == second.epoch > first.epoch


def test_a_name_is_free_straight_after_death_and_the_old_state_is_hidden() -> None:
    harness = two_hosts()
    start(harness, "friend")
    old = start(harness, "cart")
    commit(harness, old, ["remind", "r", 5, 0, b""])
    harness.run(a.agent_link("cart", "friend"), a.agent_monitor("cart", "friend"))
    harness.run(a.agent_monitor("cart", "nobody"), a.agent_own("friend", "agent:cart"))
    harness.run(
        a.agent_link("cart", "friend", on=False), a.agent_own("friend", "agent:cart", on=False)
    )
    harness.run(
        a.agent_stop("cart"), a.agent_start("cart", "K", host="ann", lease=ANN, status="placed")
    )
    new = alive(harness, "cart")
    assert new.epoch > old.epoch and new.reminders == 0
    machine = harness.machine
    assert machine.reminders("cart") == machine.downs_for("cart") == links_of(machine, "cart") == []
    assert monitors_of(machine, "friend") == owned_by(machine, "agent:cart") == []
    harness.do(a.agent_stop("friend"))
    assert harness.machine.effects.agent_downs == [], "the old life watched, not the new one"
    assert lives(harness, "cart")


def test_an_old_epoch_writes_nothing() -> None:
    harness = two_hosts()
    old = start(harness, "cart")
    assert (
        harness.do(a.agent_bind("cart", old.epoch, "bob", BOB, "move"))[0]
        == alive(harness, "cart").epoch
    )
    assert commit(harness, old) == ["failed", "stale_epoch", alive(harness, "cart").epoch]
    assert not written(harness, "cart")
    assert commit(harness, alive(harness, "cart"))[0] == harness.machine.revision
    assert written(harness, "cart")


def test_a_host_whose_lease_is_over_writes_nothing_though_nobody_took_its_agents() -> None:
    """The epoch is still the present one."""
    harness = two_hosts()
    record = start(harness, "cart")
    harness.do(c.lease_revoke(ANN))
    assert alive(harness, "cart") == record, "a lease that ends does not touch what is placed on it"
    assert commit(harness, record) == results.LEASE_EXPIRED
    assert not written(harness, "cart")


def test_a_later_lease_with_the_same_id_keeps_nothing() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    harness.run(c.lease_revoke(ANN), c.lease_grant(1000, ANN))
    assert commit(harness, record) == results.LEASE_EXPIRED
    assert harness.do(a.agent_bind("cart", record.epoch, "bob", BOB, "take"))[0] > record.epoch


def test_an_agent_is_taken_only_from_a_host_whose_lease_is_over() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    take = a.agent_bind("cart", record.epoch, "bob", BOB, "take")
    with pytest.raises(StillHeld) as held:
        results.raise_for(harness.do(take))
    assert held.value.holder == record
    harness.do(c.lease_revoke(ANN))
    moved = results.agent_of(harness.do(take)[1])
    assert (moved.host, moved.lease, moved.life) == ("bob", BOB, record.life)
    assert why(harness, "cart") == "moved"
    again = harness.do(take)
    assert again[1] == "stale_epoch", "two that race to take it: one does"


def test_an_agent_gives_up_its_place_and_is_taken_from_nowhere() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    harness.do(a.agent_bind("cart", record.epoch, "", 0, "move"))
    nowhere = alive(harness, "cart")
    assert (nowhere.status, nowhere.host, nowhere.lease) == ("unplaced", "", 0)
    assert harness.machine.agents_unplaced() == [nowhere]
    assert commit(harness, nowhere) == results.LEASE_EXPIRED, "nobody may write for it"
    harness.do(a.agent_bind("cart", nowhere.epoch, "bob", BOB, "take"))
    assert alive(harness, "cart").status == "placed", "its start is behind it"
    assert harness.machine.agents_unplaced() == []


def test_on_start_runs_once_per_incarnation_on_any_host() -> None:
    harness = two_hosts()
    start(harness, "cart", lease=0)
    harness.do(a.agent_bind("cart", alive(harness, "cart").epoch, "ann", ANN, "take"))
    assert alive(harness, "cart").status == "starting"
    harness.do(c.lease_revoke(ANN))
    harness.do(a.agent_bind("cart", alive(harness, "cart").epoch, "bob", BOB, "take"))
    assert alive(harness, "cart").status == "starting", "it was not done at ann's"
    commit(harness, alive(harness, "cart"), ["started"])
    assert alive(harness, "cart").status == "placed" and why(harness, "cart") == "updated"
    harness.do(a.agent_bind("cart", alive(harness, "cart").epoch, "", 0, "move"))
    harness.do(a.agent_bind("cart", alive(harness, "cart").epoch, "bob", BOB, "take"))
    assert alive(harness, "cart").status == "placed"


def test_the_loser_cannot_stop_the_winner() -> None:
    harness = two_hosts()
    loser = start(harness, "cart")
    harness.do(a.agent_start("cart", "K", policy="replace", host="bob", lease=BOB, status="placed"))
    winner = alive(harness, "cart")
    for late in (a.agent_stop("cart", loser.epoch), a.agent_stop("cart", 0, loser.life)):
        assert harness.do(late)[1] == "stale_epoch"
    assert alive(harness, "cart") == winner
    assert harness.do(a.agent_stop("cart", winner.epoch, winner.life))[1] == 1
    assert harness.do(a.agent_stop("cart"))[1] == 0, "nothing to stop is no error"


def test_a_commit_is_one_revision_all_of_it_or_nothing() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    writes = [[SPACE, "x", b"1", 50], [SPACE, "y", None, 7], [SPACE, "x", b"2", 7]]
    before = harness.machine.revision
    answer = harness.do(a.agent_commit("cart", record.epoch, writes, [["remind", "r", 9, 0, b"d"]]))
    assert answer == [before + 1, 1, 50, 1, 7, 2, 51], "versions and stamps as put_stamped's"
    row = harness.machine.kv_get("x", SPACE)
    assert row is not None and codec.loads(row.value) == [51, b"2"]
    assert harness.machine.reminders("cart") == [Reminder("r", 9, 0, b"d")]
    gone = a.agent_commit("cart", record.epoch, [[SPACE, "z", b"", 1]], [["reminded", "r", 8, 0]])
    assert harness.do(gone) == ["failed", "reminder_gone", "r"]
    assert harness.machine.kv_get("z", SPACE) is None and harness.machine.revision == before + 1


def test_a_commit_of_keys_reports_no_agent_change() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    commit(harness, record)
    assert harness.machine.agent_changes == []
    assert alive(harness, "cart") == record
    assert harness.do(a.agent_commit("cart", record.epoch)) == [harness.machine.revision]


def test_a_reminder_fires_once() -> None:
    """A second attempt to settle it is refused, together with the rest of that turn."""
    harness = two_hosts()
    record = start(harness, "cart")
    commit(harness, record, ["remind", "once", 100, 0, b""], ["remind", "often", 100, 10, b""])
    assert alive(harness, "cart").reminders == 2 and why(harness, "cart") == "updated"
    assert commit(harness, record, ["reminded", "once", 100, 0])[0] != "failed"
    assert commit(harness, record, ["reminded", "once", 100, 0])[1] == "reminder_gone"
    commit(harness, record, ["reminded", "often", 100, 0])
    assert harness.machine.reminders("cart") == [Reminder("often", 110, 10, b"")]
    assert harness.machine.agent_changes == [], "as many reminders as before"
    commit(harness, record, ["reminded", "often", 110, 155])
    assert harness.machine.reminders("cart")[0].due_ms == 160, (
        "missed ones are one, by whole periods"
    )
    commit(harness, record, ["reminded", "often", 160, 170])
    assert harness.machine.reminders("cart")[0].due_ms == 170


def test_a_turns_own_change_to_the_fired_reminder_is_kept() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    commit(harness, record, ["remind", "r", 100, 10, b""], ["remind", "s", 100, 10, b""])
    for marks in (
        [["remind", "r", 500, 0, b"new"], ["reminded", "r", 100, 0]],
        [["reminded", "s", 100, 0], ["forget", "s"]],
    ):
        commit(harness, record, *marks)
    assert harness.machine.reminders("cart") == [Reminder("r", 500, 0, b"new")]
    assert alive(harness, "cart").reminders == 1


def test_reminders_are_bounded_and_a_refusal_changes_nothing() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    for at in range(0, limits.AGENT_REMINDERS_MAX, 128):
        harness.do(
            a.agent_commit(
                *("cart", record.epoch, ()),
                [["remind", str(at + n), 1, 0, b""] for n in range(128)],
            )
        )
    assert commit(harness, record, ["remind", "more", 1, 0, b""]) == results.REMINDERS_FULL
    assert not written(harness, "cart")
    swap = commit(harness, record, ["forget", "0"], ["remind", "more", 1, 0, b""])
    assert swap[0] != "failed", "one for another is no more"
    with pytest.raises(LimitExceeded):
        results.raise_for(results.REMINDERS_FULL)


def test_metadata_and_status_change_under_the_epoch() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    assert harness.do(a.agent_update("cart", record.epoch + 1, b"x"))[1] == "stale_epoch"
    harness.do(a.agent_update("cart", record.epoch, b"x", "failed"))
    failed = alive(harness, "cart")
    assert (failed.meta, failed.status, failed.epoch) == (b"x", "failed", record.epoch)
    same = harness.do(a.agent_update("cart", record.epoch, b"x", "failed"))
    assert same[0] == failed.revision, "nothing changed, nothing is told"
    assert harness.machine.agent_changes == []
    harness.do(a.agent_update("cart", 0, None, "placed"))
    assert alive(harness, "cart").status == "placed"


def test_agents_are_listed_found_and_counted() -> None:
    harness = two_hosts()
    for at in range(7):
        start(harness, f"cart:{at}", lease=ANN if at % 2 else BOB)
    start(harness, "user:1", lease=0)
    machine = harness.machine
    assert machine.agents_count() == 8 and machine.agents_count("cart:") == 7
    assert [r.name for r in machine.agents("cart:", limit=2, after="cart:3")] == [
        "cart:4",
        "cart:5",
    ]
    assert [r.name for r in machine.agents(pattern="*:1")] == ["cart:1", "user:1"]
    assert [r.name for r in machine.agents("u", pattern="*:1")] == ["user:1"]
    assert machine.agents("u", pattern="cart*") == []
    assert [r.name for r in machine.agents_on(ANN, limit=2)] == ["cart:1", "cart:3"]
    assert [r.name for r in machine.agents_on(ANN, after="cart:3")] == ["cart:5"]
    assert machine.agent_leases() == [(ANN, 3), (BOB, 4)]
    harness.do(c.lease_revoke(ANN))
    assert harness.machine.agent_leases() == [(ANN, 3), (BOB, 4)], "also of leases that are over"
    assert harness.machine.agents_on_count(0) == 1


def test_watches_see_the_lifecycle_of_agents() -> None:
    harness = two_hosts()
    record = start(harness, "cart")
    harness.run(
        a.agent_bind("cart", record.epoch, "bob", BOB, "move"),
        a.agent_update("cart", 0, b"x"),
        a.agent_stop("cart", reason="enough"),
    )
    events = [
        event
        for event in harness.machine.read_events(0)[0]
        if event.kind.startswith("agent.") and event.key == "cart"
    ]
    epoch = record.epoch
    assert [(e.kind, e.value and codec.loads(e.value), e.version, e.info) for e in events] == [
        ("agent.started", "ann", epoch, b""),
        ("agent.moved", "bob", epoch + 1, b""),
        ("agent.updated", "bob", epoch + 1, b""),
        ("agent.stopped", None, epoch + 1, b"enough"),
    ]


@pytest.mark.parametrize(
    ("command", "says"),
    [
        (a.agent_start("", "K"), "empty"),
        (a.agent_start("n", "K", bytes(limits.AGENT_SPEC_BYTES_MAX + 1)), "65537 bytes"),
        (a.agent_start("n", "K", host="h"), "or neither"),
        (a.agent_start("n", "K", host="h", lease=1), "starting, placed"),
        (a.agent_start("n", "K", owners=["someone"]), "'agent:<name>' or 'lease:<id>'"),
        (a.agent_start("n", "K", owners=["lease:07"]), "leading zeros"),
        (a.agent_start("n", "K", owners=["lease:1", "lease:1"]), "twice"),
        (a.agent_start("n", "K", owners=[f"lease:{at}" for at in range(1, 18)]), "limit is 16"),
        (a.agent_start("n", "K", owners=["agent:n"]), "own itself"),
        (a.agent_stop("n", reason="x" * 1025), "1025 bytes"),
        (a.agent_update("n", 0, None, "starting"), "placed, failed"),
        (a.agent_commit("n", 0), "epoch is 0"),
        (a.agent_commit("n", 1, [["s", "k", b"", 0]] * 32_769), "the limit is 32768"),
        (a.agent_commit("n", 1, [["s", "k", "text", 0]]), "must be bytes"),
        (a.agent_commit("n", 1, [["s\0", "k", b"", 0]]), "NUL"),
        (a.agent_commit("n", 1, [], [["down", 0]]), "number of the notification"),
        (a.agent_commit("n", 1, [], [["remind", "r", 1, 0]]), "wrong arguments"),
        (a.agent_commit("n", 1, [], [[1]]), "a mark must be one of"),
        (a.agent_commit("n", 1, [[["s"], "k", b"", 0]]), "wrong arguments"),
        (a.agent_link("n", "n"), "itself"),
        ((a.ops.AGENT_OWN, "n", "lease:1", 1), "True or False"),
    ],
)
def test_an_invalid_command_is_refused_before_proposing(command: c.Command, says: str) -> None:
    with pytest.raises(UsageError, match=says):
        c.validate(command)
    assert two_hosts().do(command) == results.MALFORMED, "and refused alike by every machine"
