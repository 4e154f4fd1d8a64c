"""Finds an agent's last turn marker in one host's replica.

Each epoch has its own marker. The highest (epoch, number) wins, never the latest stamp, so a fast
clock cannot make an old turn look like the last.
"""

from typing import Any, Final, NamedTuple

from quorate.consistency.replica.states import RegisterEntry
from quorate.consistency.store.context import StoreContext
from quorate.hosts.agents.state.keys import STORE, TURN
from quorate.hosts.agents.state.markers import NO_TURN, TurnMark, turn_mark

EPOCHS_MAX: Final = 512
"""The maximum number of markers to read. There are few, because new epochs delete old ones."""


class MarkerScan(NamedTuple):
    """The last marker, the dot that wrote it (or 0, 0), and the keys of all markers."""

    mark: TurnMark = NO_TURN
    actor: int = 0
    seq: int = 0
    keys: tuple[str, ...] = ()


def entry_at(plane: StoreContext, key: str) -> RegisterEntry | None:
    """Return the winning entry of a register on this host."""
    state: Any = plane.replica.read(STORE, key)
    return getattr(state, "winner", None)


def find_own(plane: StoreContext, key: str) -> MarkerScan | None:
    """Return the marker under `key`, or None. The current epoch's marker supersedes all others."""
    entry = entry_at(plane, key)
    if entry is None or entry.value is None:
        return None
    return MarkerScan(turn_mark(entry.value), entry.actor, entry.seq)


def find_last(plane: StoreContext, scope: str) -> MarkerScan:
    """Return the last marker of a scope that this host has."""
    best = MarkerScan()
    keys: list[str] = []
    for key in plane.replica.keys_under(STORE, f"{scope}/{TURN}", limit=EPOCHS_MAX):
        if (marker := find_own(plane, key)) is not None:
            keys.append(key)
            if marker.mark.place > best.mark.place:
                best = marker
    return best._replace(keys=tuple(keys))
