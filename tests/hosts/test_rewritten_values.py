"""Tuples, enum members and unset fields survive where quorate rewrites or compares a value."""

import asyncio
from enum import Enum

import pydantic
import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.store.merge_functions import Merger
from quorate.core.values import codec, marks


class Status(Enum):
    PAID = "paid"


class Patch(pydantic.BaseModel):
    name: str | None = None
    email: str | None = None


class Show(quorate.Agent):
    async def count(self):
        await self.state.update("count", lambda count: count + 1, default=0)
        return await self.state.get("count")

    async def pay(self, *, names_type):
        await self.state.put("bill", {"status": Status.PAID})
        kind = dict[str, Status] if names_type else None
        await self.state.update("bill", lambda bill: bill | {"tip": bill["status"]}, type=kind)
        return (await self.state.get("bill", type=kind))["tip"] is Status.PAID

    @quorate.on("patches", agent="show")
    async def patched(self, message: quorate.Message[Patch]):
        await self.state.put("set", sorted(message.value.model_fields_set))

    async def fields_set(self):
        return await self.state.get("set")


async def test_an_update_and_a_handler_of_an_agent_keep_the_marks():
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        show = await host.agents.start(Show, "show")
        assert await show.pay(names_type=True)
        with pytest.raises(quorate.QuorateError, match="holds an enum member"):
            await show.pay(names_type=False)
        await asyncio.sleep(2)  # tidy-ok: virtual time
        await host.topic("patches").publish("ann", Patch(name="Anna"))
        await asyncio.sleep(2)  # tidy-ok: virtual time
        assert await show.fields_set() == ["name"]


async def test_a_definition_with_a_tuple_equals_one_that_was_stored_with_a_list():
    async with VirtualCluster.local(1) as cluster:
        agents = cluster.hosts["a"].agents
        for rows, count in ([1, 2], 1), ((1, 2), 2):
            pool = quorate.Pool(Show, size=1, args={"rows": rows})
            pool = await agents.start(pool, "shows", on_conflict="replace")
            assert await pool.all.count() == [count]
        await agents.start(Show, "tagged", meta={"rows": (1, 2)})
        assert [one.name for one in await agents.list(meta={"rows": [1, 2]})] == ["tagged"]


async def test_the_annotation_of_a_job_handler_decides_on_an_enum_member(caplog):
    async def plain(value: object):
        return value

    async def typed(value: list[Status]):
        return value == [Status.PAID]

    async def vague(value: tuple):
        return value

    async with VirtualCluster.local(1) as cluster:
        outcomes = []
        for handler in (plain, typed, vague):
            queue = cluster.hosts["a"].queue(handler.__name__)
            worker = asyncio.create_task(queue.work(handler))
            job = await queue.put([Status.PAID])
            await asyncio.sleep(2)  # tidy-ok: virtual time
            stored = await queue.get(job.id)
            outcomes.append(stored.value if stored.status == "done" else "left")
            worker.cancel()
        assert outcomes == [["paid"], True, "left"]
        assert "holds an enum member" in caplog.text


@pytest.mark.parametrize("level", ["strong", "eventual"])
async def test_an_event_with_an_enum_member_is_read_in_its_plain_form(level):
    async with VirtualCluster.local(1) as cluster:
        log = cluster.hosts["a"].store("logs", consistency=level).events("bills")
        for _ in range(2):
            await log.append([(3, 7), Status.PAID], event_id="bill")
        assert [event.value for event in await log.read()] == [[(3, 7), "paid"]]


def test_a_merge_keeps_the_mark_of_an_enum_member():
    values = [
        codec.encode_value(value, marks_enums=True) for value in ({"a": Status.PAID}, {"b": 1})
    ]
    assert marks.has_enum(Merger(quorate.semantic_merge)(values))
