"""Invariants of agents, as functions of a machine class so that they can also check mutants.

Each function raises AssertionError if its invariant is violated.
"""

from random import Random

from quorate.core.machine import commands as c
from quorate.core.machine.agents import agent_commands as a
from quorate.core.machine.machine import Machine
from tests.core.machine import properties
from tests.core.machine.agent_tools import ANN, BOB, SPACE, alive, commit, lives, start, two_hosts
from tests.core.machine.agent_workload import random_agent
from tests.core.machine.support import check_agents
from tests.inspection import monitors_of, owned_by


def only_the_present_epoch_writes(machine_class: type[Machine]) -> None:
    """A host that was resumed after its agent moved writes nothing."""
    for had_written in (False, True):
        harness = two_hosts(machine_class)
        old = start(harness, "cart")
        if had_written:
            commit(harness, old)
        harness.do(a.agent_bind("cart", old.epoch, "bob", BOB, "move"))
        commit(harness, alive(harness, "cart"), value=b"new")
        before = harness.machine.kv_get("cart", SPACE)
        assert before is not None and before.version == 1 + had_written
        commit(harness, old, value=b"late")
        assert harness.machine.kv_get("cart", SPACE) == before


def only_a_living_lease_writes(machine_class: type[Machine]) -> None:
    """A host whose lease has expired writes nothing, even if no other host has taken the agent or a
    lease with the same ID is granted again.
    """
    for had_written in (False, True):
        harness = two_hosts(machine_class)
        record = start(harness, "cart")
        if had_written:
            commit(harness, record)
        before = harness.machine.kv_get("cart", SPACE)
        assert (before is not None) == had_written
        harness.do(c.lease_revoke(ANN))
        commit(harness, record)
        assert harness.machine.kv_get("cart", SPACE) == before
        harness.do(c.lease_grant(1000, ANN))
        commit(harness, record)
        assert harness.machine.kv_get("cart", SPACE) == before


def runs_in_one_place(machine_class: type[Machine]) -> None:
    """A placement changes only at its holder's request, or after its lease has ended."""
    for seed in range(20):
        rng, harness = Random(seed), two_hosts(machine_class)
        record = start(harness, "cart")
        for _ in range(30):
            epoch = rng.choice((record.epoch, record.epoch, record.epoch - 1))
            lease = rng.choice((ANN, BOB))
            was_held = harness.machine.lease(record.lease) is not None
            held_by = record.lease
            answer = harness.do(
                rng.choice(
                    (
                        a.agent_bind("cart", epoch, "h", lease, "take"),
                        a.agent_bind("cart", epoch, "h", lease, "take"),
                        c.lease_revoke(lease),
                        c.lease_grant(1000, lease),
                    )
                )
            )
            now = alive(harness, "cart")
            assert now.epoch >= record.epoch
            if now.epoch != record.epoch:
                assert answer[0] == now.epoch
                granted = harness.machine.lease(held_by)
                again = granted is not None and granted.generation > record.epoch
                assert not was_held or again, "taken from a host that lives"
            record = now


def a_family_ends_with_its_head(machine_class: type[Machine]) -> None:
    """All transitively owned agents end exactly once, whatever their number, even in cycles."""
    harness = two_hosts(machine_class)
    start(harness, "n0")
    for at in range(1, 40):
        start(harness, f"n{at}", f"agent:n{(at - 1) // 2}")
    harness.do(a.agent_own("n0", "agent:n39"))
    start(harness, "other")
    assert harness.do(a.agent_stop("n0"))[1] == 40
    ended = [name for name, record, _ in harness.machine.agent_changes if record is None]
    assert sorted(ended) == sorted(f"n{at}" for at in range(40))
    assert lives(harness, "other")


def the_loser_erases_nothing(machine_class: type[Machine]) -> None:
    """A stop that names an epoch or an incarnation ends only that one."""
    for late_by in ("epoch", "life"):
        harness = two_hosts(machine_class)
        loser = start(harness, "cart")
        start(harness, "cart", lease=BOB, policy="replace")
        winner = alive(harness, "cart")
        assert winner.epoch > loser.epoch
        if late_by == "epoch":
            harness.do(a.agent_stop("cart", loser.epoch))
        else:
            harness.do(a.agent_stop("cart", 0, loser.life))
        assert harness.machine.agent("cart") == winner


def a_new_life_knows_nothing_of_the_old_one(machine_class: type[Machine]) -> None:
    """No reminder, notification or relationship remains."""
    harness = two_hosts(machine_class)
    start(harness, "target")
    record = start(harness, "cart")
    commit(harness, record, ["remind", "r", 5, 0, b""])
    harness.run(a.agent_monitor("cart", "target"), a.agent_monitor("cart", "nobody"))
    start(harness, "child", "agent:cart", orphan="continue")
    harness.do(a.agent_stop("cart"))
    start(harness, "cart")
    machine = harness.machine
    assert machine.reminders("cart") == []
    assert machine.downs_for("cart") == []
    assert monitors_of(machine, "target") == []
    assert owned_by(machine, "agent:cart") == []


def same_everywhere(machine_class: type[Machine]) -> None:
    for seed in range(12):
        properties.same_everywhere(machine_class, seed, random_agent)


def history_is_complete(machine_class: type[Machine]) -> None:
    for seed in range(12):
        properties.history_is_complete(machine_class, seed, random_agent)


def as_the_model(machine_class: type[Machine]) -> None:
    for seed in range(12):
        check_agents(machine_class, Random(seed), entries=40)


PROMISES = (
    only_the_present_epoch_writes,
    only_a_living_lease_writes,
    runs_in_one_place,
    a_family_ends_with_its_head,
    the_loser_erases_nothing,
    a_new_life_knows_nothing_of_the_old_one,
    same_everywhere,
    history_is_complete,
    as_the_model,
)
