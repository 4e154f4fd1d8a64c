"""What the session and the store must do, on whichever hosts or clients they are given."""

import asyncio
import random
from typing import Any

import pytest

NAMES = ["a", "a/", "a/b", "a%2F", "~", "\0", "\ud800", "é" * 500, "é" * 500 + "!", "x" * 200]


def said(*texts: object) -> list[Any]:
    return [{"role": "user", "content": str(text)} for text in texts]


async def session_agrees_with_a_list(cluster: Any, seed: int, steps: int, **options: Any) -> None:
    from quorate.openai_agents import QuorateSession

    rng = random.Random(seed)
    models: dict[str, list[Any]] = {name: [] for name in ("", *rng.sample(NAMES, 2))}
    for step in range(steps):
        name, chance = rng.choice(list(models)), rng.random()
        session = QuorateSession(name, cluster, namespace=f"model {seed}", **options)
        model = models[name]
        if chance < 0.55:
            items = said(*(f"{step}\ud800é{n}" for n in range(rng.choice([0, 1, 1, 2, 3, 300]))))
            await session.add_items(items)
            model += items
        elif chance < 0.95:
            assert await session.pop_item() == (model.pop() if model else None)
        else:
            await session.clear_session()
            model.clear()
        limit = rng.choice([None, 1, 2, 5, 400])
        assert await session.get_items(limit) == (model[-limit:] if limit else model)


async def writers_and_poppers_share_a_session(clusters: list[Any], name: str, rounds: int) -> None:
    """Batches stay whole and in order, and each item is popped once."""
    from quorate.openai_agents import QuorateSession

    sessions = [QuorateSession(name, cluster, ttl=3600, timeout=120) for cluster in clusters]

    async def write(writer: int) -> None:
        for round_ in range(rounds):
            await sessions[writer].add_items(said(*((writer, round_, n) for n in range(2))))

    async def pop(session: QuorateSession) -> list[Any]:
        return [await session.pop_item() for _ in range(2 * rounds)]

    await asyncio.gather(*map(write, range(len(sessions))))
    items = await sessions[0].get_items()
    for writer in range(len(sessions)):
        own = said(*((writer, round_, n) for round_ in range(rounds) for n in range(2)))
        assert [item for item in items if item in own] == own
        assert all(items[items.index(own[n]) + 1] == own[n + 1] for n in range(0, len(own), 2))
    popped = [item for some in await asyncio.gather(*map(pop, sessions)) for item in some]
    assert sorted(map(str, popped)) == sorted(map(str, items))
    assert await sessions[0].pop_item() is None


async def a_runner_remembers(first: Any, second: Any) -> None:
    from agents import Agent, RunConfig, Runner, function_tool
    from agents.testing import ScriptedModel, assistant_message, function_call

    from quorate.openai_agents import QuorateSession

    @function_tool
    async def stock() -> int:
        """Count the tea."""
        return 3

    answers = [[assistant_message(text)] for text in ("Three.", "Tea.", "Bye.")]
    model = ScriptedModel([[function_call("stock", {}, call_id="1")], *answers])
    agent, config = Agent("shop", model=model, tools=[stock]), RunConfig(tracing_disabled=True)
    await Runner.run(agent, "How much?", session=QuorateSession("run", first), run_config=config)
    session = QuorateSession("run", second)
    before = await session.get_items()
    kinds = [item.get("type", "question") for item in before]
    assert kinds == ["question", "function_call", "function_call_output", "message"]
    streamed = Runner.run_streamed(agent, "Of what?", session=session, run_config=config)
    assert [event async for event in streamed.stream_events()]
    assert model.calls[-1].input == [*before, *said("Of what?")]
    short = QuorateSession("run", first, session_settings={"limit": 2})
    latest = await short.get_items()
    await Runner.run(agent, "Thanks", session=short, run_config=config)
    assert model.calls[-1].input == [*latest, *said("Thanks")] and len(latest) == 2
    assert len(await short.get_items(100)) == 8
    assert await short.get_items(0) == await short.get_items(-1) == []


async def store_agrees_with_a_dict(store: Any, seed: int, steps: int) -> None:
    rng = random.Random(seed)
    model: dict[str, dict[str, Any]] = {name: {} for name in NAMES}
    for step in range(steps):
        name, chance = rng.choice(NAMES), rng.random()
        keys, entries = rng.choices(["", *NAMES], k=rng.randrange(6)), model[name]
        if chance < 0.6:
            values = [{"step": step, "of": [n, key]} for n, key in enumerate(keys)]
            await store.put_many(keys, values, collection=name, ttl=rng.choice([None, 1e5, 1e10]))
            entries.update(zip(keys, values, strict=True))
        elif chance < 0.9:
            deleted = sum(entries.pop(key, None) is not None for key in keys)
            assert await store.delete_many(keys, collection=name) == deleted
        else:
            assert await store.destroy_collection(name) == bool(entries)
            entries.clear()
        assert await store.get_many(NAMES, collection=name) == list(map(entries.get, NAMES))
        assert sorted(await store.keys(name)) == sorted(entries)
        assert len(await store.keys(name, limit=2)) == min(2, len(entries))
    assert sorted(await store.collections()) == sorted(name for name in model if model[name])
    assert len(await store.collections(limit=1)) == 1
    assert await store.destroy() and await store.collections() == []


async def store_takes_large_batches(store: Any) -> None:
    from key_value.aio.errors import SerializationError

    keys = [str(number) for number in range(1100)]
    values = [{"n": key} for key in keys]
    with pytest.raises(SerializationError):
        await store.put_many(keys, [*values[1:], {"n": object()}])
    assert await store.keys() == []
    await store.put_many(keys, values, ttl=10_000)
    assert await store.get_many(keys) == values
    assert len(await store.keys()) == len(keys)
    value, left = await store.ttl("7")
    assert value == {"n": "7"} and 5000 < left <= 10_000
    assert [await store.delete("7"), await store.delete("7")] == [True, False]
    assert await store.delete_many(keys) == len(keys) - 1


async def large_values_fit(cluster: Any, size_bytes: int) -> None:
    from quorate.key_value import QuorateStore
    from quorate.openai_agents import QuorateSession

    session, text = QuorateSession("large", cluster, ttl=3600, timeout=120), "x" * size_bytes
    await session.add_items(said(text, "last"))
    assert await session.pop_item() == said("last")[0]
    assert await session.get_items() == said(text)
    await session.clear_session()
    store, values = QuorateStore(cluster, timeout=120), [{"text": text}, {}]
    await store.put_many(["large", "small"], values, ttl=3600)
    assert await store.get_many(["large", "small"]) == values
    assert await store.keys() == ["large", "small"] and await store.destroy()
