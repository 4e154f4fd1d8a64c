"""The workload of an experiment: its operation mix, and the final reads.

Each operation of the mix has its own clients, so a blocked strong call delays no eventual one. Each
write level has its own store. Shared keys are replaced every `ROTATE_S`, so that a lost write is
not hidden by the writes that follow it. An operation's witness is the rank of the version that it
wrote or read; see `checks.py`.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.experiment import checks
from quorate.chaos.experiment.agent_loader import agent_class, user_function
from quorate.chaos.experiment.model import Operation, client_operations
from quorate.chaos.workloads.workload import Invoke, Workload
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict
from quorate.consistency.guarantees.levels import bounded
from quorate.core.values.codec import encode_value
from quorate.hosts.testing.cluster_programs import HostPrograms

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client
    from quorate.consistency.store.receipts import Entry, Version
    from quorate.consistency.store.store import Store

ROTATE_S = 1.0
TASK_CHECK_S = 1.0
SETUP_S = 30.0
FINAL_S = 20.0
FINAL_BOUND_MS = 500
"""Less than the time between the last write and the final reads, which therefore see all writes."""
PAGE_KEYS = 200
RESULT_CHARS_MAX = 80
OnError = Callable[["Client", Exception], object]


@dataclass(slots=True)
class _Session:
    """A session that the clients of one host process take turns to use."""

    name: str
    handle: Any
    written: str = ""
    """The key of its last write."""


class MixWorkload(Workload):
    """Issues the operations of an experiment. Create it with `workload_for`."""

    name: ClassVar[str] = "experiment"
    promise: ClassVar[str] = "no acknowledged write is lost, and every read keeps to its level"

    def __init__(self, operations: Sequence[Operation], hosts: Sequence[str], folder: Path) -> None:
        self._operations, self._hosts, self._folder = operations, hosts, folder
        self._stores = sorted({one.store for one in operations if one.kind != "call"})
        self._replicas = {operation.store: operation.replicas for operation in operations}
        self._sessions: dict[str, deque[_Session]] = {}
        """The idle sessions of each host process."""

    async def setup(self, client: Client) -> None:
        for name in self._stores:
            store = client.host.store(name, replicas=self._replicas[name], consistency="eventual")
            await store.get("setup", timeout=SETUP_S)

    def clients_of(self, host: str, count: int, rate: float) -> list[tuple[Invoke, float]]:
        operations = client_operations(self._operations, host)
        return [(self._invoker(entry), entry.rate / entry.clients) for entry in operations]

    async def run_hooks(self, client: Client, names: Sequence[str], on_error: OnError) -> None:
        """Run the `on_start` hooks until the process ends. `on_error` gets the first error."""
        programs = HostPrograms()
        for name in names:
            programs.add(user_function(name, self._folder))
        programs.on_started(client.host)
        try:
            while True:
                await programs.watch(asyncio.sleep(TASK_CHECK_S))
                programs.check_tasks()
        except Exception as error:
            on_error(client, error)

    async def burst(self, client: Client, operation: Operation, count: int) -> None:
        """Issue an operation `count` times at once, and record each outcome."""
        invoke = self._invoker(operation)
        await asyncio.gather(*(invoke(client.alone("call")) for _ in range(count)))

    def _invoker(self, operation: Operation) -> Invoke:
        if operation.kind == "call":
            return partial(_call, operation, agent_class(operation.agent, self._folder))
        if operation.level == "session":
            return partial(self._in_session, operation)
        return partial(_read if operation.kind == "read" else _write, operation, None)

    async def _in_session(self, operation: Operation, client: Client) -> None:
        """Use a session that writers and readers share, so that reads follow its own writes."""
        idle = self._sessions.setdefault(client.id.partition("/")[0], deque())
        session = idle.popleft() if idle else _Session(client.unique(), client.host.session())
        try:
            await (_read if operation.kind == "read" else _write)(operation, session, client)
        finally:
            idle.append(session)

    async def final_reads(self, client: Client) -> None:
        """Record every store in pages. An empty page shows that nothing was left out."""
        for name in self._stores:
            store = client.host.store(name, replicas=self._replicas[name], consistency="eventual")
            after = ""
            options: dict[str, Any] = {"timeout": FINAL_S, "on_partition": "pause"}
            options["level"] = "linearizable" if name == "strong" else bounded(ms=FINAL_BOUND_MS)
            while True:
                keys: list[str] = []
                async with client.op("final", name, after) as op:
                    await store.get("setup", **options)  # `keys` has no level, so catch up first
                    keys = await store.keys("", after=after, limit=PAGE_KEYS, timeout=FINAL_S)
                    reads = (store.get_entry(key, **options) for key in keys)
                    entries: list[Entry] = []
                    for entry in await asyncio.gather(*reads, return_exceptions=True):
                        if isinstance(entry, BaseException):
                            raise entry
                        entries.append(entry)
                    op.ok({one.key: [_value(one), _rank(one.version)] for one in entries})
                if not (op.done and keys):
                    break
                after = keys[-1]
            async with client.op("conflicts") as op:  # see `report/costs.py`
                feed = store.conflicts(follow=False)
                op.ok([[one.key, value.rstrip()] async for one in feed for value in one.losers])

    def check(self, history: History) -> list[Verdict]:
        return checks.check(history, self._hosts, self._stores)


def workload_for(
    operations: Sequence[Operation], hosts: Sequence[str], agents: Sequence[str], folder: Path
) -> MixWorkload:
    """Create the workload of an experiment.

    Args:
        operations: The operation mix.
        hosts: The names of all hosts.
        agents: More agent classes to register on every host, as `module:Class`.
        folder: The folder from which agent modules are imported.

    Raises:
        UsageError: An agent class cannot be loaded.
    """
    names = dict.fromkeys([*agents, *(one.agent for one in operations if one.kind == "call")])
    classes = tuple(agent_class(name, folder) for name in names)

    class WithAgents(MixWorkload):
        agents = classes

    return WithAgents(operations, hosts, folder)


# --- operations -----------------------------------------------------------------------------------


def _store(operation: Operation, client: Client) -> Store[Any]:
    return client.host.store(operation.store, replicas=operation.replicas, consistency="eventual")


def _shared_key(operation: Operation, client: Client, ago_s: float = 0.0) -> str:
    period = int((client.now() - ago_s) / ROTATE_S)
    return f"{operation.store}/{period}/{client.rng.randrange(operation.keys)}"


async def _write(operation: Operation, session: _Session | None, client: Client) -> None:
    store, value = _store(operation, client), client.unique()
    new = operation.kind == "insert"
    key = f"{operation.store}/{value}" if new else _shared_key(operation, client)
    options: dict[str, Any] = {"consistency": operation.level, "timeout": operation.timeout_s}
    more: dict[str, Any] = {"level": operation.level}
    if session is not None:
        options["session"], more["session"], session.written = session.handle, session.name, key
    padded = value.ljust(operation.value_bytes)
    async with client.op(operation.kind, key, value, **more) as op:
        if operation.store == "crdt":
            await store.g_set(key).add(padded, **options)
            op.ok()
        else:
            receipt = await store.put(key, padded, **options)
            is_forwarded = operation.level != "strong" and client.host.id not in receipt.replicas
            op.ok(
                receipt.replicas[0] if is_forwarded else None, witness=(0, _rank(receipt.version))
            )


async def _read(operation: Operation, session: _Session | None, client: Client) -> None:
    # Only a write that is older than the bound can show that a read is too stale.
    key = _shared_key(operation, client, client.rng.choice((0.0, operation.staleness_s or 0.0)))
    options: dict[str, Any] = {"level": operation.level, "timeout": operation.timeout_s}
    more: dict[str, Any] = {"level": operation.level}
    bound = None
    if operation.staleness_s is not None:
        bound = {"ms": operation.staleness_s * 1000}
        options["level"] = bounded(ms=bound["ms"])
    if session is not None:
        options["session"], more["session"] = session.handle, session.name
        if session.written.startswith(f"{operation.store}/") and client.rng.random() < 0.5:
            key = session.written
    async with client.op("read", key, bound, **more) as op:
        entry = await _store(operation, client).get_entry(key, **options)
        # A degraded read promises no freshness, so it gets no rank to be checked by.
        op.ok(_value(entry), witness=None if entry.degraded else (0, _rank(entry.version)))


async def _call(operation: Operation, cls: Any, client: Client) -> None:
    name = f"{cls.__name__.lower()}-{client.rng.randrange(operation.keys)}"
    agent = client.host.agents.get(cls, name).options(timeout=operation.timeout_s)
    asked = [operation.method, operation.args, operation.kwargs]
    value = asked if operation.records_results else operation.method
    async with client.op("call", name, value, level=operation.level) as op:
        result = await getattr(agent, operation.method)(*operation.args, **operation.kwargs)
        shown = result if isinstance(result, int | None) else f"{result!r:.{RESULT_CHARS_MAX}}"
        # JSON would lose bytes, decimals and dates, and turn a dict's keys into strings.
        op.ok(
            {"shown": shown, "cbor": encode_value(result).hex()}
            if operation.records_results
            else shown
        )


def _value(entry: Entry) -> str | list[str] | None:
    """Return the value without its padding, or the elements of a set."""
    if not entry.exists:
        return None
    assert entry.value is not None
    if entry.type == "register":
        return entry.value.rstrip()
    return sorted(element.rstrip() for element in entry.value)


def _rank(version: Version | None) -> int:
    """Return a number that orders the versions of a key as the store does. It is 0 for none."""
    if version is None:
        return 0
    return version.stamp if version.actor else version.seq
