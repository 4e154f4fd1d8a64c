"""Random histories on a saver with a low `keep` agree with LangGraph's in-memory saver."""

import ast
import operator
import os
import random
import re
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, TypedDict

import pytest
from langgraph.channels.delta import DeltaChannel
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.errors import EmptyInputError
from langgraph.graph import END, START, StateGraph
from langgraph.types import Command, interrupt

import quorate
from quorate.hosts.adapters.langgraph import checkpoints, retention, saver
from quorate.langgraph import QuorateSaver
from tests.hosts.adapters.graphs import chain, says, thread
from tests.hosts.adapters.support import (
    DeltaState,
    check_no_chunk_is_lost_or_leaked,
    extend,
    history,
    rows,
    save,
)

pytestmark = [pytest.mark.slow, pytest.mark.quorate(hosts=1, virtual=True)]
SEEDS = range(100 if os.environ.get("QUORATE_SOAK") == "1" else 5)


def build(rng):
    """Build a graph that works through a plan of calls to subgraphs, which remember their calls."""
    reducer = rng.choice([operator.add, DeltaChannel(extend, snapshot_frequency=4)])
    state_type = TypedDict("State", {"plan": list, "log": Annotated[list, reducer]})  # noqa: UP013

    async def note(state):
        return {"log": [f"{len(state['log'])} {state['plan']}".ljust(100)]}

    async def ask(state):
        return {"log": [interrupt("why?")] if state["plan"][0].endswith("?") else []}

    def calls(*nodes, stateful):
        graph = chain(*nodes, state=state_type).compile(checkpointer=stateful)

        async def call(state):
            result = await graph.ainvoke({"plan": state["plan"]})
            return {"log": [hash(tuple(result["log"]))], "plan": state["plan"][1:]}

        return call

    async def plain(state):
        return {**await ask(state), "plan": state["plan"][1:]}

    async def route(state):
        return state["plan"][0].rstrip("?") if state.get("plan") else END

    nodes = {
        "plain": plain,
        "stateful": calls(note, ask, stateful=True),
        "stateless": calls(note, ask, stateful=None),
        "nested": calls(note, calls(note, ask, stateful=True), stateful=rng.choice([None, True])),
    }
    builder = StateGraph(state_type).add_conditional_edges(START, route)
    for name, node in nodes.items():
        builder.add_node(name, node).add_conditional_edges(name, route)
    return builder


def view(state):
    """Return what a user sees of a state, without its IDs."""
    inner = [view(task.state) for task in state.tasks if hasattr(task.state, "next")]
    return state.values, state.next, [pause.value for pause in state.interrupts], inner


async def migrate(old, new):
    """Copy the thread with the guide's function, whose blocking calls are run afterwards."""
    page = (Path(__file__).parents[3] / "docs/guide/langgraph.md").read_text()
    code = ast.parse(next(block for block in page.split("```") if "def migrate" in block))
    kinds = ast.ImportFrom | ast.FunctionDef
    code.body, names, calls = [node for node in code.body if isinstance(node, kinds)], {}, []
    exec(compile(code, "docs/guide/langgraph.md", "exec"), names)  # tidy-ok: tests the guide itself
    deferred = SimpleNamespace(
        put=lambda *args: calls.append((new.aput, args)),
        put_writes=lambda *args: calls.append((new.aput_writes, args)),
    )
    names["migrate"](old, deferred, thread())
    for method, args in calls:
        await method(*args)


async def states(graph):
    return [state async for state in graph.aget_state_history(thread())]


async def compare(host, seed, turns=14):
    rng = random.Random(seed)
    builder, keep, copied_at = build(rng), rng.choice([1, 2, 4, 8]), rng.choice([0, 3])
    modes = rng.choice([["exit"], ["sync", "async", "exit"]])
    ours, model, seen = builder.compile(InMemorySaver()), builder.compile(InMemorySaver()), {}
    for turn in range(turns):
        if turn == copied_at:
            old, ours = ours.checkpointer, builder.compile(QuorateSaver(host, keep=keep))
            await migrate(old, QuorateSaver(host))
        elif turn > copied_at and rng.random() < 0.1:
            await ours.checkpointer.aprune(["t"])

        listed = list(zip(await states(ours), await states(model), strict=False))
        assert listed or not turn
        for mine, theirs in listed:
            mine = await ours.aget_state(mine.config, subgraphs=True)
            assert view(mine) == view(await model.aget_state(theirs.config, subgraphs=True))
        stored = {saved.checkpoint["id"]: saved for saved in await history(ours.checkpointer, None)}
        for deleted in seen.keys() - stored.keys():
            with pytest.raises(quorate.NotFound):
                await ours.checkpointer.aget_tuple(seen[deleted].config)
        seen = stored

        names = rng.choices(["plain", "stateful", "stateful", "stateless", "nested"], k=4)
        plan = [name + "?" * (rng.random() < 0.15) for name in names[: rng.randint(1, 4)]]
        action = (
            rng.choice(["continue"] * 3 + ["replay", "update", "input"]) if turn else "continue"
        )
        pair, durability = rng.choice(listed or [(None, None)]), rng.choice(modes)
        results = []
        for graph, past in zip((ours, model), pair, strict=True):
            config, request = thread() if action == "continue" else past.config, {"plan": plan}
            if action == "continue" and listed and listed[0][0].interrupts:
                request = Command(resume=turn)
            elif action == "update":
                config, request = await graph.aupdate_state(config, request, as_node="plain"), None
            elif action == "replay":
                request = None
            try:
                results.append((await graph.ainvoke(request, config, durability=durability))["log"])
            except EmptyInputError:  # LangGraph cannot replay its empty first checkpoint
                results.append(None)
            except quorate.NotFound:
                # Only a run that has outlived the checkpoint that it went back to may be refused.
                assert action != "continue"
                assert past.config not in [state.config for state in await states(ours)]
                return
        assert results[0] == results[1], (turn, action, durability)
    await check_no_chunk_is_lost_or_leaked(host)


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", SEEDS)
async def test_a_random_history_agrees_with_the_in_memory_saver(host, seed):
    await compare(host, seed)


async def never_trimmed(*args):
    return False


BUGS = {
    "subgraph states are not kept": (retention, "_replay_points", lambda roots: set()),
    "gaps are ignored": (checkpoints.Checkpoints, "is_trimmed", never_trimmed),
    "versions stay strings": (saver, "STRING_VERSION", re.compile("never")),
}


@pytest.mark.parametrize("bug", BUGS)
async def test_injected_bugs_are_found(host, monkeypatch, bug):
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises((AssertionError, NotImplementedError, pytest.fail.Exception)):
        for seed in range(30):
            await QuorateSaver(host).adelete_thread("t")
            await compare(host, seed)


@pytest.mark.parametrize("is_marked", [True, False])
async def test_a_deleted_subgraph_state_raises_in_any_saver_and_in_a_copy(host, is_marked):
    writer, reader = QuorateSaver(host, keep=1), QuorateSaver(host)
    roots, inner = [thread()], thread(checkpoint_ns="sub")
    for number in range(20):
        roots.append(await save(writer, roots[-1], {}))
        parents = {"": roots[-1]["configurable"]["checkpoint_id"]}
        inner = await save(writer, inner, {"n": number}, parents=parents)
    marks = [row.key for row in await rows(host) if row.key.endswith(checkpoints.GAP)]
    assert len(marks) == 2
    for key in [] if is_marked else marks:  # as an earlier release trims
        await host.kv.namespace("langgraph").delete(key)
    await reader.acopy_thread("t", "copy")
    await save(writer, roots[-1], {})
    for name in ("t", "copy"):
        with pytest.raises(quorate.NotFound, match="raise keep="):
            await anext(reader.alist(thread(name, checkpoint_ns="sub"), before=roots[5], limit=1))


async def test_deleting_a_run_keeps_the_gap_after_it(host):
    writer, root, inner = QuorateSaver(host), thread(), [thread(checkpoint_ns="sub")]
    for run_id, size in (("first", 1), ("second", 1), ("third", 4)):
        root = await save(writer, root, {}, run_id=run_id)
        parents = {"": root["configurable"]["checkpoint_id"]}
        for _ in range(size):
            inner.append(await save(writer, inner[-1], {}, parents=parents, run_id=run_id))
    await writer.aprune(["t"])
    await writer.adelete_for_runs(["second"])
    for pruned in inner[3:6]:
        with pytest.raises(quorate.NotFound):
            await writer.aget_tuple(pruned)


async def test_a_fork_whose_delta_history_is_gone_is_not_stored(host):
    builder, new = chain(says("a"), state=DeltaState), QuorateSaver(host, keep=1)
    graph = builder.compile(InMemorySaver())
    for _ in range(8):
        await graph.ainvoke({"log": []}, thread())
    await graph.ainvoke(None, (await states(graph))[-3].config)
    with pytest.raises(quorate.NotFound, match="raise keep="):
        await migrate(graph.checkpointer, new)
    assert (await builder.compile(new).aget_state(thread())).values["log"] == ["a"] * 8


@pytest.mark.parametrize("config", [None, thread()])
async def test_a_listing_with_a_limit_closes_its_generators(host, config):
    writer, latest = QuorateSaver(host), thread()
    for _ in range(3):
        latest = await save(writer, latest, {})
    hooks, begun = sys.get_asyncgen_hooks(), []
    sys.set_asyncgen_hooks(firstiter=begun.append)
    try:
        assert len([found async for found in writer.alist(config, limit=1)]) == 1
    finally:
        sys.set_asyncgen_hooks(*hooks)
    assert begun
    assert [one for one in begun if one.ag_frame and "langgraph" in one.ag_code.co_filename] == []
