"""Knows the clients and queue consumers of this host, and asks the other hosts for theirs.

Nothing here is stored or sent until somebody asks. Rows may gain fields, but never change them.

    presence.clients [after, limit]     -> the clients with a number above `after`
    presence.consumers [queues or None] -> the consumers of these queues, or of all
"""

import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import count, islice
from typing import Any, Final

from quorate.core.errors import NotCommitted
from quorate.core.system.tasks import answers_of
from quorate.core.telemetry.error_logging import CLIENT_ERRORS_MAX, CLIENT_REPORT_S, ERROR_CHARS_MAX
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.queues.consumers import Consumer, ConsumerRegistry

CLIENTS: Final = "presence.clients"
CONSUMERS: Final = "presence.consumers"
ASK_MAX_S: Final = 1.5
"""How long another host may take to answer."""
ROWS_MAX: Final = 5000
"""The number of consumers in the answer of one host."""
RECONNECT_S: Final = 10.0
"""How long the workers of a lost client count for the health check, so that it can fail over."""
DEPARTED_CLIENTS_MAX: Final = 1000
CLIENT_QUEUES_MAX: Final = 20
"""The number of queues that are named for one client."""

Row = dict[str, Any]


class ConnectedClient:
    """What a host knows about one connection of a client."""

    def __init__(self, now: Callable[[], float], role: str) -> None:
        self._now = now
        self.role = role
        self.name = self.address = self.release = ""
        self.number = self.calls_total = 0
        self.connected_at = self.heard_at = now()
        self.left_at: float | None = None
        self.observed = ConsumerRegistry(now)
        """What the host has seen itself, which may be newer than the client's announcement."""
        self._announced: Sequence[Consumer] = ()
        self._announced_at = self._errors_at = 0.0
        self._errors: list[Row] = []

    def announce(self, process: int, consumers: Sequence[Consumer]) -> None:
        self.observed.process = process
        self._announced, self._announced_at = consumers, self._now()

    def report_errors(self, errors: Sequence[tuple[str, str, float]]) -> None:
        """Record the (work, error, seconds) of what keeps failing in the client."""
        self._errors_at, name = self._now(), self.name or self.address
        self._errors = [
            {
                "client": name,
                "what": what[:ERROR_CHARS_MAX],
                "error": error[:ERROR_CHARS_MAX],
                "for_s": for_s,
            }
            for what, error, for_s in errors[:CLIENT_ERRORS_MAX]
            if what and math.isfinite(for_s)
        ]

    def lasting_errors(self) -> list[Row]:
        return self._errors if self._now() - self._errors_at < 3 * CLIENT_REPORT_S else []

    def consumers(self) -> list[Consumer]:
        age_s = self._now() - self._announced_at
        found = {one[:2]: one for one in self.observed.consumers()}
        for one in filter(None, (one.after(age_s) for one in self._announced)):
            if one.idle_s <= found.get(one[:2], one).idle_s:
                found[one[:2]] = one
        return list(found.values())


class ClientRegistry:
    """The clients and consumers of one host."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._now = runtime.clock.monotonic
        self._numbers = count(1)
        self._clients: dict[int, ConnectedClient] = {}
        self._departed: deque[ConnectedClient] = deque(maxlen=DEPARTED_CLIENTS_MAX)
        self.over_http = ConsumerRegistry(self._now)
        """All callers of the operation `queues.take`, which cannot be told apart."""
        self._answers: dict[str, Callable[..., list[Row]]] = {
            CLIENTS: self._own_clients,
            CONSUMERS: self._own_consumers,
        }
        for method in self._answers:
            runtime.group.requests.handle(
                method, lambda _, args, reply, method=method: reply(self._answer(method, args))
            )

    def on_connected(self, client: ConnectedClient) -> None:
        client.number = next(self._numbers)
        self._clients[client.number] = client

    def on_disconnected(self, client: ConnectedClient) -> None:
        client.left_at = self._now()
        if self._clients.pop(client.number, None) and client.consumers():
            self._departed.append(client)

    def lasting_errors(self) -> list[Row]:
        """Return what keeps failing in the clients of this host."""
        return [row for client in self._clients.values() for row in client.lasting_errors()]

    async def clients(
        self, after: tuple[str, int], limit: int, timeout_s: float
    ) -> tuple[list[Row], list[str]]:
        """Return up to `limit` clients after a (host, number), and the hosts without an answer."""
        asked = {
            host: [after[1] if host == after[0] else 0, limit]
            for host in self._members()
            if host >= after[0]
        }
        rows, silent = await self._gather(CLIENTS, asked, timeout_s)
        return rows[:limit], silent

    async def consumers(
        self, queues: list[str] | None, timeout_s: float
    ) -> tuple[list[Row], list[str]]:
        """Return the consumers of some or all queues, and the hosts without an answer."""
        return await self._gather(
            CONSUMERS, {host: [queues] for host in self._members()}, timeout_s
        )

    def _members(self) -> list[str]:
        runtime = self._runtime
        return sorted({runtime.host_id, *runtime.configuration.ids})

    async def _gather(
        self, method: str, asked: dict[str, list[Any]], timeout_s: float
    ) -> tuple[list[Row], list[str]]:
        timeout_s = min(timeout_s, ASK_MAX_S)

        async def ask(host: str) -> list[Row]:
            if host == self._runtime.host_id:
                return self._answers[method](*asked[host])
            return await self._runtime.group.requests.ask(host, method, asked[host], timeout_s)

        answers = await answers_of(asked, ask)
        rows = [{"host": host, **row} for host in asked for row in answers.get(host, ())]
        return rows, [host for host in asked if host not in answers]

    def _answer(self, method: str, args: list[Any]) -> object:
        try:
            return self._answers[method](*args)
        except Exception as error:  # a report must never stop a host
            return NotCommitted(repr(error))

    def _own_clients(self, after: int, limit: int) -> list[Row]:
        return [
            {
                "number": one.number,
                "name": one.name,
                "address": one.address,
                "role": one.role,
                "release": one.release,
                "connected_s": round(self._now() - one.connected_at, 3),
                "calls_total": one.calls_total,
                "queues": sorted({each.queue for each in one.consumers()})[:CLIENT_QUEUES_MAX],
            }
            for one in islice((one for one in self._clients.values() if one.number > after), limit)
        ]

    def _own_consumers(self, queues: list[str] | None) -> list[Row]:
        return list(islice(self._each_consumer(queues), ROWS_MAX))

    def _each_consumer(self, queues: list[str] | None) -> Iterator[Row]:
        wanted = set(queues or ())
        own = self._runtime.queues.workers.consumers
        sources: list[tuple[str, str, int, list[Consumer], float | None]] = [
            ("host", self._runtime.host_id, own.process, own.consumers(), None),
            ("http", "", 0, self.over_http.consumers(), None),
        ]
        sources += [
            ("client", one.name or one.address, one.observed.process, one.consumers(), one.left_at)
            for one in (*self._clients.values(), *reversed(self._departed))
        ]
        for via, name, process, consumers, left_at in sources:
            is_gone = left_at is not None and self._now() - left_at > RECONNECT_S
            source = {"via": via, "name": name, "process": process, "connected": left_at is None}
            for one in consumers:
                # A program that polls may well connect for each poll.
                if (queues is None or one.queue in wanted) and (one.kind == "poll" or not is_gone):
                    yield one._asdict() | source
