"""Passes values that expand to gigabytes to a host and a client, under a memory limit."""

import asyncio
import resource
from dataclasses import dataclass
from typing import Any

import pydantic
import pytest

import quorate
from tests.hosts.server.real_hosts import served

MEMORY_BYTES_MAX = 1 << 30
BLOB = bytes(1 << 20)


@dataclass
class Table:
    rows: list[list[int]]
    note: Any = None


@dataclass
class Mail:
    attachment: bytes


class Node(pydantic.BaseModel):
    text: str = ""
    child: Node | None = None


class Keeper(quorate.Agent):
    async def keep(self, table: Table) -> None:
        pass


def nested(wrap, depth, value):
    for _ in range(depth):
        value = wrap(value)
    return value


async def main():
    folder = {}
    folder["entries"] = [{"parent": folder} for _ in range(20_000)]
    rows, deep = [[0] * 20_000] * 20_000, nested(lambda item: [item], 5000, 1)
    plain = [rows, deep, [BLOB] * 4000]
    others = [folder, Table(rows), [Mail(BLOB)] * 4000, [1, *[Mail(BLOB)] * 4000]]
    others += [[{"k" * (1 << 20): 1}] * 4000, [Node(text="x" * (1 << 20))] * 4000]
    others += [nested(lambda node: Node(child=node), 40, None)]
    async with served() as host, quorate.connect(host.admin_address) as client:
        await host.agents.start(Keeper, "keeper")
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
        for value in others:
            with pytest.raises(quorate.LimitExceeded):
                await host.kv.put("k", value)
        with pytest.raises(quorate.LimitExceeded):
            await host.kv.put("k", bytes(MEMORY_BYTES_MAX // 2))
        for side in (host, client):
            for value in plain:
                for call in (
                    side.kv.put("k", value),
                    side.store("s").put("k", value),
                    side.queue("q").put(value),
                    side.topic("t").publish("s", value),
                    side.agents.get(Keeper, "keeper").keep(Table([], value)),
                    side.agents.start(Keeper, "other", args={"value": value}),
                ):
                    with pytest.raises(quorate.LimitExceeded):
                        await call
            for call in (side.store("s").put("k" * 449, 1), side.queue("q").put(1, key="k" * 129)):
                with pytest.raises(quorate.LimitExceeded):
                    await call
        await host.kv.put("k", [Mail(BLOB)] * 2)  # a repeated part is no mistake


if __name__ == "__main__":
    asyncio.run(main())
