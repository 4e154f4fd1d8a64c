"""One turn: written, read in the turn, committed or rolled back."""

import asyncio
from collections import Counter
from dataclasses import dataclass

import pytest

from quorate.core.errors import LimitExceeded, NoQuorum, Refused, UsageError, WrongType
from quorate.hosts.agents.state.keys import NAMESPACE
from tests.hosts.agents.state.state_cluster import StateCluster

pytestmark = pytest.mark.runner(fixture="harness")


@dataclass
class Point:
    x: int
    y: int


async def test_a_turn_is_committed_and_read_afterwards(harness: StateCluster) -> None:
    agent = await harness.agent()
    async with agent.turn() as turn:
        receipt = await agent.state.put("k", {"n": 1})
        assert not receipt.committed
    assert turn.receipt is receipt
    assert receipt.committed and receipt.level == "eventual" and receipt.durable
    assert receipt.turn == 1 and receipt.replicas == ("a",)
    assert await agent.state.get("k") == {"n": 1}


async def test_a_strong_turn_is_one_commit_of_the_group(harness: StateCluster) -> None:
    agent = await harness.agent(consistency="strong")
    before = harness.place("a").host.runtime.group.machine.revision
    receipt = await agent.put("k", 1)
    assert receipt.level == "strong" and receipt.index and receipt.term
    assert receipt.turn == 0, "no local update, no number"
    assert harness.place("a").host.runtime.group.machine.revision == before + 1
    assert await agent.state.get("k") == 1
    entry = await agent.state.get_entry("k", level="linearizable")
    assert entry.version is not None and entry.version.seq == 1


async def test_a_turn_reads_its_own_writes_at_every_level(harness: StateCluster) -> None:
    agent = await harness.agent()
    state = agent.state
    async with agent.turn():
        await state.put("e", 1)
        assert await state.get("e") == 1
        assert await state.get("e", level="linearizable") is None
        await state.put("s", 2, consistency="strong")
        assert await state.get("s") == await state.get("s", level="linearizable") == 2
        await state.delete("s", consistency="strong")
        assert await state.get("s", default="gone") == "gone"
        await state.update("e", lambda n: n + 1)
        assert await state.get("e") == 2
        await state.pn_counter("c").increment(3)
        assert await state.pn_counter("c").value() == 3
        await state.or_set("tags").add("x")
        assert await state.or_set("tags").value() == ["x"]
        await state.sequence("list").append("a")
        await state.sequence("list").insert(0, "b")
        assert await state.sequence("list").value() == ["b", "a"]
        assert await state.keys() == ["c", "e", "list", "tags"]
    assert await state.keys() == ["c", "e", "list", "tags"]
    assert await state.sequence("list").value() == ["b", "a"]
    assert await state.pn_counter("c").value() == 3
    assert await state.get("s") is None and await state.get("e") == 2


async def test_a_rolled_back_turn_leaves_nothing(harness: StateCluster) -> None:
    agent = await harness.agent()
    state = agent.state
    await agent.put("k", "old")
    written = harness.place("a").plane.replica.statistics()["written"]
    state.local.put("m", 1)
    with pytest.raises(RuntimeError):
        async with agent.turn():
            await state.put("k", "new")
            await state.put("s", 1, consistency="strong")
            await state.pn_counter("c").increment()
            await state.or_map("map")["f"].set(1)
            await state.events("log").append("it happened")
            state.local.put("m", 2)
            state.local.put("n", 2)
            raise RuntimeError("the method fails")
    assert await state.get("k") == "old" and await state.get("s") is None
    assert await state.pn_counter("c").value() == 0 and await state.or_map("map").value() == {}
    assert await state.events("log").read() == []
    assert state.local.get("m") == 1 and "n" not in state.local
    assert await state.keys() == ["k"]
    assert harness.place("a").plane.replica.statistics()["written"] == written


async def test_there_is_no_writing_outside_of_a_turn(harness: StateCluster) -> None:
    agent_closed = asyncio.Event()

    async def write_late(agent: object) -> None:
        await agent_closed.wait()
        await agent.state.put("k", 2)  # type: ignore[attr-defined]

    agent, other = await harness.agent(), await harness.agent()
    state = agent.state
    with pytest.raises(UsageError, match="only in a turn"):
        await state.put("k", 1)
    with pytest.raises(UsageError, match="@shared"):
        async with agent.turn(shared=True):
            assert await state.get("k") is None
            await state.put("k", 1)
    with pytest.raises(UsageError, match="its own state"):
        async with other.turn():
            await state.put("k", 1)
    async with agent.turn():
        late = asyncio.get_running_loop().create_task(write_late(agent))
        await state.put("k", 1)
    agent_closed.set()
    with pytest.raises(UsageError, match="turn is over"):
        await late
    for call in (
        lambda: state.delete("k"),
        lambda: state.update("k", lambda x: x),
        lambda: state.cas("k", 1, version=0),
        lambda: state.pn_counter("c").increment(),
        lambda: state.events("log").append(1),
        lambda: state.shared.put("k", 1),
    ):
        with pytest.raises(UsageError):
            await call()


async def test_only_a_receipt_that_is_referred_to_counts_as_kept(harness: StateCluster) -> None:
    agent = await harness.agent()
    async with agent.turn() as turn:
        await agent.state.put("k", 1)
        assert turn.buffer.release_receipt() is None
    async with agent.turn() as turn:
        receipts = [await agent.state.put("k", 2), await agent.state.put("j", 2)]
        assert receipts[0] is receipts[1]
    assert turn.buffer.release_receipt() is receipts[0]


async def test_the_level_comes_from_the_call_the_caller_or_the_class(harness: StateCluster) -> None:
    agent = await harness.agent(consistency="session")
    async with agent.turn() as turn:
        await agent.state.put("k", 1)
    assert turn.receipt.level == "session"
    async with agent.turn(level="strong") as turn:
        await agent.state.put("k", 2)
    assert turn.receipt.level == "strong"
    async with agent.turn(level="strong") as turn:
        await agent.state.put("k", 3, consistency="eventual")
    assert turn.receipt.level == "eventual" and turn.receipt.index is None
    assert await agent.state.get("k") == 3
    assert await agent.state.get("k", level="linearizable") == 2
    async with agent.turn() as turn:
        await agent.state.put("k", 4, consistency="strong")
        await agent.state.pn_counter("c").increment()
    receipt = turn.receipt
    assert receipt.asked == "strong" and receipt.level == "session" and receipt.index


async def test_wrong_types_and_wrong_words_are_refused_when_called(harness: StateCluster) -> None:
    agent = await harness.agent()
    state = agent.state
    await agent.put("plain", 1)
    async with agent.turn():
        await state.pn_counter("count").increment()
    await agent.put("strong", 1, consistency="strong")
    async with agent.turn():
        with pytest.raises(WrongType):
            await state.put("count", 1)
        with pytest.raises(WrongType):
            await state.pn_counter("plain").increment()
        with pytest.raises(WrongType):
            await state.pn_counter("strong").increment()
        with pytest.raises(WrongType):
            await state.or_set("count").add(1)
        with pytest.raises(WrongType):
            await state.or_set("count").value()
        await state.put("new", 1)
        with pytest.raises(WrongType):
            await state.flag("new").enable()
        await state.flag("other").enable()
        with pytest.raises(WrongType):
            await state.put("other", 1)
        for wrong in ("", "~turn", "~", "a\0b", 7, "k" * 448, "\ud800"):
            with pytest.raises(UsageError):
                await state.put(wrong, 1)  # type: ignore[arg-type]
        with pytest.raises(UsageError):
            await state.put("k", object())
        with pytest.raises(UsageError, match="did you mean"):
            await state.put("k", 1, consistancy="strong")  # type: ignore[call-arg]
        with pytest.raises(UsageError):
            await state.put("k", 1, consistency="crdt")
        with pytest.raises(UsageError):
            await state.pn_counter("c").increment(consistency="strong")
        with pytest.raises(UsageError):
            await state.pn_counter("c").increment(-1)
        with pytest.raises(UsageError):
            await state.sequence("s").delete(0)
        with pytest.raises(UsageError):
            await state.put("k", 1, consistency="strong", durable=False)
    assert await state.keys() == ["count", "new", "other", "plain", "strong"]


async def test_cas_compares_what_the_group_has(harness: StateCluster) -> None:
    agent = await harness.agent()
    async with agent.turn():
        await agent.state.cas("k", 1, version=0)
        with pytest.raises(Refused):
            await agent.state.cas("k", 2, version=0)
        await agent.state.cas("k", 2, version=1)
    entry = await agent.state.get_entry("k", level="linearizable")
    assert entry.value == 2 and entry.version is not None and entry.version.seq == 1
    async with agent.turn():
        with pytest.raises(Refused):
            await agent.state.cas("k", 3, version=7)
        await agent.state.cas("k", 3, version=1)
    assert await agent.state.get("k") == 3


async def test_an_agent_keeps_no_more_than_it_may(harness: StateCluster) -> None:
    agent = await harness.agent(bytes_max=2000)
    await agent.put("a", b"x" * 800)
    await agent.put("b", b"x" * 800, consistency="strong")
    with pytest.raises(LimitExceeded, match="state_bytes_max"):
        await agent.put("c", b"x" * 800)
    with pytest.raises(LimitExceeded, match="state_bytes_max"):
        await agent.put("c", b"x" * 800, consistency="strong")
    assert await agent.state.keys() == ["a", "b"]
    await agent.put("a", b"x" * 900)  # in place of what is there
    async with agent.turn():
        await agent.state.delete("a")
        await agent.state.put("c", b"x" * 800)
    async with agent.turn():
        await agent.state.delete("b", consistency="strong")
    assert agent.state.statistics()["strong_bytes"] == 0
    again = await agent.place.open(agent.holder.record, bytes_max=2000)
    assert again.progress.usage.total < 900
    await again.put("d", b"x" * 800)
    with pytest.raises(LimitExceeded):
        await again.put("e", b"x" * 800)


async def test_crdt_usage_is_recounted_before_a_turn_is_refused(harness: StateCluster) -> None:
    agent = await harness.agent(bytes_max=3000)
    for _ in range(200):  # 200 increments are charged far more than the counter takes
        async with agent.turn():
            await agent.state.pn_counter("c").increment()
    assert agent.progress.usage.total < 3000


async def test_one_turn_has_its_own_limits(harness: StateCluster, monkeypatch) -> None:
    agent = await harness.agent()
    async with agent.turn():
        with pytest.raises(LimitExceeded, match="one turn writes"):
            await agent.state.put("k", b"x" * 1_000_000)
        monkeypatch.setattr("quorate.hosts.agents.state.buffer.STRONG_WRITES_MAX", 120)
        for number in range(120):
            await agent.state.put(f"s{number}", 1, consistency="strong")
        with pytest.raises(LimitExceeded, match="strong writes"):
            await agent.state.put("one more", 1, consistency="strong")
        await agent.state.put("s0", 2, consistency="strong")
    assert len(await agent.state.keys()) == 120


async def test_a_turn_that_exceeds_one_command_commits_atomically(harness: StateCluster) -> None:
    agent = await harness.agent()
    async with agent.turn() as turn:
        for number in range(2500):
            await agent.state.put(f"s{number}", bytes(2000), consistency="strong")
    machine = agent.state._plane.group.machine
    rows = machine.kv_rows(agent.state._keys.prefix, NAMESPACE)
    assert Counter(row.mod_revision for row in rows).most_common()[0][1] == 2500
    assert turn.receipt.committed and await agent.state.get("s2499") == bytes(2000)


async def test_a_degraded_activation_writes_nothing_strong(harness: StateCluster) -> None:
    place = harness.place("a")
    agent = await place.open(await place.start(harness.name()), degraded=True)
    async with agent.turn():
        with pytest.raises(NoQuorum):
            await agent.state.put("k", 1, consistency="strong")
        await agent.state.put("k", 1)
    with pytest.raises(NoQuorum):
        async with agent.turn(marks=[["started"]]):
            await agent.state.put("k", 2)
    assert await agent.state.get("k") == 1
    assert (await agent.state.get_entry("k")).degraded


async def test_layers_say_how_a_turn_is_acknowledged(harness: StateCluster) -> None:
    agent = await harness.agent()
    async with agent.turn() as turn:
        await agent.state.shared.put("k", 1)
    assert not turn.receipt.durable
    async with agent.turn() as turn:
        await agent.state.shared.put("k", 2)
        await agent.state.persistent(wait_for=2).put("j", 2)
    receipt = turn.receipt
    assert receipt.durable and len(receipt.replicas) >= 2
    async with agent.turn() as turn:
        await agent.state.persistent(consistency="strong").put("j", 3)
    assert turn.receipt.level == "strong"
    assert await agent.state.get("k") == 2 and await agent.state.get("j") == 3


async def test_a_session_sees_the_turn_everywhere(harness: StateCluster) -> None:
    agent = await harness.agent()
    async with harness.place("a").host.session() as session:
        receipt = await agent.put("k", 1, session=session)
        assert receipt.level == "session"
        assert session.past.vector == receipt.past.vector
        token = receipt.token
    other = harness.place("b")
    await other.states.shared.cover(await agent.state.token(), other.plane.clock.monotonic() + 5)
    core = other.states.shared.core
    assert core.view(agent.progress.keys.full("k")).exists
    assert token == session.token


async def test_a_value_comes_back_as_its_type(harness: StateCluster) -> None:
    agent = await harness.agent()
    async with agent.turn():
        await agent.state.put("at", Point(1, 2))
        assert await agent.state.get("at", type=Point) == Point(1, 2)
    assert await agent.state.get("at") == {"x": 1, "y": 2}
    assert await agent.state.get("gone", type=Point) is None
    with pytest.raises(WrongType, match="'at'"):
        await agent.state.get("at", type=int)
