"""Reverse ranges and `get_many`, compared with a dict, through every transport."""

import asyncio
import json
import random
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.reads import GET_KEYS_MAX
from tests.hosts.cli.support import Capture, Shell, in_shell
from tests.hosts.client.cluster_support import Item, connected, scenario
from tests.scenarios import FAST

pytestmark = pytest.mark.processes

LETTERS = "\0ab/é\uffff\U0010ffff"


def word(rng: random.Random, least: int = 0, most: int = 3) -> str:
    return "".join(rng.choices(LETTERS, k=rng.randint(least, most)))


async def compare_with_a_dict(kv: quorate.KV, seed: int) -> None:
    rng, model = random.Random(seed), dict[str, int]()
    for neighbour in ("m", "n0"):
        await kv.namespace(neighbour).put("a", "of another namespace")
    kv = kv.namespace("n")
    for round_ in range(3):
        new = {word(rng, 1): round_ for _ in range(60)}
        await kv.txn(quorate.If(), quorate.Then(*(quorate.put(*pair) for pair in new.items())))
        model |= new
        for key in rng.sample(sorted(model), 5):
            await kv.delete(key)
            del model[key]
        for _ in range(15):
            prefix, after = word(rng, most=1), rng.choice(["", word(rng), word(rng) + "b" * 600])
            limit, reverse = rng.choice([2, 7, 32, 33, 1000]), rng.random() < 0.7
            wanted = [
                (key, model[key])
                for key in sorted(model, reverse=reverse)
                if key.startswith(prefix)
                and (not after or (key < after if reverse else key > after))
            ]
            options: dict[str, Any] = {"after": after, "limit": limit, "reverse": reverse}
            page = await kv.range(prefix, **options)
            assert [(row.key, row.value) for row in page] == wanted[:limit]
            assert page.after == (page[-1].key if len(wanted) > limit else None)
            assert [(row.key, row.value) async for row in kv.range(prefix, **options)] == wanted
            keys = [word(rng) for _ in range(rng.randrange(20))] + ["k" * 600]
            found = await kv.get_many(iter(keys))
            assert list(found.items()) == list({k: model[k] for k in keys if k in model}.items())


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
async def test_hosts_agree_with_a_dict(count: int) -> None:
    async with VirtualCluster.local(count, **FAST) as cluster:
        await compare_with_a_dict(list(cluster.hosts.values())[-1].kv, count)


@scenario
async def test_a_client_agrees_with_a_dict() -> None:
    async with connected() as (_, client):
        await compare_with_a_dict(client.kv, 0)


async def test_get_many_reads_one_revision() -> None:
    async def write(kv: quorate.KV) -> None:
        for number in range(40):
            await kv.txn(quorate.If(), quorate.Then(*(quorate.put(key, number) for key in "xyz")))

    async with VirtualCluster.local(3, **FAST) as cluster:
        writer, seen = asyncio.create_task(write(cluster.hosts["a"].kv)), set[int]()
        while not writer.done():
            values = set((await cluster.hosts["b"].kv.get_many(["x", "y", "z"])).values())
            assert len(values) <= 1
            seen |= values
        assert len(seen) > 5


@scenario
async def test_get_many_checks_types_and_limits_on_hosts_and_clients() -> None:
    async with connected() as (host, client):
        await host.kv.put("tea", Item("tea", 2))
        large = [f"large/{number:02}" for number in range(15)]
        for key in large:
            await host.kv.put(key, bytes(1_000_000))
        for kv in (host.kv, client.kv):
            assert await kv.get_many(["tea"], type=Item, level="local") == {"tea": Item("tea", 2)}
            assert await kv.get_many([]) == {}
            assert await kv.get_many(map(str, range(GET_KEYS_MAX))) == {}
            with pytest.raises(quorate.WrongType, match="tea"):
                await kv.get_many(["tea"], type=int)
            for bad in ("tea", None, [1], [["a"]], ["\ud800"]):
                with pytest.raises(quorate.UsageError):
                    await kv.get_many(bad)
            with pytest.raises(quorate.LimitExceeded, match="at most 1000 keys"):
                await kv.get_many(map(str, range(GET_KEYS_MAX + 1)))
            with pytest.raises(quorate.LimitExceeded, match="fewer keys"):
                await kv.get_many(large)
            assert (await kv.range("large/", reverse=True, limit=99)).after == large[1]
        with pytest.raises(quorate.UsageError, match="quorate's own"):
            await client.kv.namespace("quorate", reserved=True).get_many(["a"])


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_the_cli_lists_in_reverse_and_gets_many_keys(
    shell: Shell, host: quorate.Host, /, capsys: Capture
) -> None:
    async def keys(*words: str) -> list[str]:
        assert await shell.run("kv", *words, "--json") == 0, shell.err
        return [record["key"] for record in json.loads(shell.out)["records"]]

    for key in ("a/1", "a/2", "a/3", "b"):
        await host.kv.put(key, key)
    assert await keys("list", "a/", "--reverse", "--limit", "2") == ["a/3", "a/2"]
    assert await keys("list", "a/", "--reverse", "--after", "a/2") == ["a/1"]
    assert await keys("get-many", "b", "none", "a/1") == ["b", "a/1"]
