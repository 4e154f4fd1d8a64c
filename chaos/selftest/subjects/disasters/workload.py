"""A client that uses every feature, and records what was acknowledged in the ledger."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from quorate.chaos.selftest.subjects.disasters.ledger import Ledger, Position, Write
from quorate.consistency.guarantees.session import Session
from quorate.consistency.ring.placement import Placement, Ring, partition_of, point
from quorate.core.calls.retry import Retry
from quorate.core.errors import QuorateError
from quorate.hosts.agents.model.durable import durable
from quorate.hosts.agents.model.topic_messages import Message, on
from quorate.hosts.api.agent import Agent
from quorate.hosts.node.host import Host
from quorate.hosts.queues.queue import Queue
from quorate.hosts.runs.steps import sleep, step

CALL_S: Final = 1.5
STORES: Final = {"one": 1, "two": 2, "three": 3, "five": 5}
"""Name -> replica count."""
SET_KEY: Final = "set"
TOPIC: Final = "news"
ACCOUNTS: Final = ("account:0", "account:1", "account:2")
SUBSCRIBER: Final = "account:news"
ENDLESS: Final = Retry(10_000, delay=0.05, delay_max=0.05)


class Account(Agent):
    """Keeps the labels of its turns, runs and topic messages in its state."""

    kind = "chaos.Account"
    crashes_max = 1000  # its hosts are killed on purpose

    async def deposit(self, label: str) -> tuple[int, str]:
        """Write `label` strongly and eventually in one turn; return the epoch and the host."""
        await self.record("turns", label)
        await self.state.put(label, label, consistency="eventual")
        return self.epoch, self.host_id

    @durable
    async def process(self, label: str) -> str:
        """A run that is pending for a while between its two steps."""
        await step("first", self.record, "first steps", label)
        await sleep(0.5)
        await step("last", self.record, "last steps", label)
        return label

    @on(TOPIC, "*", agent=SUBSCRIBER)
    async def hear(self, message: Message[str]) -> None:
        await self.record("messages", message.value)

    async def record(self, book: str, label: str) -> None:
        await self.state.put(book, [*await self.read(book), label], consistency="strong")

    async def read(self, book: str) -> list[str]:
        return await self.state.get(book, default=[])

    async def notes(self) -> list[str]:
        """Return the labels of the turns whose eventual write is there."""
        # At once: each read may be a round trip, and their sum would exceed the call's deadline.
        notes = await asyncio.gather(*map(self.state.get, await self.read("turns")))
        return [label for label in notes if label]


def account(host: Host, name: str) -> Any:
    """Return a proxy that starts the agent if necessary."""
    return host.agents.get(Account, name).options(timeout=CALL_S)


def jobs(host: Host) -> Queue[Any]:
    """Return the queue of the workload."""
    return host.queue("work", retry=ENDLESS)


class Workload:
    """The operations, one per feature.

    Args:
        ledger: Receives the acknowledged writes.
        hosts: The IDs of all machines.
        committed: Returns the newest entry that any host has applied.
        rng: Chooses the arguments.
    """

    def __init__(
        self,
        ledger: Ledger,
        hosts: Sequence[str],
        committed: Callable[[], Position],
        rng: random.Random,
    ) -> None:
        self._ledger, self._hosts, self._committed, self._rng = ledger, hosts, committed, rng
        # With rendezvous hashing, an owner among all hosts is an owner in every smaller ring too.
        self._placement = Placement(Ring.of(1, hosts))
        self._sessions: dict[Host, Session] = {}
        self.operations: dict[str, Callable[[Host, str], Awaitable[None]]] = {
            "keys": self._put_key,
            "locks": self._lock,
            "stores": self._put_value,
            "sets": self._add_to_set,
            "agents": self._call_agent,
            "runs": self._start_run,
            "topics": self._publish,
            "queues": self._put_job,
            "guards": self._pass_guards,
        }

    def owners(self, store: str, key: str, replicas: int) -> tuple[str, ...]:
        """Return the owners of a key while all machines are members."""
        return self._placement.owners(partition_of(point(store, key.encode())), replicas)

    async def work(self, host: Host) -> None:
        """Do jobs for as long as the process lives."""

        async def do(label: str) -> str:
            await asyncio.sleep(self._rng.random() * 0.5)
            return label

        while True:
            with suppress(QuorateError):
                await jobs(host).work(do, ttl=1.0)
            await asyncio.sleep(0.2)

    def _session(self, host: Host) -> Session | None:
        """Half of all updates are in the process's session, so they depend on earlier ones."""
        if self._rng.random() < 0.5:
            return None
        if host not in self._sessions:
            self._sessions[host] = host.session()
        return self._sessions[host]

    # --- recording --------------------------------------------------------------------------------

    def _strong(self, feature: str, label: str) -> None:
        self._ledger.writes.append(Write(feature, label, self._ledger.now(), self._committed()))

    def _eventual(
        self, feature: str, label: str, owners: Sequence[str], origins: Sequence[str]
    ) -> Write:
        write = Write(feature, label, self._ledger.now(), owners=owners, origins=origins)
        self._ledger.writes.append(write)
        return write

    def _on_receipt(self, feature: str, store: str, key: str, label: str, receipt: Any) -> None:
        owners = self.owners(store, key, STORES[store])
        write = self._eventual(f"{feature} {store}", label, owners, receipt.replicas)
        self._ledger.on_update(receipt.version.actor, receipt.version.seq, write)

    # --- operations -------------------------------------------------------------------------------

    async def _put_key(self, host: Host, label: str) -> None:
        check = self._ledger.expect_growth("revision")
        receipt = await host.kv.put(label, label)
        self._strong("keys", label)
        check(receipt.revision)

    async def _lock(self, host: Host, label: str) -> None:
        check = self._ledger.expect_growth("fencing token")
        async with host.lock("ledger", timeout=CALL_S) as lock:
            check(lock.token)
            await asyncio.sleep(self._rng.random() * 0.1)

    async def _put_value(self, host: Host, label: str) -> None:
        name = self._rng.choice(list(STORES))
        store = host.store(name, replicas=STORES[name], consistency="eventual")
        if self._rng.random() < 0.2:
            await store.put(label, label, consistency="strong")
            self._strong(f"values {name}", label)
        else:
            receipt = await store.put(label, label, session=self._session(host))
            self._on_receipt("values", name, label, label, receipt)

    async def _add_to_set(self, host: Host, label: str) -> None:
        name = self._rng.choice(list(STORES))
        elements = host.store(name, replicas=STORES[name], consistency="eventual").or_set(SET_KEY)
        receipt = await elements.add(label, session=self._session(host))
        self._on_receipt("set", name, SET_KEY, label, receipt)

    async def _call_agent(self, host: Host, label: str) -> None:
        name = self._rng.choice(ACCOUNTS)
        check = self._ledger.expect_growth(f"epoch of {name}", strictly=False)
        epoch, where = await account(host, name).deposit(label)
        self._strong("turns", label)
        self._eventual("notes", label, self._hosts if len(self._hosts) <= 3 else (), [where])
        check(epoch)
        if self._rng.random() < 0.2:
            await host.agents.move(name, self._rng.choice(self._hosts), timeout=CALL_S)

    async def _start_run(self, host: Host, label: str) -> None:
        call = account(host, self._rng.choice(ACCOUNTS)).process(label)
        await host.runs.start(call, request_id=label)
        self._strong("runs", label)

    async def _publish(self, host: Host, label: str) -> None:
        await host.agents.ready(timeout=CALL_S)  # the handler gets only what is published later
        if self._rng.random() < 0.5:
            await host.topic(TOPIC).publish("item", label, consistency="strong")
            self._strong("messages", label)
        else:
            receipt = await host.topic(TOPIC).publish("item", label, consistency="eventual")
            owners = self._hosts if len(self._hosts) <= 3 else ()
            self._eventual("messages", label, owners, receipt.replicas)

    async def _put_job(self, host: Host, label: str) -> None:
        await jobs(host).put(label, request_id=label, delay=self._rng.choice((0, 0, 0.5)))
        self._strong("jobs", label)

    async def _pass_guards(self, host: Host, label: str) -> None:
        async with host.breaker("service", rest=2.0, on=OSError):
            await host.limit("service", 50, per=1.0).take(timeout=CALL_S)
