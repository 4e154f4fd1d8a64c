"""A turn's CRDT operations act like those on a list, a set and a dict, at a constant cost."""

import asyncio
import random
from contextlib import suppress
from copy import deepcopy
from decimal import Decimal

import pytest

from quorate.bench.guard.count import WorkCounter
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency import crdt as crdts
from quorate.consistency.crdt import sets
from quorate.consistency.crdt.maps import OrMap
from quorate.consistency.crdt.overlay import Overlay
from quorate.consistency.crdt.sequences import Sequence
from quorate.consistency.replica.states import CrdtState
from quorate.consistency.store import visible_state
from quorate.hosts.agents.state.buffer import Dots, Draft
from tests.hosts.agents.state.state_cluster import StateCluster
from tests.scenarios import FAST, run_scenario

pytestmark = [pytest.mark.slow, pytest.mark.runner(fixture="harness")]


class TurnFailed(Exception):
    pass


def handles(state):
    outer = state.or_map("map")
    return {
        "text": state.sequence("text"),
        "members": state.or_set("members"),
        "inner text": outer.sequence("text"),
        "inner members": outer.map("deep").set("members"),
        "fields": state.or_map("fields"),
        "count": outer.counter("count"),
    }


async def change(rng, name, handle, model):
    """Make one random change or point read, on the handle and on the model."""
    value, number, choice = model[name], rng.randrange(40), rng.random()
    if choice < 0.02:
        await handle.reset()
        model[name] = type(value)()
    elif name == "count":
        await handle.increment(number)
        model[name] += number
    elif "text" in name:
        index = rng.randrange(len(value) + 1)
        if choice < 0.4 or index == len(value):
            await handle.insert(index, *range(number + 1))
            value[index:index] = range(number + 1)
        elif choice < 0.6:
            await handle.append(number)
            value.append(number)
        elif choice < 0.8:
            await handle.set(index, "new")
            value[index] = "new"
        else:
            count = min(number + 1, len(value) - index)
            await handle.delete(index, count)
            del value[index : index + count]
    elif "members" in name:
        if choice < 0.6:
            await handle.add(number)
            value.add(number)
        elif choice < 0.8:
            await handle.remove(number)
            value.discard(number)
        for element in (number, rng.randrange(40)):
            assert await handle.contains(element) == (element in value)
    else:
        if choice < 0.6:
            await handle.put(str(number), choice)
            value[str(number)] = choice
        elif choice < 0.8:
            await handle.remove(str(number))
            value.pop(str(number), None)
        assert await handle[str(number)].value() == value.get(str(number))


async def values(state):
    shown = {name: await handle.value() for name, handle in handles(state).items()}
    return {name: set(value) if "members" in name else value for name, value in shown.items()}


async def compare_with_model(harness, seed):
    rng, agent = random.Random(seed), await harness.agent()
    committed = await values(agent.state)
    for _ in range(25):
        model = deepcopy(committed)
        with suppress(TurnFailed):
            async with agent.turn(level=rng.choice((None, "strong"))):
                await agent.state.put("plain", 1)  # a strong turn commits deltas
                for _ in range(rng.randrange(30)):
                    name, handle = rng.choice(list(handles(agent.state).items()))
                    await change(rng, name, handle, model)
                assert await values(agent.state) == model
                async with agent.turn(shared=True):
                    assert await values(agent.state) == committed
                if rng.random() < 0.3:
                    raise TurnFailed
            committed = model
        assert await values(agent.state) == committed


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(3))
async def test_turns_match_the_model_whether_they_commit_or_fail(harness, seed):
    await compare_with_model(harness, seed)


def share_the_order(patch):
    plain = Sequence.fork

    def fork(self, context):
        copy = plain(self, context)
        copy.order = self.order
        return copy

    patch.setattr(Sequence, "fork", fork)


@pytest.mark.parametrize(
    "bug",
    [
        share_the_order,
        lambda patch: patch.setattr(sets, "Overlay", lambda base: base),
        lambda patch: patch.setattr(Overlay, "__delitem__", lambda self, key: None),
    ],
)
def test_the_model_finds_a_fork_that_leaks(monkeypatch, bug):
    bug(monkeypatch)
    monkeypatch.setattr(CrdtState, "encode", lambda _: (b"", b""))  # a damaged one cannot be saved

    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            with pytest.raises((AssertionError, KeyError)):
                await compare_with_model(StateCluster(asyncio.get_running_loop(), cluster), 0)

    run_scenario(scenario())


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_merge_during_a_turn_does_not_change_its_copy(monkeypatch, has_bug):
    if has_bug:
        monkeypatch.setattr(CrdtState, "writable", lambda self: self.crdt)
    state, remote = CrdtState(sets.OrSet(), 1), sets.OrSet()
    state.merge(CrdtState(remote.operate("add", ["old"], 1, 1, 1), 1))
    draft = Draft("or_set", Dots(2, 1, lambda: 2))
    draft.add("add", ["own"], state)
    draft.draw(state)
    state.merge(CrdtState(remote.operate("add", ["new"], 1, 2, 1), 1))
    assert state.crdt.value() == ["new", "old"]
    assert (draft.draw(state).value() == ["old", "own"]) != has_bug


async def test_an_element_is_found_by_an_equal_value_with_other_bytes(harness):
    agent = await harness.agent()
    pairs = [(1, 1.0), (-0.0, 0), ([2, "x"], [2.0, "x"]), (Decimal("7.00"), 7), (3, Decimal("3.0"))]
    for number, (stored, equal) in enumerate(pairs):
        for members in (
            agent.state.two_phase_set(f"set{number}"),
            agent.state.or_map("map").set(f"set{number}"),
        ):
            async with agent.turn():
                await members.add(stored)
                assert await members.contains(equal)
            assert await members.contains(equal) and not await members.contains(99)


async def steps_of_a_turn(harness, size):
    agent = await harness.agent()
    text, members, inner_text, inner_members, fields, _ = handles(agent.state).values()
    async with agent.turn():
        for sequence in (text, inner_text):
            await sequence.insert(0, *range(size))
        for number in range(size):
            await members.add(number)
            await inner_members.add(number)
            await fields.put(str(number), number)
    for _ in range(2):  # the first pass warms the tracer up
        with WorkCounter() as work:
            async with agent.turn() as turn:
                for sequence in (text, inner_text):
                    await sequence.append("x")
                    await sequence.set(size // 2, "y")
                    await sequence.delete(3)
                for some in (members, inner_members):
                    assert await some.contains(7) and not await some.contains(["a", "b"])
                    await some.add("new")
                    assert await some.contains("new") and not await some.contains(-1)
                assert await fields["7"].value() == 7
                await fields.put("8", "new")
                assert await fields["8"].value() == "new"
                drafts = list(turn.buffer.drafts.values())
                lenders = [draft._lender for draft in drafts]
                stored = [state.crdt for state in lenders]
                steps = work.steps
        assert all(state.crdt is old for state, old in zip(lenders, stored, strict=True))
    return steps


@pytest.mark.parametrize("has_bug", [False, True])
async def test_a_turn_costs_the_same_for_any_size(harness, monkeypatch, has_bug):
    if has_bug:
        monkeypatch.setattr(OrMap, "value_for", lambda self, among: self.value())
    ratio = await steps_of_a_turn(harness, 400) / await steps_of_a_turn(harness, 20)
    assert (ratio < 1.2) != has_bug


def test_a_host_that_is_not_an_owner_fetches_only_the_field(monkeypatch):
    sizes, plain = [], visible_state.View.to_plain
    monkeypatch.setattr(
        visible_state.View, "to_plain", lambda view: sizes.append(len(view.value)) or plain(view)
    )

    async def scenario():
        async with VirtualCluster.local(2, **FAST) as cluster:
            maps = [
                host.store("s", replicas=1, consistency="eventual").or_map("m")
                for host in cluster.hosts.values()
            ]
            for number in range(50):
                await maps[0].put(f"field {number}", number)
            assert [await fields["field 7"].value() for fields in maps] == [7, 7]

    run_scenario(scenario())
    assert max(sizes) < 20


def test_a_turn_that_has_only_changed_fields_still_sees_a_remote_update():
    def put(key):
        return "update", [key, "lww_register", "set", [1]]

    remote, state = crdts.new("or_map"), CrdtState(crdts.new("or_map"), 1)
    state.merge(CrdtState(remote.operate(*put("early"), 1, 1, 1), 1))
    draft = Draft("or_map", Dots(2, 1, lambda: 5))
    draft.add(*put("own"), state)
    state.merge(CrdtState(remote.operate(*put("late"), 1, 2, 2), 2))
    assert set(draft.draw(state).value()) == {"early", "own", "late"}
