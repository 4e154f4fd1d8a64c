"""A read that would not return the type of its default is refused."""

from collections import Counter
from enum import Enum, Flag, StrEnum

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run


class Status(Enum):
    NEW = "new"
    PAID = "paid"


class Sentinel(Enum):
    MISSING = "new"


class Name(StrEnum):
    NEW = "new"


class Holder(quorate.Agent):
    async def read(self, is_typed):
        await self.state.put("status", Status.NEW.value)
        await self.state.get("status", default=Status.NEW, type=Status if is_typed else None)


async def correct_program(host):
    await host.kv.get("missing", default=Status.NEW)
    await host.kv.get("key", default=Status.NEW, type=Status)
    await host.kv.get("key", default=Name.NEW)
    await host.kv.get("key", default=Sentinel.MISSING)
    await host.kv.get("counts", default=Status.NEW)
    await host.agents.get(Holder, "holder").read(True)


def twice(program):
    async def main():
        async with VirtualCluster.local(1) as cluster:
            await cluster.hosts["a"].kv.put("key", Status.NEW.value)  # as 0.5.0 stored the member
            await cluster.hosts["a"].kv.put("counts", Counter("ab"))
            for _ in range(2):
                await program(cluster.hosts["a"])

    run(main())


Access = Flag("Access", "READ WRITE")
Corner = Enum("Corner", {"FIRST": (0, 0), "LAST": (1, 1)})


async def read_back(host, value, default):
    await host.kv.put("other", value.value)
    return await host.kv.get("other", default=default)


UNTYPED_READS = {
    "key 'key' .* 'new'.* with Status": lambda host: host.kv.get("key", default=Status.PAID),
    "default is a Counter": lambda host: host.kv.get("counts", default=Counter()),
    "default is a Status": lambda host: host.agents.get(Holder, "holder").read(False),
    "default is a Access": lambda host: read_back(host, Access.READ | Access.WRITE, Access.READ),
    "default is a Corner": lambda host: read_back(host, Corner.LAST, Corner.FIRST),
}


@pytest.mark.parametrize("words", UNTYPED_READS)
def test_a_read_that_would_not_return_the_type_of_its_default_is_refused(words):
    with pytest.raises(quorate.UsageError, match=words):
        twice(UNTYPED_READS[words])


def test_a_correct_program_sees_no_warning(usage_log):
    twice(correct_program)
    assert not usage_log()
