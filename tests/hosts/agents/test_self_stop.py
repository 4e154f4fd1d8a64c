"""An agent that calls `self.stop()` stops if and only if that turn commits."""

import asyncio
from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.agent_commands import Bindings
from quorate.hosts.agents.activation import activation, message_loop
from quorate.hosts.agents.activation.activations import Activations
from quorate.hosts.agents.state.keys import NAMESPACE
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

seen = []


class Cart(quorate.Agent):
    async def add(self):
        await self.state.put("items", await self.items() + 1)

    async def items(self):
        return await self.state.get("items", default=0)

    async def check_out(self):
        seen.append("checked out")
        await self.state.put("is_paid", True)
        await self.stop("paid")
        return await self.items()

    async def on_stop(self, reason):
        seen.append(reason)


class KeptCart(Cart):
    keep_state = True


class DegradedCart(Cart):
    partition = "degraded"


@asynccontextmanager
async def cart_on_b(cls=Cart):
    seen.clear()
    async with VirtualCluster.local(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(cls)
            await host.agents.ready(30)
        host = cluster.hosts["a"]
        await host.agents.start(cls, "cart", hints={"host": "b"})
        cart = host.agents.get(cls, "cart")
        await cart.add()
        yield cluster, host, cart


def lose_next_answer(patch, *, is_applied):
    commit = Bindings.commit

    async def commit_once(*args, **options):
        patch.undo()
        if is_applied:
            await commit(*args, **options)
        raise quorate.OutcomeUnknown("no answer")

    patch.setattr(Bindings, "commit", commit_once)


@pytest.mark.parametrize("is_applied", [False, True])
async def test_a_stop_follows_a_commit_whose_outcome_was_unknown(is_applied):
    async with cart_on_b() as (_, host, cart):
        with pytest.MonkeyPatch.context() as patch:
            lose_next_answer(patch, is_applied=is_applied)
            with pytest.raises(quorate.OutcomeUnknown):
                await cart.check_out()
        await pause(20)
        assert ("paid" in seen) == is_applied
        if is_applied:
            assert not list(host.runtime.group.machine.kv_rows("", NAMESPACE))
        assert await cart.items() == (0 if is_applied else 1)


@pytest.mark.heavy_if(lambda cls, is_applied: (cls, is_applied) != (DegradedCart, True))
@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize("cls", [Cart, DegradedCart])
async def test_a_stop_follows_an_outcome_that_stays_unknown_in_an_outage(cls, is_applied):
    async def commit_in_outage(*args, **options):
        patch.undo()
        delayed.append(partial(commit, *args, **options))
        await cluster.kill("a")
        await cluster.kill("c")
        raise quorate.OutcomeUnknown("no answer")

    async def bind_after_commit(*args, **options):
        await group.read_point("linearizable", 1)
        if is_applied and delayed:
            await delayed.pop()()
        return await bind(*args, **options)

    commit, bind, delayed = Bindings.commit, Bindings.bind, []
    async with cart_on_b(cls) as (cluster, _, _):
        agents = cluster.hosts["b"].agents
        group = cluster.hosts["b"].runtime.group
        with pytest.MonkeyPatch.context() as patch, pytest.MonkeyPatch.context() as lasting:
            patch.setattr(Bindings, "commit", commit_in_outage)
            lasting.setattr(Bindings, "bind", bind_after_commit)
            with pytest.raises(quorate.OutcomeUnknown):
                await agents.get(cls, "cart").check_out()
            await pause(20)
            await cluster.restart("a")
            await pause(15)
            with suppress(quorate.AgentNotFound):
                assert await agents.get("cart").items() == 1
            await pause(10)
        assert ("paid" in seen, not await agents.list()) == (is_applied, is_applied)


async def test_a_committed_stop_outlasts_an_outage():
    async with cart_on_b() as (cluster, _, cart):
        with pytest.MonkeyPatch.context() as patch:
            lose_next_answer(patch, is_applied=True)
            with pytest.raises(quorate.OutcomeUnknown):
                await cart.check_out()
        await pause(1)
        await cluster.kill("a")
        await cluster.kill("c")
        await pause(40)
        await cluster.restart("a")
        await pause(20)
        assert seen == ["checked out", "paid"] and not await cluster.hosts["b"].agents.list()


async def test_the_retry_of_a_stopping_turn_gets_its_result_before_the_stop():
    async with cart_on_b() as (_, host, cart):
        with pytest.MonkeyPatch.context() as patch:
            lose_next_answer(patch, is_applied=True)
            assert await cart.options(retry=3).check_out() == 1
        await pause(1)
        assert seen == ["checked out", "paid"] and not await host.agents.list()


@pytest.mark.parametrize("cls", [Cart, KeptCart])
async def test_a_stop_outlasts_a_crash_after_its_commit_and_spares_the_next_agent(cls):
    async with cart_on_b(cls) as (cluster, host, cart):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Activations, "_stop_itself", lambda *_: asyncio.Event().wait())
            assert await cart.check_out() == 1
            await cluster.kill("b")
        await pause(40)
        assert seen == ["checked out", "paid"] and not await host.agents.list()
        await cart.add()
        await pause(10)
        assert await cart.items() == 1 + cls.keep_state and len(seen) == 2


def test_injected_bug_a_stop_is_not_recorded(monkeypatch):
    monkeypatch.setattr(activation, "record_stop", lambda *_, **__: None)
    with pytest.raises(AssertionError):
        run_test(test_a_stop_follows_a_commit_whose_outcome_was_unknown, is_applied=True)


def test_injected_bug_a_degraded_agent_forgets_its_stop(monkeypatch):
    monkeypatch.setattr(message_loop, "_is_stop_in_doubt_while_degraded", lambda _: False)
    test = test_a_stop_follows_an_outcome_that_stays_unknown_in_an_outage
    with pytest.raises(AssertionError):
        run_test(test, cls=DegradedCart, is_applied=True)


def test_injected_bug_a_stop_does_not_wait_for_the_retry(monkeypatch):
    monkeypatch.setattr(message_loop, "RETRY_WAIT_S", 0)
    with pytest.raises(AssertionError):
        run_test(test_the_retry_of_a_stopping_turn_gets_its_result_before_the_stop)
