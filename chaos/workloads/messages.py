"""The workload `messages`: agents exchange exactly-once messages while they are moved.

Each agent records what it sent and received in its book, in the same turn. The final books show
whether each message was handled once, in order, and only if its turn committed.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.workloads.agent_ledger import (
    BOOK,
    RETRY,
    committed_books,
    move,
    read_books,
    start_missing,
)
from quorate.chaos.workloads.outcome_checker import failed_but_applied
from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.core.calls.retry import Retry
from quorate.core.errors import QuorateError
from quorate.core.machine.machine import Machine as GroupState
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.hosts.agents.model.durable_message import read_message
from quorate.hosts.agents.model.hooks import shared
from quorate.hosts.api.agent import Agent

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

STARTERS = 32
TARGETS_MAX = 3
REPEATED = 0.3
ENDLESS = Retry(1000, delay=0.05, delay_max=0.2)
"""Enough attempts that no message is dead-lettered."""
POLL_S = 0.3
END_WITHIN_S = 40.0


class PlannedError(Exception):
    """Raised on purpose."""


class Clerk(Agent):
    """An agent that sends and receives numbered messages."""

    kind: ClassVar[str] = "clerk"
    crashes_max = 1000  # its hosts are killed on purpose
    failing: ClassVar[float] = 0.1

    @cached_property
    def _rng(self) -> Random:
        """Decides whether a turn fails. Each activation has its own, so that a seed replays."""
        return Random(f"{self.name} {self.epoch}")

    @shared
    async def read(self) -> dict[str, Any] | None:
        """Return the agent's book, if it has written one."""
        return await self.state.get(BOOK)

    async def pass_on(self, request: int | str, targets: list[str]) -> int:
        """Send each target its next number, and return the number of requests handled so far."""
        book = await self._book()
        book["requests"].append(request)
        for target in targets:
            number = book["told"][target] = book["told"].get(target, 0) + 1
            clerk = self.agents.get(target).options(delivery="exactly_once", retry=ENDLESS)
            clerk.tell.hear(self.name, number)
        await self._end_turn(book)
        return len(book["requests"])

    async def hear(self, sender: str, number: int) -> None:
        """Record a number from another agent."""
        book = await self._book()
        book["heard"].setdefault(sender, []).append(number)
        await self._end_turn(book)

    async def _book(self) -> dict[str, Any]:
        empty: dict[str, Any] = {"requests": [], "told": {}, "heard": {}}
        return await self.state.get(BOOK, default=empty)

    async def _end_turn(self, book: dict[str, Any]) -> None:
        await self.state.put(BOOK, book, consistency="strong")
        if self._rng.random() < self.failing:
            raise PlannedError("as planned")


class MessagesWorkload(Workload):
    """Asks agents to message others, and repeats some requests. A tenth of the turns fail."""

    name: ClassVar[str] = "messages"
    promise: ClassVar[str] = "each message is handled once, in order, if its turn committed"
    agents: ClassVar[tuple[type[Agent], ...]] = (Clerk,)
    clients_per_host: ClassVar[int] = 20
    rate_per_client: ClassVar[float] = 6.0

    def __init__(self, clerks: int = 200, moving: float = 0.03, *, lazy: bool = False) -> None:
        """Choose the load.

        Args:
            clerks: The number of agents.
            moving: The share of requests before which their agent is moved.
            lazy: Start each agent when it is first needed, under faults, instead of in `setup`.
        """
        self._names = [f"clerk/{number}" for number in range(clerks)]
        self._moving, self._lazy = moving, lazy

    async def setup(self, client: Client) -> None:
        if not self._lazy:
            shares = (self._names[first::STARTERS] for first in range(STARTERS))
            starts = (start_missing(client, Clerk.kind, some, 10 * CALL_S) for some in shares)
            await asyncio.gather(*starts)

    async def invoke(self, client: Client) -> None:
        name, rng = client.rng.choice(self._names), client.rng
        request, targets = client.unique(), rng.sample(self._names, rng.randint(1, TARGETS_MAX))
        # A message to a missing agent would be dead-lettered.
        await start_missing(client, Clerk.kind, (name, *targets))
        if rng.random() < self._moving:
            await move(client, name)
        clerk: Any = client.host.agents.get(name)
        clerk = clerk.options(timeout=CALL_S, request_id=request, retry=RETRY)
        async with client.op("tell", name, [request, targets], level="strong") as op:
            op.ok(await clerk.pass_on(request, targets))
        if op.done and rng.random() < REPEATED:
            async with client.op("repeat", name, [request, targets]) as op:
                op.ok(await clerk.pass_on(request, targets))

    async def final_reads(self, client: Client) -> None:
        """Wait until no message is pending and the agents report the books that are committed."""
        if client.host.id != client.peers[0]:
            return
        until = client.now() + END_WITHIN_S
        while client.now() < until:
            await client.pause(POLL_S)
            with suppress(QuorateError):
                await client.host.runtime.group.read_point("linearizable", CALL_S)
                if unheard(client.host.runtime.group.machine):
                    continue
                books = committed_books(client, self._names)
                if books == await read_books(client, self._names):
                    async with client.op("books") as op:
                        op.ok(books)
                    return

    def check(self, history: History) -> Verdict:
        return check_messages(history)


def unheard(state: GroupState) -> list[str]:
    """Return the keys of the messages that have not been handled yet."""
    return [
        row.key for row in state.kv_range(ns=AGENT_MESSAGES) if read_message(row.value) is not None
    ]


def check_messages(history: History) -> Verdict:
    """Check `tell` (key: the agent; value: [request, targets]) against the final `books`.

    A `repeat` of an answered request must get the same answer.
    """
    tells = [op for op in history.operations if op.f == "tell"]
    answered = {op.value[0]: op for op in tells if op.outcome == "ok"}
    reads = [op for op in history.operations if op.f == "books" and op.outcome == "ok"]
    found = [
        Anomaly("message", text, (op,))
        for op in reads
        for text in evaluate(op.result, {request: str(op.key) for request, op in answered.items()})
    ]
    handled = {one for op in reads for book in op.result.values() for one in book["requests"]}
    found += failed_but_applied(history, "tell", lambda op: op.value[0], handled)
    for op in history.operations:
        if op.f == "repeat" and op.outcome == "ok":
            first = answered[op.value[0]]
            if op.result != first.result:
                text = f"request {op.value[0]} to {op.key} got another answer when repeated"
                found.append(Anomaly("message", text, (first, op)))
    doubts = [] if reads else ["messages were still pending, or the books could not be confirmed"]
    return evaluated("messages", len(tells), found, history=history, unknown=doubts)


def evaluate(books: Mapping[str, Mapping[str, Any]], answered: Mapping[Any, str]) -> Iterator[str]:
    """Yield the violations. `books` maps agents to states, and `answered` requests to agents."""
    for name, book in books.items():
        for target, count in book["told"].items():
            heard = books.get(target, {}).get("heard", {}).get(name, [])
            if heard != list(range(1, count + 1)):
                yield f"{name} sent messages 1 to {count} to {target}, which received {heard}"
        for sender in book["heard"]:
            if name not in books.get(sender, {}).get("told", {}):
                yield f"{name} received {book['heard'][sender]} from {sender}, which sent nothing"
        requests: list[int | str] = book["requests"]
        for request, times in Counter(requests).items():
            if times > 1:
                yield f"{name} handled request {request} {times} times"
    for request, name in answered.items():
        if request not in books.get(name, {}).get("requests", ()):
            yield f"{name} answered request {request}, but its state has no record of it"
