"""The version of a store's key on one host, without its value."""

from typing import NamedTuple

from quorate.consistency.replica.states import KeyState, RegisterState, Vector


class KeyVersion(NamedTuple):
    """The version of a key. Both vectors are empty if the host has no state for the key."""

    updates: Vector
    """The updates that make up the current value."""
    context: Vector
    """Those updates, and the ones that they have replaced."""


def version_of(state: KeyState | None) -> KeyVersion:
    """Return the version of a key's state."""
    if state is None:
        return KeyVersion({}, {})
    if isinstance(state, RegisterState):
        return KeyVersion({entry.actor: entry.seq for entry in state.entries}, dict(state.context))
    seen = state.crdt.context.highs()
    return KeyVersion(seen, seen)
