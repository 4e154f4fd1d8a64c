"""The format of a log entry: one kind byte (PySyncObj's command types) and a body.

A `REGULAR` body is a CBOR list of encoded command batches, so one entry carries many client
commands and the leader appends them without decoding. Pickle is never used.
"""

from typing import Any

from quorate.core.errors import InvariantBroken
from quorate.core.raft.members import Configuration
from quorate.core.values import codec

WireEntry = tuple[int, int, bytes]
"""(index, term, command), as in an append message."""

REGULAR = 0
NO_OP = 1
MEMBERSHIP = 2

NO_OP_COMMAND = bytes([NO_OP])
_ONE_BATCH = {b"\x00\x81\x58": 1, b"\x00\x81\x59": 2, b"\x00\x81\x5a": 4}
"""The prefixes of single-batch entries, with the width of the length field. These skip the
decoder.
"""


def pack_batches(batches: list[bytes]) -> bytes:
    """Pack command batches into one `REGULAR` entry."""
    return b"\x00" + codec.dumps(batches)


def pack_configuration(configuration: Configuration) -> bytes:
    return b"\x02" + codec.dumps(configuration.to_wire())


def batches_of(command: bytes) -> list[bytes]:
    """Return an entry's command batches, which may be none.

    Raises `InvariantBroken` for an invalid entry, because a host that cannot read the log must
    stop.
    """
    count = _ONE_BATCH.get(command[:3])
    if count and int.from_bytes(command[3 : 3 + count]) == len(command) - 3 - count:
        return [command[3 + count :]]
    kind = command[0] if command else -1
    if kind == REGULAR:
        batches: Any = codec.loads(command[1:])
        if isinstance(batches, list) and all(isinstance(batch, bytes) for batch in batches):  # pyright: ignore[reportUnknownVariableType]
            return batches  # pyright: ignore[reportUnknownVariableType]
        raise InvariantBroken("a log entry does not hold a list of command batches")
    if kind in (NO_OP, MEMBERSHIP):
        return []
    raise InvariantBroken(
        f"a log entry has the unknown kind {kind}: this host is too old for its group"
    )


def configuration_of(command: bytes) -> Configuration | None:
    """The configuration an entry carries, or None."""
    if command[:1] != b"\x02":
        return None
    return Configuration.from_wire(codec.loads(command[1:]))
