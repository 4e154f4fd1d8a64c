"""Converts a command for a group that is still at the previous release's command version.

Callers always build today's form. A host converts it when it encodes a batch, and a client when
it sends the command to a host of the previous release.
"""

from collections.abc import Sequence
from typing import Any

from quorate.core.machine import ops
from quorate.core.machine.limits import IDS_MAX, TXN_RANGE_KEYS_MAX
from quorate.core.machine.request_ids import split_shape
from quorate.core.system.fence import LOST
from quorate.core.values.codec import with_fixed_offsets


def downgrade(command: Sequence[Any]) -> Sequence[Any]:
    """Return a valid command in the form of `COMMAND_VERSION_MIN`, with a result of equal shape."""
    op = command[0]
    if op == ops.ONCE:
        return op, command[1], split_shape(command[2])[0], downgrade(command[3])
    if op == ops.WITH_UPLOADS:
        return op, command[1], downgrade(command[2])
    if op == ops.PUT_STAMPED and command[-1] == ops.REPORT_VALUE:
        return (*command[:-1], -1)
    if op == ops.TXN:
        branches = ([*map(downgrade, branch)] for branch in command[2:])
        return (op, [*map(_compare, command[1])], *branches)
    if op == ops.SHARDS_EXCHANGE:  # it changes nothing, and its sender waits for the upgrade
        return ops.ELECTION_RESIGN, command[1], command[3], command[4], 0
    if op == ops.RANGE:
        return (*command[:4], command[4] or TXN_RANGE_KEYS_MAX)
    if op in (ops.PUT, ops.COMPARE_AND_SET):
        ns, key, value, lease, *condition = command[1:]
        compare = condition and _compare((ns, key, *condition))[2:]
        return (op, ns, key, _value(ns, value), lease, *compare)
    if op in (ops.JOB_CANCEL, ops.JOB_RETRY):  # without the revision
        return command[: 4 if op == ops.JOB_CANCEL else 5]
    return command[:2] if op == ops.LEASE_REVOKE else command


def _value(ns: str, data: bytes) -> bytes:
    """Drop named zones, or an old host could not match the value with what it has read."""
    return data if ns.startswith("quorate") else with_fixed_offsets(data)


def _compare(compare: Sequence[Any]) -> Sequence[Any]:
    ns, key, target, operator, operand = compare
    if target == "held":  # only the sender's view is known. No key has the highest version.
        is_true = (operand != LOST) == (operator == "=")
        return ns, key, "version", "<", IDS_MAX if is_true else 0
    if target in ("value", "decoded"):
        return ns, key, "value", operator, operand and _value(ns, operand)
    return compare
