"""Tracks the streams of this host's agents and their readers.

A stream without a request ID ends with its reader. A stream with a request ID belongs to the agent:
any caller with that ID can resume it, even after a move, until `KEPT_S` after its end.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import Compacted, OutcomeUnknown, QuorateError, UsageError
from quorate.core.group.rpc import Reply
from quorate.hosts.agents.messaging.pieces import Pieces
from quorate.hosts.model.generators import STREAM
from quorate.hosts.model.message import Message

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.outbox import Outbox
    from quorate.hosts.model.classes import Method
    from quorate.hosts.model.context import AgentWorld

KEPT_S: Final = 60.0
KEPT_STREAMS_MAX: Final = 64
"""The limit for one agent. The oldest finished streams are dropped first."""
CARRY: Final = "agent.pieces"

Owner = tuple[str, int]
"""(name, life) of an agent."""


class Streams:
    """The streams of one host."""

    def __init__(self, world: AgentWorld, outbox: Outbox, speaks: Callable[[str], int]) -> None:
        """`speaks(host)` returns the agent protocol version of a host."""
        self._speaks = speaks
        self._world = world
        self._clock = world.group.clock.monotonic
        self._outbox = outbox
        self._readers: dict[tuple[str, int], tuple[Activation | None, Pieces]] = {}
        """(the reader's host, the number of its ask) -> its stream."""
        self.kept: dict[Owner, dict[str, tuple[Activation | None, Pieces]]] = {}
        """Streams by request ID. One that finished on another host has no activation."""
        world.group.requests.handle(CARRY, self._on_carry)

    # --- readers ----------------------------------------------------------------------------------

    def open(
        self, activation: Activation, message: Message, method: Method, limit_s: float
    ) -> bool:
        """Open or resume a stream. Returns whether the method must run."""
        reader, options = message.origin, message.options or {}
        assert reader is not None
        after, request_id = int(options[STREAM]), str(options.get("request_id", ""))
        key = reader.host, message.id
        mine = self.kept.setdefault((activation.name, activation.life), {}) if request_id else {}
        found = mine.get(request_id)
        if found is not None and self._goes_on(*found):
            try:
                found[1].attach(reader, message.id, after)
            except QuorateError as error:
                message.fail(error)
            else:
                self._readers[key] = found
            return False
        if after:
            text = (
                f"agent {activation.name!r}, {method.name}: the items of this stream are no "
                "longer kept"
            )
            message.fail(Compacted(text) if request_id else UsageError("after= needs a request_id"))
            return False
        pieces = Pieces(self._world, self._outbox, message, limit_s=limit_s, kept=bool(request_id))
        pieces.attach(reader, message.id, 0)
        message.origin = pieces
        self._readers[key] = activation, pieces
        if request_id:
            mine[request_id] = activation, pieces
            self._make_room(mine)
        return True

    def _goes_on(self, activation: Activation | None, pieces: Pieces) -> bool:
        """Return whether a stream can be resumed: it is running, queued, or ended successfully."""
        if pieces.end is not None:
            return pieces.end[0]
        return activation is not None and activation.alive

    def _make_room(self, mine: dict[str, tuple[Activation | None, Pieces]]) -> None:
        for id_, (_, pieces) in list(mine.items()):
            if len(mine) <= KEPT_STREAMS_MAX:
                return
            if pieces.end is not None:
                del mine[id_]

    def on_read(self, peer: str, id_: int, upto: int) -> None:
        """Record that a reader has read `upto` items."""
        found = self._readers.get((peer, id_))
        if found is not None:
            found[1].on_read(upto)

    def leave(self, peer: str, id_: int, why: str, error: QuorateError | None = None) -> bool:
        """Handle a reader that left, and return whether it was known here."""
        found = self._readers.pop((peer, id_), None)
        if found is None:
            return False
        activation, pieces = found
        if pieces.end is None and activation is not None:
            if not activation.alive:
                return False  # the agent moved before the stream started
            if activation.turn_of(pieces.message) is None or not pieces.kept:
                if error is not None:  # the reader has not cancelled, and must not be told so
                    pieces.detach(error)
                activation.cancel(pieces.message, why)
                return True
        pieces.detach(error)
        return True

    def on_peer_down(self, peer: str) -> None:
        """Remove the readers on a disconnected host."""
        for host, id_ in list(self._readers):
            if host == peer:
                # The reader may get the error through a relay, and must then resume the stream.
                why = f"the reader's host {peer!r} cannot be reached"
                self.leave(host, id_, why, OutcomeUnknown(why))

    # --- retention --------------------------------------------------------------------------------

    def sweep(self) -> None:
        """Drop expired and failed streams."""
        now = self._clock()
        for owner, mine in list(self.kept.items()):
            for id_, found in list(mine.items()):
                pieces = found[1]
                if not self._goes_on(*found) or 0 < pieces.until < now:
                    del mine[id_]
                elif pieces.end is not None and not pieces.until:
                    pieces.until = now + KEPT_S
            if not mine:
                del self.kept[owner]
        for key, (activation, pieces) in list(self._readers.items()):
            if pieces.end is None:
                # the agent moved before it started
                over = activation is None or not activation.alive
            else:
                over = not pieces.is_read_by(*key)
            if over:
                del self._readers[key]

    async def carry(self, name: str, life: int, to: str, until: float) -> None:
        """Send an agent's finished streams to the target of its move, if that host supports
        streams.
        """
        if self._speaks(to) < 2:
            return
        requests = self._world.group.requests
        for id_, found in list(self.kept.get((name, life), {}).items()):
            if self._goes_on(*found) and found[1].end is not None:
                row = [name, life, id_, *found[1].row()]
                await requests.ask(to, CARRY, row, max(0.0, until - self._clock()))

    def _on_carry(self, peer: str, args: list[Any], reply: Reply) -> None:
        name, life, id_, method, count, rows = args
        message = Message("ask", str(method))
        pieces = Pieces(self._world, self._outbox, message, limit_s=0, kept=True)
        pieces.restore(int(count), [bytes(row) for row in rows])
        self.kept.setdefault((str(name), int(life)), {})[str(id_)] = None, pieces
        reply(True)

    def statistics(self) -> dict[str, object]:
        return {
            "read": len(self._readers),
            "kept": sum(map(len, self.kept.values())),
        }
