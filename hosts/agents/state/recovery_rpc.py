"""The recovery protocol: asks a member for an agent's updates that this host lacks.

The member answers immediately from its own replica, a page at a time, and changes nothing. It sends
each key with an update that the requester's version vector does not cover. Requests to one member
are batched, because a failover asks about thousands of agents.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, cast

from quorate.consistency.crdt.delta_chunks import START, Place
from quorate.consistency.replica.large_updates import is_long, part_of
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.replica.states import (
    GROUP,
    KeyState,
    RegisterState,
    Vector,
    flat,
    vector_of,
)
from quorate.consistency.store.context import StoreContext
from quorate.consistency.versions.context import CausalContext
from quorate.core.errors import NotCommitted, QuorateError, Timeout
from quorate.core.group.rpc import Reply
from quorate.core.structures.dicts import totals
from quorate.core.system.tasks import resolve, settle
from quorate.core.values import codec
from quorate.hosts.agents.state.keys import STORE
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

RECOVER: Final = "agent.recover"
SCOPES_MAX: Final = 64
"""The maximum number of scopes in one request."""
PAGE_KEYS: Final = 256
PAGE_BYTES_MAX: Final = 1 << 20
"""The size limit of one reply."""
INSIDE: Final = "\0part "
"""Separates a key from a position within its state. No key contains it."""
KEYS_MAX: Final = 1_000_000
"""The maximum number of keys of one agent from one member."""


@dataclass(eq=False, repr=False, slots=True)
class _PendingRequest:
    scope: str
    until: float
    done: asyncio.Future[list[Any]]
    after: str = ""
    rows: list[Any] = field(default_factory=list)


class RecoveryRpc(TaskOwner):
    """Both sides of the protocol. `plane()` returns this host's stores, opening them if needed."""

    def __init__(self, context: AgentContext, plane: Callable[[], StoreContext]) -> None:
        super().__init__(context.group, RECOVER)
        self._loop = context.loop
        self._plane = plane
        self._waiting: dict[str, list[_PendingRequest]] = {}
        """The requests for each peer, while a task is asking that peer."""
        self._counts = dict.fromkeys(("recovery_questions", "recovery_answers"), 0)
        context.group.requests.handle(RECOVER, self._on_recover)

    # --- asking -----------------------------------------------------------------------------------

    async def ask(self, peer: str, scope: str, until: float) -> list[Any]:
        """Return [key, encoded state] for each key of the scope in which `peer` is ahead.

        Raises `Unavailable` or a subclass if the peer does not answer by `until`.
        """
        asked = _PendingRequest(scope, until, self._loop.create_future())
        if peer not in self._waiting:
            self._tasks.spawn(self._run(peer)).set_name(f"{RECOVER} at {peer}")
        self._waiting.setdefault(peer, []).append(asked)
        return await asked.done

    async def _run(self, peer: str) -> None:
        try:
            while waiting := self._waiting[peer]:
                together = waiting[:SCOPES_MAX]
                del waiting[:SCOPES_MAX]
                try:
                    again = await self._ask_together(peer, together)
                except QuorateError as error:
                    for asked in together:
                        settle(asked.done, error)
                except BaseException:
                    waiting[:0] = together
                    raise
                else:
                    waiting[:0] = again
        finally:
            for asked in self._waiting.pop(peer):
                settle(asked.done, NotCommitted("the host is stopping"))

    async def _ask_together(
        self, peer: str, together: list[_PendingRequest]
    ) -> list[_PendingRequest]:
        """Send one batched request, and return the scopes that have more pages."""
        plane = self._plane()
        left_s = max(asked.until for asked in together) - self._now()
        if left_s <= 0:
            raise Timeout(f"host {peer!r} could not be asked before the deadline")
        self._counts["recovery_questions"] += 1
        scopes = [[asked.scope, asked.after] for asked in together]
        vector = flat(dict(plane.replica.applied))
        answer = await self._group.requests.ask(peer, RECOVER, [scopes, vector], left_s)
        again: list[_PendingRequest] = []
        try:
            for asked, (rows, after) in zip(together, answer, strict=True):
                asked.rows += [(str(key), wire) for key, wire in rows]
                if after is None or len(asked.rows) > KEYS_MAX:
                    resolve(asked.done, asked.rows)
                else:
                    asked.after = str(after)
                    again.append(asked)
        except (TypeError, ValueError) as error:
            raise NotCommitted(f"host {peer!r} sent a malformed reply to {RECOVER}") from error
        return again

    # --- answering --------------------------------------------------------------------------------

    def _on_recover(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._counts["recovery_answers"] += 1
        try:
            scopes, known = args
            vector = vector_of(known)
            left_bytes = PAGE_BYTES_MAX
            answer: list[Any] = []
            for scope, after in cast("list[Any]", scopes)[:SCOPES_MAX]:
                if left_bytes <= 0:
                    answer.append([[], str(after)])
                    continue
                rows, more, size_bytes = page(
                    self._plane().replica, str(scope), str(after), vector, bytes_max=left_bytes
                )
                left_bytes -= size_bytes
                answer.append([rows, more])
            reply(answer)
        except QuorateError as error:
            reply(error)
        except (TypeError, ValueError) as error:
            reply(NotCommitted(f"{RECOVER}: malformed ({type(error).__name__})"))

    def statistics(self) -> dict[str, object]:
        return totals(self._counts)


def page(
    replica: StoreReplica, scope: str, after: str, vector: Vector, *, bytes_max: int
) -> tuple[list[Any], str | None, int]:
    """Return (rows, the cursor of the next page, bytes).

    A large state is split into parts that omit what the vector covers, so `after` may point inside
    a key.
    """
    rows: list[Any] = []
    size_bytes = 0
    last, _, inside = after.partition(INSIDE)
    keys = replica.keys_under(STORE, scope + "/", last, PAGE_KEYS)
    more = len(keys) == PAGE_KEYS
    for key in [last, *keys] if inside else keys:
        if size_bytes >= bytes_max:
            return rows, last, size_bytes
        state = replica.read(STORE, key)
        place: Place | None = START
        if inside:
            first, second, third = map(int, inside.split(","))
            place = (first, second, third)
            inside = ""
        while place is not None and state is not None and beyond(state, vector):
            if size_bytes >= bytes_max:
                return rows, f"{key}{INSIDE}{place[0]},{place[1]},{place[2]}", size_bytes
            if is_long(state, PAGE_BYTES_MAX):
                wire, place = part_of(state, bytes_max - size_bytes, place, known(state, vector))
            else:
                wire = state.wire()
                place = None
            size_bytes += len(key) + len(codec.dumps(wire))
            rows.append([key, wire])
        last = key
    return rows, last if more else None, size_bytes


def known(state: KeyState, vector: Vector) -> list[Any]:
    """Return what the vector covers, in the format of `part_of`."""
    spans = {actor: (0, seq) for actor, seq in vector.items() if actor != GROUP and seq}
    return [state.kind, CausalContext(spans).wire()]


def beyond(state: KeyState, vector: Vector) -> bool:
    """Return whether the state has an update that the vector does not cover.

    An update with an activation's own dots is compared by its position in the log that carried it
    (`CrdtState.deps`), or by its dots if that position is unknown.
    """
    if isinstance(state, RegisterState):
        return any(entry.seq > vector.get(entry.actor, 0) for entry in state.entries)
    if any(a != GROUP and seq > vector.get(a, 0) for a, seq in state.deps.items()):
        return True
    context = state.crdt.context
    return any(context.high(actor) > vector.get(actor, 0) for actor in context.spans)
