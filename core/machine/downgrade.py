"""Converts a command for a group that is still at the previous release's command version.

Callers always build today's form. A host converts it when it encodes a batch, and a client when
it sends the command to a host of the previous release.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from quorate.core.fence import LOST
from quorate.core.machine import ops
from quorate.core.machine.limits import IDS_MAX


def downgrade(command: Sequence[Any]) -> Sequence[Any]:
    """Return a valid command in the form of `COMMAND_VERSION_MIN`, with a result of equal shape."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return (*command[:-1], downgrade(command[-1]))
    if op == ops.TXN:
        return (op, [*map(_compare, command[1])], *command[2:])
    return command[:2] if op == ops.LEASE_REVOKE else command


def _compare(compare: Sequence[Any]) -> Sequence[Any]:
    ns, key, target, operator, operand = compare
    if target == "held":  # only the sender's view is known. No key has the highest version.
        is_true = (operand != LOST) == (operator == "=")
        return ns, key, "version", "<", IDS_MAX if is_true else 0
    return compare
