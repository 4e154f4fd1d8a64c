"""A message to an agent that the group keeps until it was handled. Pure.

The law of this file: the key says for whom it is, of whom, and after which others of that sender it
comes; so a range of keys is a line of messages in their order. Names of agents have no star.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from quorate.core import codec
from quorate.core.machine.stamped import read_stamped
from quorate.core.tracing import Carried

DEAD: Final = "quorate.dead"
"""The namespace of those that were set aside: when, and the key."""


class Told(NamedTuple):
    """One message."""

    at_ms: int
    """When it was sent, since the epoch."""
    host: str
    sender: str
    """The agent that sent it, from `host`, under `epoch`."""
    epoch: int
    method: str
    body: bytes
    level: str | None
    """The consistency that was asked for the turn's writes."""
    tries: int
    delay_ms: int
    delay_max_ms: int
    why: str = ""
    """It was set aside as a dead letter."""
    carried: Carried = None

    def encode(self) -> bytes:
        return codec.dumps(list(self))


def read_told(data: bytes) -> Told | None:
    """What a record holds; None once it was handled."""
    row: Any = read_stamped(data)[1]
    return None if row is None else Told(*codec.loads(row)[: len(Told._fields)])


def waits(data: bytes) -> bool:
    """Whether a record holds a message that is to be handled."""
    told = read_told(data)
    return told is not None and not told.why


def key_of(target: str, life: int, epoch: int, number: int) -> str:
    """`life` and `epoch`: of the sender; `number` grows with each message of its host."""
    return f"{target}*{life:x}*{epoch:016x}{number:010x}"


def dead_key(told: Told, key: str) -> str:
    """Under which a dead letter is listed: the oldest come first."""
    return f"{told.at_ms:012x}*{key}"


def target_of(key: str) -> str:
    return key.partition("*")[0]


def line_of(key: str) -> str:
    """With what the keys of this sender's messages to this agent begin."""
    return key[: key.rindex("*") + 1]
