"""Generated values come back equal from every place that stores one, on a host and a client."""

from dataclasses import dataclass
from enum import Enum
from itertools import count
from typing import Any

import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import quorate
from tests.amounts import SOAK
from tests.core.values.any_value import INNER, comparable
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes


class Status(Enum):
    OPEN = "open"
    PAID = 2


class Patch(pydantic.BaseModel):
    name: str | None = None
    seat: tuple[int, int] | None = None
    notes: Any = None


@dataclass
class Order:
    status: Status
    patches: list[Patch]
    extra: Any


SEATS = st.tuples(st.integers(0, 9), st.integers(0, 9))
STATUSES = st.sampled_from(Status)
PATCHES = st.fixed_dictionaries(
    {}, optional={"name": st.text(max_size=3), "seat": SEATS, "notes": SEATS}
).map(lambda fields: Patch(**fields))
CASES = st.tuples(
    st.tuples(st.tuples(INNER, INNER), st.none()),
    st.tuples(st.lists(INNER, max_size=3), st.none()),
    st.tuples(STATUSES, st.just(Status)),
    st.tuples(st.tuples(STATUSES, SEATS), st.just(tuple[Status, Any])),
    st.tuples(PATCHES, st.just(Patch)),
    st.tuples(st.builds(Order, STATUSES, st.lists(PATCHES, max_size=2), SEATS), st.just(Order)),
    st.tuples(st.frozensets(SEATS, max_size=3), st.just(frozenset[tuple[int, int]])),
    st.tuples(st.dictionaries(st.text(max_size=2), SEATS).map(frozendict), st.just(frozendict)),
)
held = {}
"""The values and types that the agent uses, which a call could not pass to it unchanged."""


def described(value):
    if isinstance(value, Patch):
        return [value, value.model_fields_set]
    if isinstance(value, Order):
        return [value, list(map(described, value.patches))]
    is_plain = type(value) in (list, tuple)
    return [type(value), comparable(value) if is_plain else value]


class Keeper(quorate.Agent):
    async def echo(self, value):
        return value

    async def put(self, key):
        await self.state.put(key, held[key][0])

    async def get(self, key, seen):
        held[seen] = await self.state.get(key, type=held[key][1])

    @quorate.durable
    async def wait(self, key, seen):
        held[seen] = await quorate.receive("value", type=held[key][1])


async def read_everywhere(side, key, value, kind):
    """Write the value to each place, and yield a function for each read of it."""
    held[key] = value, kind
    watch = side.kv.watch(key, type=kind)
    await side.kv.put(key, value)
    yield lambda: side.kv.get(key, type=kind)

    async def pick(reading, part):
        return part(await reading)

    yield lambda: pick(side.kv.get_many([key], type=kind), lambda values: values[key])
    yield lambda: pick(anext(aiter(watch)), lambda event: event.value)
    followed = await side.kv.follow(key, type=kind)
    yield lambda: pick(side.kv.get_record(key), lambda _: followed[key])
    followed.close()
    await side.kv.cas(key, 0, expected=value)
    await side.kv.txn(quorate.If(), quorate.Then(quorate.put(key, value)))
    yield lambda: side.kv.get(key, type=kind)

    for level in ("strong", "eventual"):
        store = side.store(level, consistency=level, type=kind)
        await store.put(key, value)
        yield lambda store=store: store.get(key)
        if kind is not None:
            yield lambda store=store: pick(store.get_entry(key), lambda entry: entry.value)
            yield lambda store=store: pick(store.siblings(key), lambda values: values[0])

    queue = side.queue("jobs", type=kind)
    job = await queue.put(value)
    yield lambda: pick(queue.get(job.id), lambda stored: stored.value)
    topic = side.topic(key, type=kind)
    await topic.publish("value", value)
    yield lambda: pick(anext(aiter(topic.watch(after=0))), lambda message: message.value)

    keeper = side.agents.get(Keeper, "keeper")
    await keeper.put(key)
    yield lambda: pick(keeper.get(key, "seen"), lambda _: held.pop("seen"))
    run = await side.runs.start(keeper.wait(key, "seen"))
    await run.send("value", value)
    yield lambda: pick(run, lambda _: held.pop("seen"))


async def check(sides, cases):
    numbers = count()
    for side in sides:
        for value, kind in cases:
            async for read in read_everywhere(side, f"k{next(numbers)}.", value, kind):
                assert described(await read()) == described(value)
            if kind is None:
                back = await side.agents.get(Keeper, "keeper").echo(value)
                assert comparable(back) == comparable(value)
                await side.store("plain").put("key", value)
                entry = await side.store("plain").get_entry("key")
                assert comparable(entry.value) == comparable(value)
        async for read in read_everywhere(side, f"k{next(numbers)}.", [Status.PAID], None):
            with pytest.raises(quorate.QuorateError, match="holds an enum member"):
                await read()


@settings(max_examples=100 if SOAK else 3, suppress_health_check=list(HealthCheck))
@given(CASES)
def test_a_value_comes_back_equal_or_the_read_asks_for_its_type(cases):
    @scenario
    async def round_trips():
        async with connected() as (host, client):
            host.agents.register(Keeper)
            await check([host, client], cases)

    round_trips()


@scenario
async def test_a_comparison_ignores_the_marks_of_small_and_large_values():
    async with connected() as (_, client):
        for padding in (b"", bytes(2 << 20)):
            await client.kv.put(
                "key", [(3, 7), Status.PAID, Patch(), padding], request_id=f"{len(padding)}"
            )
            plain = [[3, 7], 2, dict.fromkeys(["name", "notes", "seat"]), padding]
            await client.kv.put("key", plain, request_id=f"{len(padding)}")
            assert (await client.kv.get("key", type=object))[0] == (3, 7)
            await client.kv.cas("key", 0, expected=plain)
        seats = [(3, 7)] * 110_000  # large only with its marks
        await client.kv.put("key", seats)
        await client.kv.cas("key", [[3, 7]] * len(seats), expected=[[3, 7]] * len(seats))
        await client.kv.cas("key", 0, expected=seats)
