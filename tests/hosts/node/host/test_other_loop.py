"""A host that is called from another event loop, or a thread: it works, or nothing happened."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate import Host, Then, UsageError
from quorate.core.errors import Timeout
from quorate.core.group import loop_guard
from quorate.core.group.loop_guard import LoopGuard

pytestmark = pytest.mark.sockets

AWAIT_S = 20.0


class Counter(quorate.Agent):
    def __init__(self) -> None:
        self.count = 0

    async def add(self, by: int = 1) -> int:
        self.count += by
        return self.count


class Thread:
    """A thread with a loop, and a host on it."""

    def __init__(self, folder: Path) -> None:
        self.loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self.loop.run_forever)
        self._thread.start()
        self.host = Host.open(folder / "a")
        self.run(self._begin())

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(AWAIT_S)

    async def _begin(self) -> None:
        host = self.host
        await host.start()
        await host.ready()
        host.agents.register(Counter)
        await host.agents.ready()
        await host.agents.start(Counter, "counter")
        await host.kv.put("kept", 1)
        await host.store("plain").put("kept", 1, consistency="eventual")

    def end(self) -> None:
        self.run(self.host.stop())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()


@pytest.fixture(scope="module")
def there(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Thread]:
    thread = Thread(tmp_path_factory.mktemp("loops"))
    try:
        yield thread
    finally:
        thread.end()


async def enter(block: Any) -> None:
    async with block:
        pass


async def first(news: Any) -> Any:
    return await anext(aiter(news))


REFUSED: dict[str, Callable[[Host], Awaitable[Any]]] = {
    "kv.put": lambda h: h.kv.put("x", 1),
    "kv.get": lambda h: h.kv.get("kept"),
    "kv.delete": lambda h: h.kv.delete("kept"),
    "kv.txn": lambda h: h.kv.txn(Then(quorate.put("x", 1))),
    "kv.watch": lambda h: first(h.kv.watch()),
    "registry.register": lambda h: h.registry.register("x", 1),
    "leases.grant": lambda h: h.leases.grant(5),
    "leases.session": lambda h: h.leases.session(),
    "lock": lambda h: enter(h.lock("x")),
    "election": lambda h: enter(h.election("x").campaign()),
    "store.put": lambda h: h.store("plain").put("x", 1),
    "store.put, with options": lambda h: h.store("plain").put(
        "x", 1, wait_for=1, consistency="eventual"
    ),
    "store.put, in memory": lambda h: h.store("plain").put(
        "x", 1, durable=False, consistency="eventual"
    ),
    "store.put, eventual": lambda h: h.store("plain").put("x", 1, consistency="eventual"),
    "store.update": lambda h: h.store("plain").update("kept", lambda _: 2),
    "store.delete": lambda h: h.store("plain").delete("kept"),
    "counter.increment": lambda h: h.store("plain").pn_counter("x").increment(),
    "events.append": lambda h: h.store("plain").events("x").append("happened"),
    "events.append, strong": lambda h: (
        h.store("plain").events("x").append("happened", consistency="strong")
    ),
    "cache": lambda h: h.cache("x").get_or_compute("x", lambda: 1),
    "agents.start": lambda h: h.agents.start(Counter, "x"),
    "agents.stop": lambda h: h.agents.stop("counter"),
    "agents.restart": lambda h: h.agents.restart("counter"),
    "agents.stop_matching": lambda h: h.agents.stop_matching("count*"),
    "agents.spawn": lambda h: h.agents.spawn(Counter),
    "agents.drain": lambda h: h.agents.drain(),
    "agents.set_labels": lambda h: h.agents.set_labels({"x": "y"}),
    "agents.monitor": lambda h: h.agents.monitor("counter").wait(),
    "a call of an agent": lambda h: h.agents.get("counter").add(),
    "snapshot": lambda h: h.snapshot(),
    "members.add": lambda h: h.members.add("b", "127.0.0.1:1"),
    "leave": lambda h: h.leave(),
}


def test_a_call_awaited_on_another_loop_is_refused_without_effect(there: Thread) -> None:
    host = there.host
    lease = there.run(host.leases.grant(5))
    counts = there.run(host.agents.get("counter").add(0))

    async def called(call: Callable[[Host], Awaitable[Any]]) -> None:
        async with asyncio.timeout(AWAIT_S):
            await call(host)

    async def revision() -> int:
        await host.kv.get("kept")
        return host.runtime.group.machine.revision

    before = there.run(revision())
    for what, call in {**REFUSED, "lease.revoke": lambda _: lease.revoke()}.items():
        with pytest.raises(UsageError, match="another"):
            asyncio.run(called(call))
            pytest.fail(f"{what} was not refused")

    async def look() -> list[Any]:
        plain = host.store("plain")
        return [
            *(await plain.keys(), await plain.get("kept"), await plain.pn_counter("x").value()),
            [event.event for event in await plain.events("x").read()],
            [agent.name for agent in host.agents.list()],
            await host.agents.get("counter").add(0),
        ]

    assert there.run(revision()) == before
    assert there.run(look()) == [["kept"], 1, 0, [], ["counter"], counts]
    assert not lease.lost
    assert host.agents.statistics()["calls"]["pending"] == 0


def test_synchronous_calls_work_in_any_thread(there: Thread) -> None:
    host = there.host
    assert asyncio.run(host.kv.get("kept", level="local")) == 1
    assert asyncio.run(host.store("plain").get("kept", level="local")) == 1
    named_here = host.store("named here")  # the handle serves on the host's own loop
    assert there.run(named_here.put("k", 1)).durable
    counter = host.agents.get("counter")
    before = there.run(counter.add(0))
    for _ in range(3):
        counter.tell.add(10)
    assert there.run(counter.add(0)) == before + 30


@pytest.mark.runner(run=asyncio.run)
async def test_a_store_is_first_named_where_no_loop_runs(tmp_path: Path) -> None:
    async with Host.open(tmp_path / "a") as host:
        await host.ready()
        store = await asyncio.to_thread(host.store, "first")
        await store.put("k", 1)
        assert await host.store("first").get("k") == 1


def test_a_host_is_stopped_from_another_loop(tmp_path: Path) -> None:
    thread = Thread(tmp_path)

    async def stop() -> None:
        ended = asyncio.create_task(thread.host.wait_stopped())
        await thread.host.stop()
        assert await ended is None

    asyncio.run(stop())
    assert thread.host.state == "stopped"
    thread.end()


def test_a_loop_that_waits_for_the_thread_that_calls_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loop_guard, "TAKEN_WITHIN_S", 0.01)
    done: list[str] = []
    said: list[BaseException] = []

    async def scenario() -> None:
        own = LoopGuard(asyncio.get_running_loop(), "it")

        def call() -> None:
            try:
                own.call(lambda: done.append("done"))
            except Timeout as error:
                said.append(error)

        thread = threading.Thread(target=call)
        thread.start()
        thread.join()  # what no program should do
        await asyncio.sleep(0)

    asyncio.run(scenario())
    assert [type(error) for error in said] == [Timeout]
    assert not done
