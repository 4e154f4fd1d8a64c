"""The callbacks from a replica to its host. A hook must not write to the replica."""

from collections.abc import Callable

from quorate.consistency.replica.definitions import Conflict


class ReplicaHooks:
    """Every hook does nothing unless it is overridden."""

    def on_durable(self, seq: int) -> None:
        """This host's updates up to `seq` are on its disk."""

    def on_applied(self) -> None:
        """More updates, or states merged from other hosts, are on this host's disk."""

    def on_held(self, peer: str, upto: int) -> None:
        """The peer has this host's updates up to `upto` on disk, as far as it owns their keys."""

    def on_changed(self, store: str, key: str) -> None:
        """The key's local state has changed."""

    def observer(self, store: str) -> Callable[[str, str], None]:
        """Return `on_changed`, or a cheaper equivalent for one batch of the store's updates."""
        return self.on_changed

    def on_conflict(self, conflict: Conflict) -> None:
        """A conflict was added to the feed."""

    def on_overwritten(self, conflict: Conflict) -> None:
        """Replication has shown that these entries were overwritten. They are not added to the
        feed.

        Either another host resolved the conflict, or the winner's writer had seen them.
        """

    def on_fresh(self) -> None:
        """There is new information about a member's freshness or lag."""

    def on_gap(self, peer: str) -> None:
        """The peer's log lacks updates that this host needs, so anti-entropy is required."""

    def on_problem(self, text: str) -> None:
        """Report a non-fatal problem to the operator."""

    def on_fatal(self, error: BaseException) -> None:
        """The replica has stopped after a disk failure or an invariant violation."""
