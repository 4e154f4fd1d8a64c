"""The forwarding table for agents that have moved away from this host.

For a limited time, a message with an older epoch is forwarded to the agent's next host. A flush
follows that route even if the agent has since moved again or returned, because messages may still
be in flight on it. The flush ends where the route does not lead to a later epoch.
"""

from dataclasses import dataclass, field


@dataclass(slots=True)
class ForwardingEntry:
    """The forwarding entry of entry agent."""

    host: str
    epoch: int
    """The epoch of its binding to `host`."""
    former_epoch: int
    """The epoch under which it ran here."""
    until: float
    origins: dict[str, int] = field(default_factory=dict)
    """Sending host -> the number of its last forwarded message."""


class ForwardingTable(dict[str, ForwardingEntry]):
    """The forwarding entries of entry host, by the name of the agent."""

    def of_message(self, name: str, epoch: int, present_epoch: int) -> ForwardingEntry | None:
        """Return the entry for a message that was sent under `epoch`.

        Returns None if the agent did not move away, or has been placed again since. `present_epoch`
        is that of its binding as known here, or 0 if it is dead. Nor is a message for an even
        earlier epoch forwarded.
        """
        entry = self.get(name)
        if entry is None or epoch > entry.epoch or not 0 < present_epoch <= entry.epoch:
            return None
        return None if 0 < epoch < entry.former_epoch else entry

    def of_flush(self, name: str, epoch: int) -> ForwardingEntry | None:
        """Return the entry for a flush that was routed to `epoch` (0 if from its sender)."""
        entry = self.get(name)
        return entry if entry is not None and entry.epoch > epoch else None

    def come_home(self, name: str) -> dict[str, int]:
        """For an agent that has returned, take the senders whose messages may still be in flight.

        Returns each sending host with the number of its last forwarded message.
        """
        entry = self.get(name)
        if entry is None:
            return {}
        origins = entry.origins
        entry.origins = {}
        return origins

    def sweep(self, now: float) -> None:
        """Delete expired entries."""
        for name in [name for name, entry in self.items() if entry.until < now]:
            del self[name]
