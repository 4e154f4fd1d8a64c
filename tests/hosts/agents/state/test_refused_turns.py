"""A turn whose outcome is `not_applied` leaves no write in the state."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.crdt import sets
from quorate.consistency.replica.local_writes import Writer
from quorate.consistency.store.waits import DurableQueue
from quorate.consistency.versions.hlc import ClockAhead
from quorate.core.machine import commands
from quorate.core.values import codec
from quorate.hosts.agents.activation import turn_runner
from quorate.hosts.agents.model import envelope
from quorate.hosts.agents.state import buffer, progress
from quorate.hosts.agents.state.keys import NAMESPACE, STORE
from tests.async_tests import run_test
from tests.hosts.agents.state.state_cluster import Agent, StateCluster
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

PATHS = {"fast": {}, "general": {"durable": False}, "strong": {"consistency": "strong"}}
"""The options of a turn's first write that choose each path of the commit."""


class Wallet(quorate.Agent):
    consistency = "eventual"

    async def write(self, target: str, amount: int) -> None:
        if target == "counter":
            await self.state.pn_counter(target).increment(amount)
        elif target == "sequence":
            await self.state.sequence(target).append(amount)
        else:
            level = "strong" if target == "strong" and amount == 1 else "eventual"
            await self.state.put(target, amount, consistency=level)

    async def write_second(self, path: str, target: str) -> None:
        await self.state.put("first", 1, **PATHS[path])
        await self.state.put("second", 1, durable=path != "general")
        await self.write(target, 2)

    async def written(self) -> list[Any]:
        return [await self.state.get("first"), await self.state.get("second")]

    async def write_and_return(self, result: str) -> Any:
        await self.state.put("first", 1)
        return {"object": object(), "text": "x" * 2000, "list": [1]}[result]


@asynccontextmanager
async def wallet_after_clock_was_set_back(target: str) -> AsyncIterator[Any]:
    async with VirtualCluster.local(1) as cluster:
        cluster.hosts["a"].agents.register(Wallet)
        await cluster.hosts["a"].agents.get(Wallet, "wallet").write(target, 1)
        await cluster.stop_host("a")
        cluster.world.machines["a"].hardware.skew_s -= 30
        host = await cluster.restart("a")
        host.agents.register(Wallet)
        await host.agents.ready(30)
        yield host.agents.get(Wallet, "wallet")


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("target", ["plain", "strong", "counter", "sequence"])
@pytest.mark.parametrize("path", PATHS)
async def test_a_stamp_from_the_future_refuses_the_whole_turn(path, target):
    async with wallet_after_clock_was_set_back(target) as wallet:
        with pytest.raises(ClockAhead) as raised:
            await wallet.write_second(path, target)
        assert raised.value.outcome == "not_applied"
        assert await wallet.written() == [None, None]
        await asyncio.sleep(31)  # tidy-ok: in virtual time
        await wallet.write_second(path, target)
        assert await wallet.written() == [1, 1]


@pytest.mark.parametrize("path", PATHS)
async def test_the_marker_of_an_earlier_epoch_fails_no_turn(path):
    async with wallet_after_clock_was_set_back("plain") as wallet:
        await wallet.write_second(path, "new key")
        assert await wallet.written() == [1, 1]


@asynccontextmanager
async def open_agent(name: str = "agent", **options: Any) -> AsyncIterator[Agent]:
    async with VirtualCluster.local(1, **FAST) as cluster:
        place = StateCluster(asyncio.get_running_loop(), cluster).place("a")
        yield await place.open(await place.start(name), **options)


async def assert_refused(agent: Agent, path: str, body: Any, error: type[Exception]) -> None:
    """Run `body` after another write of the same turn, which must leave nothing behind."""
    with pytest.raises(error):
        async with agent.turn():
            await agent.state.put("f", 1, **PATHS[path])
            await body()
    assert await agent.state.get("f") is None
    assert not agent.state.in_doubt


@pytest.mark.parametrize("path", PATHS)
async def test_an_internal_key_that_is_too_long_refuses_the_whole_turn(path):
    async with open_agent("/" * 140, keep_state=True) as agent:
        await agent.put("warm", 1)
        await assert_refused(
            agent, path, lambda: agent.state.write_hidden("~" + "k" * 40, b"1"), quorate.UsageError
        )
        await assert_refused(
            agent, path, lambda: agent.state.events("log" * 5).append(1), quorate.UsageError
        )
        await agent.put("later", 1)


@pytest.fixture
def small_sets(monkeypatch):
    monkeypatch.setattr(sets, "SET_ELEMENTS_MAX", 3)
    monkeypatch.setattr(buffer, "SET_ELEMENTS_MAX", 3)


@pytest.mark.usefixtures("small_sets")
@pytest.mark.parametrize("kind", ["g_set", "or_set", "two_phase_set"])
@pytest.mark.parametrize("path", PATHS)
async def test_a_set_that_fills_up_during_the_turn_refuses_the_whole_turn(path, kind):
    async with open_agent() as agent:
        await agent.put("warm", 1)

        async def add_before_late_writes() -> None:
            await agent.state.operate("set", kind, "add", ["own"])
            for element in range(3):
                key = agent.progress.keys.full("set")
                agent.place.plane.replica.operate(STORE, key, kind, "add", [element])

        await assert_refused(agent, path, add_before_late_writes, quorate.LimitExceeded)


@pytest.mark.usefixtures("small_sets")
async def test_a_full_set_accepts_a_replacement():
    async with open_agent() as agent:
        tags = agent.state.or_set("tags")
        async with agent.turn():
            for element in range(3):
                await tags.add(element)
        async with agent.turn():
            await tags.remove((await tags.value())[0])
            assert await tags.value() == [1, 2]
            await tags.add(3)
        assert await tags.value() == [1, 2, 3]


@pytest.mark.parametrize("path", PATHS)
async def test_a_value_that_changes_after_its_operation_is_stored_as_it_was(path):
    async with open_agent() as agent:
        await agent.put("warm", 1)
        items: list[Any] = [1]
        async with agent.turn():
            await agent.state.put("first", 1, **PATHS[path])
            await agent.state.lww_register("items").set(items)
            items.append(object())
        assert await agent.state.lww_register("items").value() == [1]


async def hide_counter(agent: Agent, value: bytes | None) -> None:
    """Give a key both a CRDT and a strong record, as the merge of a split brain can."""
    async with agent.turn():
        await agent.state.pn_counter("hidden").increment(5)
    stamp = agent.place.plane.replica.hlc.now()
    key = agent.progress.keys.full("hidden")
    command = commands.put_stamped(key, value, stamp, NAMESPACE)
    await agent.place.host.runtime.group.propose(command, 64, 5.0)


@pytest.mark.parametrize("path", PATHS)
async def test_a_put_replaces_a_hidden_crdt(path):
    async with open_agent() as agent:
        await hide_counter(agent, codec.encode_value("strong"))
        async with agent.turn():
            await agent.state.put("first", 1, **PATHS[path])
            await agent.state.put("hidden", "weak")
        assert await agent.state.get("hidden") == "weak"


async def test_the_reset_of_a_hidden_crdt_stays_in_the_batch_of_its_turn(monkeypatch):
    async with open_agent() as agent:
        await hide_counter(agent, None)
        writer = agent.place.plane.replica.writer
        monkeypatch.setattr(writer, "config", replace(writer.config, batch_updates_max=1))
        batches: list[int] = []
        log_rows = writer._log_rows
        monkeypatch.setattr(
            writer,
            "_log_rows",
            lambda rows, upto: (batches.append(len(rows)), log_rows(rows, upto)),
        )
        async with agent.turn():
            await agent.state.pn_counter("hidden").increment(1)
        assert batches == [2]  # the counter and the marker
        assert await agent.state.pn_counter("hidden").value() == 1


@pytest.mark.parametrize("error", [quorate.Stopped("injected"), MemoryError()])
@pytest.mark.parametrize("path", PATHS)
async def test_an_unforeseen_error_after_the_first_write_has_an_unknown_outcome(path, error):
    async with open_agent() as agent:
        await agent.put("warm", 1)
        agent.fail_at("asked" if path == "strong" else "never", error)
        if path == "strong":
            await assert_refused(agent, path, lambda: agent.state.put("g", 1), type(error))
        agent.fail_at("strong" if path == "strong" else "local", error)
        with pytest.raises(quorate.OutcomeUnknown):
            await agent.put("first", 1, **PATHS[path])
        assert await agent.state.get("first") == 1


@asynccontextmanager
async def wallet_on_b(caller: str) -> AsyncIterator[Any]:
    async with VirtualCluster.local(2, **FAST) as cluster:
        cluster.hosts["b"].agents.register(Wallet)
        await cluster.hosts["b"].agents.start(Wallet, "wallet")
        yield cluster.hosts[caller].agents.get(Wallet, "wallet")


@pytest.mark.parametrize("callers", [1, 4])
@pytest.mark.parametrize("caller", ["a", "b"])
async def test_a_result_that_cannot_be_encoded_rolls_the_turn_back(caller, callers):
    async with wallet_on_b(caller) as wallet:
        calls = [wallet.write_and_return("object") for _ in range(callers)]
        for error in await asyncio.gather(*calls, return_exceptions=True):
            assert isinstance(error, quorate.UsageError)
            assert error.outcome == "not_applied"
        assert await wallet.written() == [None, None]
        assert await wallet.write_and_return("list") == [1]


async def test_a_result_that_cannot_be_sent_has_the_outcome_applied(monkeypatch):
    encode_within = envelope.encode_within
    async with wallet_on_b("a") as wallet:
        monkeypatch.setattr(
            envelope, "encode_within", lambda value, what, *_: encode_within(value, what, 1000)
        )
        with pytest.raises(quorate.LimitExceeded) as raised:
            await wallet.write_and_return("text")
        assert raised.value.outcome == "applied"
        assert await wallet.written() == [1, None]


async def test_an_error_of_the_disk_is_not_reported_as_a_refusal(monkeypatch):
    async def refuse(*_: object) -> None:
        raise quorate.StorageFull("injected")

    async with wallet_on_b("a") as wallet:
        monkeypatch.setattr(DurableQueue, "wait", refuse)
        calls = [wallet.write("first", 1) for _ in range(4)]  # they share a commit
        errors = await asyncio.gather(*calls, return_exceptions=True)
        assert [error.outcome for error in errors] == ["unknown"] * 4


def unchecked(*_: object) -> None:
    pass


class NeverSet:
    """A `has_effect` that forgets the first write."""

    __set__ = unchecked

    def __get__(self, *_: object) -> bool:
        return False


@pytest.mark.usefixtures("small_sets")
@pytest.mark.parametrize(
    ("owner", "name", "bug", "test", "arguments"),
    [
        *(
            (
                Writer,
                "prepare",
                unchecked,
                test_a_stamp_from_the_future_refuses_the_whole_turn,
                {"path": path, "target": "plain"},
            )
            for path in PATHS
        ),
        (
            progress,
            "Unavailable",
            KeyError,
            test_the_marker_of_an_earlier_epoch_fails_no_turn,
            {"path": "fast"},
        ),
        (
            buffer.Draft,
            "depends_on",
            unchecked,
            test_a_set_that_fills_up_during_the_turn_refuses_the_whole_turn,
            {"path": "fast", "kind": "or_set"},
        ),
        (
            buffer,
            "deepcopy",
            list,
            test_a_value_that_changes_after_its_operation_is_stored_as_it_was,
            {"path": "fast"},
        ),
        (
            buffer.TurnBuffer,
            "has_effect",
            NeverSet(),
            test_an_unforeseen_error_after_the_first_write_has_an_unknown_outcome,
            {"path": "fast", "error": quorate.Stopped("injected")},
        ),
        (
            turn_runner,
            "isolated_answer",
            lambda value, what: value,
            test_a_result_that_cannot_be_encoded_rolls_the_turn_back,
            {"caller": "a", "callers": 1},
        ),
    ],
)
def test_an_injected_bug_is_detected(monkeypatch, owner, name, bug, test, arguments):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises((AssertionError, quorate.Unavailable)):
        run_test(test, **arguments)
