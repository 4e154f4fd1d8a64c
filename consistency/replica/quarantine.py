"""Quarantines received updates and states that this host cannot decode.

They may be damaged or come from a later version. They affect neither the link nor the rest of their
batch. Each is stored unchanged, reported locally and to the peers, and retried at every start. A
key with quarantined data counts as present, so it is never reported as deleted.

    aside/ + 8-byte hash of the key + 8-byte hash of the content -> [store, key, actor, body]

If `actor` is 0, the body is a state from an exchange. Otherwise it is an update of that actor.
"""

from collections.abc import Callable
from hashlib import blake2b
from typing import Any, Final

from quorate.consistency.replica import batches
from quorate.consistency.replica.key_states import META, KeyStates
from quorate.consistency.replica.states import KeyState, state_of
from quorate.core.errors import Unreadable, UsageError
from quorate.core.structures.dicts import without_empty
from quorate.core.values import codec

PREFIX: Final = b"aside/"
PREFIX_END: Final = b"aside0"
DEPTH: Final = 48
KEPT: Final = (
    "another host sent data that this host cannot read; it is quarantined until a later version "
    "can read it"
)
STATES_MAX_PER_KEY: Final = 8
"""States only grow, so the newest few of a key contain the older ones."""
REASON_CHARS_MAX: Final = 300


class Quarantine:
    """The quarantined data of one host. `tell(store, key, text)` notifies the peers."""

    def __init__(
        self,
        key_states: KeyStates,
        on_problem: Callable[[str], None],
        tell: Callable[[str, str, str], None],
    ) -> None:
        self._key_states = key_states
        self._on_problem = on_problem
        self._tell = tell
        self.rows: dict[tuple[str, str], dict[bytes, bool]] = {}
        """(store, key) -> row key -> whether it is a state."""
        for row_key, (name, key, actor, _) in self._found():
            self.rows.setdefault((name, key), {})[row_key] = not actor

    def _found(self) -> list[tuple[bytes, Any]]:
        rows = self._key_states.disk.scan(META, PREFIX, PREFIX_END)
        return [(row_key, codec.loads(data, depth_max=DEPTH)) for row_key, data in rows]

    def keep(self, name: str, key: str, actor: int, body: Any, why: UsageError) -> bool:
        """Quarantine an update, or a state if `actor` is 0. Return False if it already was.

        The caller must log the same data in the same loop iteration.
        """
        data = codec.dumps([name, key, actor, body])
        row_key = PREFIX + _hash(f"{name}\0{key}".encode()) + _hash(data)
        rows = self.rows.setdefault((name, key), {})
        if row_key in rows:
            return False
        if not rows:
            text = str(why)[:REASON_CHARS_MAX]
            self._on_problem(f"store {name!r}, key {key!r}: {KEPT} ({text})")
            self._tell(name, key, text)
        states = [known for known, is_state in rows.items() if is_state]
        if not actor and len(states) >= STATES_MAX_PER_KEY:
            del rows[states[0]]
            self._key_states.disk.delete(META, states[0])
        rows[row_key] = not actor
        self._key_states.disk.put(META, row_key, data)
        return True

    def check(self, name: str, key: str) -> None:
        """Raise `Unreadable` if the key has quarantined data."""
        if (name, key) in self.rows:
            raise Unreadable(f"store {name!r}, key {key!r}: {KEPT}")

    def try_again(
        self,
        join_update: Callable[[int, batches.Update, int], None],
        join_state: Callable[[str, str, KeyState, int], bool],
    ) -> None:
        """At startup, merge the data that is now readable, and report the rest."""
        for row_key, (name, key, actor, body) in self._found():
            try:
                if actor:
                    join_update(actor, body, 0)
                else:
                    join_state(name, key, state_of(body), 0)
            except UsageError:
                continue
            # write the state in the same flush that deletes the row
            self._key_states.store(name).settle([key])
            self._key_states.disk.delete(META, row_key)
            del self.rows[name, key][row_key]
        self.rows = without_empty(self.rows)
        for name, key in self.rows:
            self._on_problem(f"store {name!r}, key {key!r}: {KEPT}")


def _hash(data: bytes) -> bytes:
    return blake2b(data, digest_size=8).digest()
