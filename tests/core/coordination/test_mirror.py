"""Lists that return a position to resume from, and local copies that follow changes."""

import asyncio
from dataclasses import dataclass

import msgspec  # tidy-ok: a Struct is the program's own type here
import pytest

import quorate
from quorate.core.coordination import mirror
from tests.core.coordination.support import on_three
from tests.hosts.runs.hosts import pause


class Keeper(quorate.Agent):
    async def keys(self):
        for key in "xyz":
            await self.state.put(key, 1)
        return [key async for key in self.state.keys(limit=2)], await self.state.keys(limit=2)


@dataclass
class Access:
    roles: list[str]


@on_three
async def test_a_reader_that_changes_a_value_changes_only_its_own(cluster, a, b):
    await a.kv.put("loaded", Access(["guest"]))
    plain, typed = await b.kv.follow(""), await b.kv.follow("", type=Access)
    await a.kv.put("watched", Access(["guest"]))
    await pause(1)
    for key in ("loaded", "watched"):
        for mapping, roles_of in (
            (plain, lambda one: one["roles"]),
            (typed, lambda one: one.roles),
        ):
            for value in (mapping[key], mapping.get(key), mapping.copy()[key], *mapping.values()):
                roles_of(value).append("admin")
            assert roles_of(mapping[key]) == ["guest"]


@on_three
async def test_no_list_stops_without_a_word(cluster, a, b):
    store = a.store("s")
    for name in ("n1", "n2", "n3"):
        await store.put(name, 1)
        await a.registry.register(name, 1)
        keeper = await a.agents.start(Keeper, f"k{name}")
    for listing, text in ((store.keys, ""), (a.registry.find, "n"), (a.agents.find, "n")):
        first = await listing(text, limit=2)
        last = await listing(text, limit=2, after=first.after)
        assert (len(first), len(last), last.after) == (2, 1, None)
        assert [row async for row in listing(text, limit=2)] == first + last
    assert list(await keeper.keys()) == [["x", "y", "z"], ["x", "y"]]
    names, agents = await a.registry.list(), await a.agents.list()
    await a.registry.unregister("n2")
    await a.agents.stop("kn2")
    assert (await anext(b.registry.watch(after=names.cursor))).key == "n2"
    assert (await anext(b.agents.watch(after=agents.cursor))).key == "kn2"


@on_three
async def test_a_copy_follows_and_is_read_without_a_majority(cluster, a, b):
    await a.kv.put("f/1", 1)
    copy = await b.kv.follow("f/")
    assert copy == {"f/1": 1}
    await a.kv.txn(
        quorate.Then(quorate.delete("f/1"), quorate.put("f/2", None), quorate.put("g", 1))
    )
    await pause(1)
    await cluster.kill("a")
    await cluster.kill("c")
    await pause(5)
    assert dict(copy) == {"f/2": None}
    await cluster.stop_host("b")
    with pytest.raises(quorate.Stopped):
        copy.get("f/2")


@on_three
async def test_no_key_goes_back_and_lost_history_causes_a_reload(cluster, a, b):
    await a.kv.put("1", 0)
    await a.kv.put("2", 0)
    seen = []

    async def read(after, limit):
        if after and not seen:  # between two pages
            for key, value in (("1", 1), ("2", 1), ("2", 2)):
                await a.kv.put(key, value)
        return await b.kv._page("", after, 1, False, "linearizable", None, list)

    def watch(cursor):
        changes, waiting = b.kv.watch(after=cursor), []
        take = changes.take_page

        async def one_by_one():
            seen.append(copy.copy())
            if len(seen) == 4:
                await a.kv.delete("1")
                raise quorate.Compacted("gone")
            waiting.extend([] if waiting else await take())
            return [waiting.pop(0)]

        changes.take_page = one_by_one
        return changes

    copy = await mirror.follow(b.runtime.group, "", read, watch)
    await pause(1)
    assert seen == [{"1": 0, "2": 2}, *[{"1": 1, "2": 2}] * 3, {"2": 2}]


@on_three
async def test_a_copy_that_nobody_holds_costs_nothing(cluster, a, b):
    await a.kv.follow()
    await pause(0.1)
    assert not [task for task in asyncio.all_tasks() if task.get_name() == "kv.follow"]


class Plan(msgspec.Struct):
    name: str

    def __post_init__(self):
        if self.name != "free":
            raise KeyError(self.name)


@on_three
async def test_no_error_of_a_validator_stops_a_typed_copy(cluster, a, b):
    copy = await b.kv.follow(type=Plan)
    for key, value in {"rejected": {"name": "?"}, "none": None, "good": {"name": "free"}}.items():
        await a.kv.put(key, value)
    await pause(1)
    assert copy["good"] == Plan("free")
    for key in ("rejected", "none"):
        with pytest.raises(quorate.WrongType):
            copy.get(key)
