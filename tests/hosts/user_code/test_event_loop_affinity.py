"""Which functions stay on the event loop, and what runs inline in virtual time."""

import asyncio
import functools
import sqlite3
import threading
from asyncio import create_task
from contextlib import closing
from dataclasses import dataclass
from queue import Queue

import quorate
from quorate.hosts.user_code.event_loop_affinity import needs_loop
from tests.hosts.queues.support import on_three_hosts


async def fetch(value=None):
    return value


def start():
    return create_task(fetch())


def logged(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


@dataclass(slots=True)
class Signal:
    event: object

    def __call__(self):
        self.event.set()


class Fetcher:
    async def __call__(self): ...


class Lazy:
    def __getattribute__(self, name):
        raise AssertionError(f"{name} was evaluated")


def has_loop():
    try:
        return asyncio.get_running_loop() is not None
    except RuntimeError:
        return False


def misplaced(functions, expected):
    return [at for at, one in enumerate(functions) if needs_loop(one) != expected]


def test_functions_that_use_the_loop_stay_on_it():
    event, queue, events = asyncio.Event(), asyncio.Queue(), {"a": [asyncio.Event()]}
    with closing(sqlite3.connect(":memory:")) as db, closing(asyncio.new_event_loop()) as loop:
        future = loop.create_future()
        functions = [
            *(fetch, functools.partial(fetch, 1), Fetcher()),
            *(event.set, queue.put_nowait, future.set_result, asyncio.gather, db.execute),
            *(start, logged(start), Signal(event), functools.partial(queue.put_nowait, 1)),
            functools.partial(lambda given: given.set(), event),
            lambda: asyncio.gather(fetch(), fetch()),
            lambda: [asyncio.ensure_future(fetch(n)) for n in range(2)],
            lambda: asyncio.get_running_loop().run_in_executor(None, print),
            lambda: loop.call_later(1, print),
            lambda: start(),
            lambda: events["a"][0].set(),
            lambda given=queue: given.put_nowait(1),
            lambda: db.execute("select 1"),
        ]
        assert misplaced(functions, True) == []
    assert needs_loop(lambda given: given.set(), (event,))


def test_other_functions_go_to_a_thread():
    event, flag, queue, lazy = asyncio.Event(), threading.Event(), Queue(), Lazy()

    def with_own_loop():
        async def both():
            await asyncio.gather(fetch(), fetch())

        asyncio.run(both())

    with closing(asyncio.new_event_loop()) as loop:
        functions = [
            *(print, str, [].append, flag.set, queue.put_nowait, Signal(flag)),
            *(has_loop, with_own_loop, logged(has_loop)),
            lambda: fetch(value=1),  # its result is awaited on the loop
            lambda: event.wait(),
            lambda: set() if event.is_set() else None,  # not `event.set`
            lambda: threading.Thread().start(),  # not the global `start`
            lambda: fetch(flag.wait()),
            lambda: asyncio.run(fetch()),
            lambda: fetch and flag.wait(),
            lambda: event.is_set(),
            lambda: loop.call_soon_threadsafe(event.set),
            lambda: sqlite3.connect(":memory:").execute("select 1"),
            lambda: lazy.value,
        ]
        assert misplaced(functions, False) == []


def test_a_plain_function_on_the_loop_is_logged_once(caplog):
    event = asyncio.Event()
    for _ in range(3):
        assert needs_loop(lambda: event.set())
        assert needs_loop(functools.partial(fetch, 1))
        assert not needs_loop(lambda: event.is_set())
    (message,) = caplog.messages
    assert "logged_once.<locals>.<lambda>" in message
    assert "test_event_loop_affinity.py:" in message


@on_three_hosts
async def test_only_the_eager_calls_of_quorate_need_the_loop(cluster, _):
    host, model = cluster.hosts["a"], Signal(None)
    proxy = host.agents.get("one")
    eager = [proxy.ask.add, lambda: proxy.ask.add(), lambda: host.agents.get("one").ask.add()]
    assert misplaced(eager, True) == []
    others = [lambda: proxy.tell.add(), lambda: host.kv.put(str(1), 1), lambda: model.ask(host.id)]
    assert misplaced(others, False) == []


@on_three_hosts
async def test_in_virtual_time_a_plain_handler_runs_inline(cluster, beside):
    queue = cluster.hosts["a"].queue("q")
    beside(queue.work(lambda _: [threading.get_ident(), quorate.request_id.get()]))
    assert await (await queue.put(1, request_id="j")) == [threading.get_ident(), "j"]


def test_only_the_use_of_the_object_itself_counts():
    event, flag = asyncio.Event(), threading.Event()
    signal = Signal(event)
    safe = [lambda: event.is_set() or flag.set(), lambda: signal.event.is_set() or flag.set()]
    assert misplaced(safe, False) == []
    unsafe = [
        lambda: event.is_set() or event.set(),
        lambda: (event if event.is_set() else flag).set(),
        lambda: [alias.set() for alias in (signal.event, flag)],
    ]
    assert misplaced(unsafe, True) == []


@on_three_hosts
async def test_sqlite_needs_the_loop_only_if_it_refuses_threads(_cluster, _):
    def users(db, cursor):
        return [db.execute, lambda: db.commit(), lambda: cursor.execute("select 1")]

    for refuses in (False, True):
        with closing(sqlite3.connect(":memory:", check_same_thread=refuses)) as db:
            assert misplaced(users(db, db.cursor()), refuses) == []


def test_a_lazy_import_is_examined_without_loading_a_module():
    source = """
lazy from asyncio import create_task
lazy from nowhere import compute
def start(): create_task(None)
def plain(): compute()
"""
    exec(source, names := {})  # tidy-ok: the imports must not have been used
    assert needs_loop(names["start"]) and not needs_loop(names["plain"])
