"""What an event keeps of its value, at each level and in each kind of log."""

from enum import Enum

import pydantic
import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.events.event import Event, in_trace
from quorate.core.values import codec
from quorate.hosts.agents.model.write_results import pack, unpack

LEVELS = ("strong", "eventual")


class Patch(pydantic.BaseModel):
    name: str = ""
    size: int = 0


class Status(Enum):
    PAID = "paid"


async def append_all(source, level):
    for _ in range(2):  # the second weak append takes a faster path
        await source.events(f"patches {level}").append(Patch(size=0), consistency=level)
        await source.events(f"members {level}").append(Status.PAID, consistency=level)


async def check_all(source, level):
    patches = source.events(f"patches {level}").watch(0, type=Patch)
    members = source.events(f"members {level}")
    untyped, typed = members.watch(0), members.watch(0, type=Status)
    for _ in range(2):
        assert (await anext(patches)).value.model_fields_set == {"size"}
        assert (await anext(typed)).value is Status.PAID
        with pytest.raises(quorate.WrongType, match="enum member"):
            await anext(untyped)
    assert (await anext(members.watch(0, type=object))).value == "paid"
    assert [event.value for event in await members.read()] == ["paid"] * 2


class Journal(quorate.Agent):
    async def append(self, level):
        await append_all(self.state, level)

    async def check(self, level):
        await check_all(self.state, level)


@pytest.mark.parametrize("level", LEVELS)
async def test_a_watch_gets_unset_fields_and_enum_members(level):
    async with VirtualCluster.local(2) as cluster:
        a, b = cluster.hosts.values()
        for replicas in (1, 2):
            options = {"replicas": replicas, "consistency": level}
            await append_all(a.store(f"s{replicas}", **options), level)
            for host in (a, b):
                await check_all(host.store(f"s{replicas}", **options), level)
        journal = await a.agents.start(Journal, "journal")
        await journal.append(level)
        await journal.check(level)


def test_a_traced_event_that_a_body_has_recorded_is_an_event():
    event = in_trace(Event("log", "strong", 1, 2, "a", 3, "value", None, None, None, {}), "00-ab")
    assert unpack(codec.decode_value(codec.encode_value(pack([event]))))[0].value == "value"
