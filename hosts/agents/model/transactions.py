"""Builds conditional transactions, and proposes commands to the Raft group."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from quorate.core.machine import commands, results

if TYPE_CHECKING:
    from quorate.core.group.transport import GroupTransport
    from quorate.core.machine.records import KvRecord


def same_revision(record: KvRecord, ns: str) -> commands.Command:
    """Build the comparison that fails if the row was written or deleted after it was read."""
    return commands.compare(record.key, "mod", "=", record.mod_revision, ns)


def same_version(record: KvRecord, ns: str) -> commands.Command:
    """Return the condition that a row still has the version that was read."""
    return commands.compare(record.key, "version", "=", record.version, ns)


def still_absent(key: str, ns: str) -> commands.Command:
    """Build the comparison that fails if the key exists."""
    return commands.compare(key, "exists", "=", False, ns)


def deletion_of(records: Sequence[KvRecord], ns: str) -> commands.Command:
    """Build the transaction that deletes the rows, unless one changed after it was read."""
    return commands.txn(
        [same_revision(record, ns) for record in records],
        [commands.delete(record.key, ns) for record in records],
    )


async def propose_or_raise(
    group: GroupTransport,
    command: commands.Command,
    size_bytes: int,
    timeout: float | None,
    what: str = "",
) -> Any:
    """Propose a command, and return its result. A failure is raised, with `what` as its prefix."""
    _, _, answer = await group.propose(command, size_bytes, timeout)
    return results.raise_for(answer, what)


async def transact(
    group: GroupTransport, txn: commands.Command, size_bytes: int, timeout: float | None, what: str
) -> bool:
    """Propose a transaction like `propose_or_raise`, and return whether its comparisons held."""
    return bool((await propose_or_raise(group, txn, size_bytes, timeout, what))[1])
