"""Builds agent commands, as tuples `(op, *arguments)`. This package applies them."""

from collections.abc import Sequence
from typing import Any, Literal

from quorate.core.machine import ops
from quorate.core.machine.commands import Command, Policy

Mode = Literal["move", "take"]
Write = Sequence[Any]
"""[namespace, key, encoded value or None, stamp], written like `put_stamped`."""
Mark = Sequence[Any]
"""A change to an agent's bookkeeping, committed with its turn:

- `["remind", id, due_ms, period_ms, data]` sets a reminder.
- `["forget", id]` deletes a reminder.
- `["reminded", id, due_ms, next_due_ms]` acknowledges the firing at `due_ms`. A one-shot reminder
  is deleted. A periodic one is due again a whole number of periods later, but not before
  `next_due_ms` (0 means the next period).
- `["down", seq]` acknowledges a monitor's notification.
- `["started"]` records that `on_start` has finished.
"""


def agent_start(
    name: str,
    kind: str,
    spec: bytes = b"",
    meta: bytes = b"",
    *,
    host: str = "",
    lease: int = 0,
    status: str = "unplaced",
    owners: Sequence[str] = (),
    orphan: str = "stop",
    policy: Policy = "fail",
) -> Command:
    """Start an agent. Without a host, it waits to be placed.

    If the name exists, `policy` rejects the command (`fail`), adds the owners to the existing agent
    (`use_existing`), or stops that agent first (`replace`).
    """
    return (
        *(ops.AGENT_START, name, kind, spec, meta, host, lease),
        *(status, list(owners), orphan, policy),
    )


def agent_bind(name: str, epoch: int, host: str, lease: int, mode: Mode) -> Command:
    """Place the agent on `host`, or unplace it with host "" and lease 0.

    The current host uses mode `move`. Any host may use `take` once the current host's lease has
    ended.
    """
    return (ops.AGENT_BIND, name, epoch, host, lease, mode)


def agent_stop(name: str, epoch: int = 0, life: int = 0, reason: str = "") -> Command:
    """Stop an agent and its dependants, if it matches the given `epoch` or `life` (incarnation)."""
    return (ops.AGENT_STOP, name, epoch, life, reason)


def agent_update(
    name: str, epoch: int = 0, meta: bytes | None = None, status: str | None = None
) -> Command:
    """Change the metadata, or set the status to placed or failed. None keeps the current value."""
    return (ops.AGENT_UPDATE, name, epoch, meta, status)


def agent_commit(
    name: str, epoch: int, writes: Sequence[Write] | bytes = (), marks: Sequence[Mark] = ()
) -> Command:
    """Apply the writes and marks atomically, if the epoch is current and its lease is valid.

    From command version 12, `writes` may be the reference to an upload of their encoded list.
    """
    return (ops.AGENT_COMMIT, name, epoch, writes, marks)


def agent_own(name: str, owner: str, *, on: bool = True) -> Command:
    """Add or remove an owner. Removing the last owner this way leaves the agent running."""
    return (ops.AGENT_OWN, name, owner, on)


def agent_link(a: str, b: str, *, on: bool = True) -> Command:
    """Link or unlink two agents. Linked agents stop together."""
    return (ops.AGENT_LINK, a, b, on)


def agent_monitor(watcher: str, target: str, *, on: bool = True) -> Command:
    """Notify the watcher once when the target stops, or immediately if it does not exist."""
    return (ops.AGENT_MONITOR, watcher, target, on)


def agent_sweep() -> Command:
    """Continue stopping the agents that an earlier command had no room for."""
    return (ops.AGENT_SWEEP,)
