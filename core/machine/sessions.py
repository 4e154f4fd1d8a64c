"""Client sessions, which give each (session, sequence) one effect and one result.

This closes hazard S9 of `docs/internals/raft.md`. Changed sessions are written to the store only by
`save`, and a stored session is decoded on first use.

Invariants:

- A result is kept until the client's `ack_low` passes it. A sequence below `ack_low` is never
  applied.
- The number of sessions, and the number and size of each session's results, are bounded. The least
  recently used session is evicted. A command that does not fit is rejected, and the rejection is
  stored so that no later copy is applied. A session that keeps sending is closed.
- A closed session is never reopened. `horizon` is the highest index at which any closed session was
  opened. An opening command carries an index that its host had applied earlier. A late copy for a
  closed session is therefore below the horizon, and is rejected with the commands after it.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from struct import Struct
from typing import Any, Final

from quorate.core.machine.limits import (
    SESSION_CARRIED_BYTES_MAX,
    SESSION_RESULTS_MAX,
    SESSIONS_MAX,
)
from quorate.core.machine.results import SESSION_EXPIRED, Result
from quorate.core.machine.store import SESSIONS, Store
from quorate.core.values import codec

_HEADER: Final = Struct(">QQQ")


@dataclass(eq=False, repr=False, slots=True)
class Session:
    """One client session. `results` maps sequences to results, in the order of application."""

    id: int
    opened_index: int
    last_used: int
    ack_low: int
    results: dict[int, Result] = field(default_factory=dict[int, Result])
    carried: dict[int, int] = field(default_factory=dict[int, int])
    """The size of each result that carries values, by sequence."""
    carried_bytes: int = 0
    dirty: bool = True

    def acknowledge(self, ack_low: int) -> None:
        """Discard the results below `ack_low`, in constant time per discarded result."""
        results = self.results
        if ack_low - self.ack_low <= len(results):
            for sequence in range(self.ack_low, ack_low):
                results.pop(sequence, None)
        else:
            self.results = {seq: result for seq, result in results.items() if seq >= ack_low}
        if self.carried:
            self.carried = {seq: n for seq, n in self.carried.items() if seq >= ack_low}
            self.carried_bytes = sum(self.carried.values())
        self.ack_low = ack_low

    def is_full(self) -> bool:
        """Return whether the session has no room for another result."""
        return (
            len(self.results) >= SESSION_RESULTS_MAX
            or self.carried_bytes >= SESSION_CARRIED_BYTES_MAX
        )

    def carry(self, sequence: int, size_bytes: int) -> None:
        """Record that the result of `sequence` carries `size_bytes` of values."""
        self.carried[sequence] = size_bytes
        self.carried_bytes += size_bytes

    def encode(self) -> bytes:
        header = _HEADER.pack(self.opened_index, self.last_used, self.ack_low)
        return header + codec.dumps([self.results, self.carried])


class ClosedSessionResults(dict[int, Result]):
    """The results of a closed session, which reject the rest of its batch."""

    def get(self, key: int, default: object = None, /) -> Result:  # pyright: ignore[reportIncompatibleMethodOverride]
        return SESSION_EXPIRED


class Sessions:
    """All sessions. `use_ordinal` counts batches, to order the sessions by last use.

    The module docstring explains `horizon`.
    """

    __slots__ = ("_all", "_gone", "_store", "_stored", "horizon", "use_ordinal")

    def __init__(self, store: Store, use_ordinal: int, horizon: int) -> None:
        self._store = store
        self.use_ordinal = use_ordinal
        self.horizon = horizon
        self._gone: list[int] = []
        self._stored: dict[int, bytes] = {}
        loaded: list[Session] = []
        for key, data in store.scan(SESSIONS):
            session = Session(int.from_bytes(key, "big"), *_HEADER.unpack_from(data))
            session.dirty = False
            self._stored[session.id] = data[_HEADER.size :]
            loaded.append(session)
        loaded.sort(key=lambda session: session.last_used)
        self._all = OrderedDict((session.id, session) for session in loaded)

    def __len__(self) -> int:
        return len(self._all)

    def use(self, id_: int, ack_low: int) -> Session | None:
        """Mark the session as used, apply the client's acknowledgement, and return it."""
        session = self._all.get(id_)
        if session is None:
            return None
        self.use_ordinal += 1
        session.last_used = self.use_ordinal
        session.dirty = True
        self._all.move_to_end(id_)
        if self._stored:
            self._load(session)
        if ack_low > session.ack_low:
            session.acknowledge(ack_low)
        return session

    def are_new(self, id_: int, first: int, stop: int, room: int) -> bool:
        """Return whether it is certain that these sequences are new and `room` results fit."""
        session = self._all.get(id_)
        return (
            session is not None
            and id_ not in self._stored
            and first >= session.ack_low
            and not session.carried
            and len(session.results) + room < SESSION_RESULTS_MAX
            and session.results.keys().isdisjoint(range(first, stop))
        )

    def open(self, id_: int, base_index: int, index: int) -> Session | None:
        """Open a session, or return None if `base_index` is below the horizon."""
        if base_index < self.horizon:
            return None
        if len(self._all) >= SESSIONS_MAX:
            self.close(next(iter(self._all)))
        self.use_ordinal += 1
        session = self._all[id_] = Session(id_, index, self.use_ordinal, 0)
        return session

    def close(self, id_: int) -> None:
        session = self._all.pop(id_)
        self._stored.pop(id_, None)
        self._gone.append(id_)
        self.horizon = max(self.horizon, session.opened_index)

    def save(self) -> None:
        """Write what changed. Called just before each flush of the store."""
        for id_ in self._gone:
            if id_ not in self._all:
                self._store.delete(SESSIONS, id_.to_bytes(8, "big"))
        self._gone.clear()
        for session in reversed(self._all.values()):
            if not session.dirty:
                break  # sessions used since the last save are at the end
            self._store.put(SESSIONS, session.id.to_bytes(8, "big"), session.encode())
            session.dirty = False

    def _load(self, session: Session) -> None:
        data = self._stored.pop(session.id, None)
        if data is not None:
            session.results, session.carried = codec.loads(data)
            session.carried_bytes = sum(session.carried.values())

    def statistics(self) -> dict[str, object]:
        return {
            "sessions": len(self._all),
            "results_kept": sum(len(session.results) for session in self._all.values()),
        }


def when_unknown(
    commands: list[list[Any]], open_now: Callable[[list[Any]], Session | None]
) -> tuple[Session | None, list[tuple[int, Result]], list[list[Any]]]:
    """Look for an opening command in the batch of an unknown session.

    Returns the new session or None, the rejections of the commands before the opening, and the
    remaining commands.
    """
    refused: list[tuple[int, Result]] = []
    for at, command in enumerate(commands):
        session = open_now(command)
        if session is not None:
            return session, refused, commands[at:]
        refused.append((command[0], SESSION_EXPIRED))
    return None, refused, []
