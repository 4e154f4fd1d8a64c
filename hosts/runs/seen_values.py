"""Keeps a step from overwriting a key that someone else has changed since its run read it.

A run can hold a value that its body has read, or that a step has read before it returned something.
The row of a step has a digest of each value that the step has read, so the check survives a move.
Values are compared instead of versions, which works alike for all consistency levels.
"""

from collections.abc import Mapping
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.consistency.store.visible_state import REGISTER, View
from quorate.core.errors import CompareFailed
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.state.keys import Keys

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.runs.replay.history import History

SEEN_KEYS_MAX: Final = 2200
"""The digests that fit into a row beside the largest result."""


def _digest(value: bytes | None) -> int:
    return int.from_bytes(blake2b(value or b"", digest_size=8).digest(), signed=True)


class StepReads(NamedTuple):
    """The reads of one attempt of a step: see `StepRow.seen`."""

    activation: Activation
    digests: dict[int, int]

    def __call__(self, keys: Keys, key: str, view: View) -> None:
        """Note a read. Operations on CRDTs and appends to event logs overwrite nothing."""
        is_plain = view.type == REGISTER or not view.exists
        if is_plain and keys.agent == self.activation.name and not keys.is_hidden(key):
            turn = current_turn.get()
            buffer = self.activation.state.begin(turn) if turn and turn.buffer else None
            # A step that reads its own write learns nothing about the value that it replaces.
            if not (buffer and (key in buffer.strong or key in buffer.puts)):
                self.digests[_digest(key.encode())] = _digest(view.value)

    async def checked(
        self, seen: Mapping[int, int], what: str, *, has_result: bool
    ) -> dict[int, int]:
        """Check the step's writes against what its run has `seen`, and return `StepRow.seen`.

        Without a result, the run learns nothing from the step's reads.

        Raises:
            CompareFailed: The step has written a key that has changed, without reading it again.
        """
        state = self.activation.state
        digests = dict(self.digests) if has_result else {}
        turn = current_turn.get()
        buffer = state.begin(turn) if turn else None
        for full, value in (buffer.strong | buffer.puts).items() if buffer else ():
            key = _digest(full.encode())
            is_unread = key in seen and key not in self.digests
            if is_unread and _digest(await state.read_before_turn(full)) != seen[key]:
                raise CompareFailed(
                    f"{what} writes the key {full.partition('/')[2]!r:.60}, which has changed "
                    "since the run read it, so the step was rolled back: read the key again in "
                    "this step, or declare @quorate.durable(exclusive=True)"
                )
            if key in seen or key in digests:
                digests[key] = _digest(value)
        # An outdated digest would cause a false conflict, so known keys come first.
        keys = sorted(digests, key=lambda key: key not in seen)[:SEEN_KEYS_MAX]
        return {key: digests[key] for key in keys}


class BodyReads(NamedTuple):
    """Adds the reads of a body to what its run has `seen`."""

    activation: Activation
    seen: dict[int, int]
    history: History

    def __call__(self, keys: Keys, key: str, view: View) -> None:
        """Note a read. In a replay, the steps that followed it have seen more."""
        reads = StepReads(self.activation, {})
        reads(keys, key, view)
        for digest, value in reads.digests.items():
            if digest not in self.seen or not self.history.is_catching_up:
                self.seen[digest] = value
