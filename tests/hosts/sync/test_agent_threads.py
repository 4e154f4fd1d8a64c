"""What a turn's context carries also works in real threads, and on a second event loop."""

import asyncio
import contextvars
import threading

import pytest

import quorate
import quorate.sync
from quorate.core.calls import background_calls
from quorate.hosts.agents.state.commit import Committer
from tests.hosts.client.cluster_support import PATIENT

pytestmark = pytest.mark.processes

WAIT_S = 60
actions, seen = {}, []


class Busy(quorate.Agent):
    share_commits = True

    async def write(self):
        await self.state.put("key", 1)

    async def write_later(self):
        await actions["write"](self)

    async def in_thread(self):
        await asyncio.to_thread(actions["now"])

    async def keep_context(self):
        actions["context"] = contextvars.copy_context()

    async def keep_context_of_executor(self):
        loop = asyncio.get_running_loop()
        actions["context"] = await loop.run_in_executor(None, contextvars.copy_context)

    @quorate.durable
    async def in_step(self):
        def act():
            actions["now"]()
            return type(background_calls.call_context.get()).__name__

        async def in_thread():
            return await asyncio.to_thread(act)

        return await quorate.step("act", in_thread)

    @quorate.blocking()
    def in_pool(self):
        actions["now"]()


class Receiver(quorate.Agent):
    async def take(self):
        seen.append("taken")


def with_own_loop(call):
    """Make a call with an async client, on an event loop that the thread starts."""

    async def connected(address):
        async with quorate.connect(address, **PATIENT) as client:
            await call(client)

    return lambda host, client: asyncio.run(connected(host.admin_address))


CALLS = {
    "job": lambda host, client: client.queue("jobs").put(1),
    "kv.put": lambda host, client: client.kv.put("key", 1),
    "kv.update": lambda host, client: client.kv.update("key", lambda _: 1),
    "store": lambda host, client: client.store("data").put("key", 1),
    "publish": lambda host, client: client.topic("news").publish("subject", 1),
    "limit": lambda host, client: client.limit("rate", 1000).take(),
    "ask": lambda host, client: client.agents.get("receiver").take(),
    "tell": lambda host, client: client.agents.get("receiver").tell.take(),
    "embedded host": lambda host, client: host.agents.get("receiver").take(),
    "own loop: job": with_own_loop(lambda client: client.queue("jobs").put(1)),
    "own loop: kv.put": with_own_loop(lambda client: client.kv.put("key", 1)),
}


@pytest.fixture
def busy(host):
    host.agents.start(Receiver, "receiver", on_conflict="use_existing")
    agent = host.agents.start(Busy, "busy", on_conflict="use_existing")
    agent.write()  # the first write always commits alone
    seen.clear()
    return agent


def run_behind_a_commit(monkeypatch, host, busy, method, action, error=None):
    """Run `action` in a turn that starts before the previous one is committed."""
    commit, has_started, is_queued = Committer.commit, threading.Event(), threading.Event()

    async def commit_late(*args):
        if "commit" in seen:
            return await commit(*args)
        assert await asyncio.to_thread(has_started.wait, WAIT_S)
        await asyncio.sleep(0.05)  # tidy-ok: a call that did not wait would end meanwhile
        seen.append("commit")
        if error is not None:
            raise error
        return await commit(*args)

    async def write_once_queued(agent):
        assert await asyncio.to_thread(is_queued.wait, WAIT_S)
        await agent.state.put("key", 1)

    def act():
        assert background_calls.call_context.get() is not None, "the turn is not behind a commit"
        has_started.set()
        try:
            action()
            seen.append("done")
        except quorate.NotCommitted:
            seen.append("refused")
        finally:
            has_ended.set()

    has_ended = threading.Event()
    actions["now"] = act
    monkeypatch.setattr(Committer, "commit", commit_late)
    monkeypatch.setitem(actions, "write", write_once_queued)
    calls = [busy.ask.write_later(), getattr(busy.ask, method)()]
    is_queued.set()
    assert has_ended.wait(WAIT_S)
    return calls


@pytest.mark.parametrize("method", ["in_thread", "in_pool"])
@pytest.mark.parametrize("kind", CALLS)
def test_a_thread_waits_for_the_earlier_turns(monkeypatch, host, client, busy, kind, method):
    calls = run_behind_a_commit(monkeypatch, host, busy, method, lambda: CALLS[kind](host, client))
    assert [call.result(WAIT_S) for call in calls] == [None, None]
    assert [event for event in seen if event != "taken"] == ["commit", "done"]
    assert seen[0] == "commit"


@pytest.mark.parametrize("kind", ["job", "own loop: kv.put"])
def test_a_thread_sends_nothing_if_they_are_lost(monkeypatch, host, client, busy, kind):
    def call():
        CALLS[kind](host, client)

    lost = quorate.NoQuorum("lost")
    for pending in run_behind_a_commit(monkeypatch, host, busy, "in_thread", call, lost):
        with pytest.raises(quorate.Unavailable):
            pending.result(WAIT_S)
    assert seen == ["commit", "refused"]


@pytest.mark.parametrize("kind", ["job", "kv.put", "store", "publish", "own loop: job"])
@pytest.mark.parametrize("method", ["keep_context", "keep_context_of_executor"])
def test_a_thread_of_a_replaced_instance_is_refused(host, client, busy, kind, method):
    getattr(busy, method)()
    actions["context"].run(CALLS[kind], host, client)
    host.agents.start(Busy, "busy", on_conflict="replace")
    with pytest.raises(quorate.Fenced, match="replaced"):
        actions["context"].run(CALLS[kind], host, client)


@pytest.mark.parametrize("kind", CALLS)
def test_a_thread_of_a_step_can_make_every_call(host, client, busy, kind):
    actions["now"] = lambda: CALLS[kind](host, client) and None
    assert busy.in_step() == "BackgroundWork"
