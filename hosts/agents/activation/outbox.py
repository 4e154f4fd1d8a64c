"""`Outbox`: the queue in which everything that an activation sends waits until it may leave.

Three things hold an item back: the shared commit whose writes its turn may have read, a lease that
was in doubt when it was sent, and the commit of a turn that has returned and has told the same
agent. Later items wait behind it, so the order of sending is kept.
While nothing waits, senders pass the outbox by.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from quorate.core.errors import Fenced, QuorateError
from quorate.core.system.tasks import resolve
from quorate.hosts.agents.activation.mailbox import MailboxHost
from quorate.hosts.agents.model.activation_protocol import ActivationProtocol
from quorate.hosts.agents.model.turn import PendingCommit, Turn, current_turn

FENCED: Final = "this host can no longer be sure that it runs the sending agent; nothing was sent"
UNCONFIRMED_ITEMS_MAX: Final = 10_000
"""How many items may wait while the lease is in doubt."""

Release = Callable[[QuorateError | None], object]
"""Sends an item, or gets the error that keeps it from ever being sent."""


class OutboxOwner(ActivationProtocol, Protocol):
    """An activation, as its outbox sees it."""

    sharing: Any

    @property
    def host(self) -> MailboxHost: ...
    def uncommitted_teller(self, target: str, /) -> Turn | None: ...


class _Item(NamedTuple):
    release: Release
    commit: PendingCommit | None
    needs_lease: bool
    teller: Turn | None
    """The turn whose tells it must not pass. The item leaves even if that turn fails."""


EMPTY: Final[deque[_Item]] = deque(maxlen=0)
"""Shared by all empty outboxes, because even an empty deque takes 760 bytes."""


class Outbox:
    """The output of one activation that cannot leave yet. It is also its turns' `OutputGate`."""

    __slots__ = ("_owner", "items")

    def __init__(self, owner: OutboxOwner) -> None:
        self._owner = owner
        self.items = EMPTY

    def is_open(self, turn: Turn, target: str) -> bool:
        """Return whether what the code of a turn now sends to an agent may leave at once."""
        owner = self._owner
        if self.items or turn.commit_ahead is not None or not owner.holds:
            return False
        return owner.uncommitted_teller(target) is None

    def must_wait(self, turn: Turn, target: str, loop: asyncio.AbstractEventLoop) -> bool:
        """Return whether a message must be queued here, if a host on `loop` is to send it.

        A host on another loop is that of `quorate.sync`, whose calls `enter` before they begin.
        """
        return loop is self._owner.host.context.loop and not self.is_open(turn, target)

    def check_lease(self) -> None:
        """Raise `Fenced` if the lease is in doubt, and it is pointless to wait for it."""
        owner = self._owner
        if owner.holds:
            return
        is_full = len(self.items) >= UNCONFIRMED_ITEMS_MAX
        if owner.is_fenced or is_full or owner.host.context.cut_off():
            raise Fenced(f"agent {owner.name!r}, epoch {owner.epoch}: {FENCED}")

    def put(self, turn: Turn, release: Release, target: str = "") -> None:
        """Queue an item from the code of a turn. `release` is called once, possibly at once.

        `target` is the receiver, if the item is a message.
        """
        assert turn.activation is self._owner
        if self.items is EMPTY:
            self.items = deque[_Item]()
        teller = self._owner.uncommitted_teller(target)
        self.items.append(_Item(release, turn.commit_ahead, not self._owner.holds, teller))
        self.drain()

    def drain(self) -> None:
        """Release the items at the head that have nothing left to wait for."""
        while self.items:
            release, commit, needs_lease, teller = self.items[0]
            if teller is not None and teller.awaits_commit:
                return
            if commit is not None and not commit.ended.is_set():
                return
            error = None if commit is None else copy(commit.error)
            if error is None and needs_lease and not self._owner.holds:
                if not self._owner.is_fenced:
                    return
                error = Fenced(FENCED)
            self.items.popleft()
            release(error)
        self.items = EMPTY

    async def enter(self) -> None:
        """See `OutputGate`. A thread that the turn has started inherits it as well."""
        turn = current_turn.get()
        if turn is not None and turn.commit_ahead is not None:
            await self._owner.host.context.group.own_loop.bring(partial(self._wait_in_line, turn))

    async def _wait_in_line(self, turn: Turn) -> None:
        self._owner.sharing.hurry()  # the turn waits, so no more writes are worth collecting
        released: asyncio.Future[QuorateError | None] = (
            self._owner.host.context.loop.create_future()
        )
        self.put(turn, partial(resolve, released))
        if error := await released:
            raise error
