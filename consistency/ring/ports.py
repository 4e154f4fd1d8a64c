"""The replica interface that rebalancing uses, and the status that hosts report."""

from collections.abc import Callable, Container, Mapping
from typing import Any, NamedTuple, Protocol

from quorate.consistency.merkle.ports import Replica
from quorate.consistency.ring.placement import Ring
from quorate.core.errors import UsageError
from quorate.core.structures.type_guards import is_dict, is_int

EMPTY = "empty"
COPY = "copy"


class RebalancePort(Replica, Protocol):
    """A store replica as the rebalancer sees it."""

    @property
    def ring(self) -> Ring | None:
        """The last ring that the replica used, even before a restart. Older rings are ignored."""
        ...

    @property
    def busy(self) -> bool:
        """Whether so much is unflushed that periodic exchanges should be postponed."""
        ...

    @property
    def refill(self) -> str:
        """Why this host must fetch the keys that it already owns, or "" if it has them.

        The replica began `EMPTY` in an existing group, or is a `COPY` that may be old.
        """
        ...

    def end_refill(self) -> None:
        """Record that this host has fetched them."""
        ...

    def buried(self) -> Mapping[int, int]:
        """Return the highest known sequence number of each lost actor that this host lags on."""
        ...

    def advance(self, vector: Mapping[int, int], done: Callable[[], None]) -> None:
        """Record that an exchange has delivered all of this host's updates up to `vector`."""
        ...

    def settle_partitions(self, store: str, partitions: Container[int]) -> None:
        """Make the store's tree contain all changes to these partitions."""
        ...

    def forget(self, store: str, partition: int, done: Callable[[], None]) -> None:
        """Drop as many keys of a partition as fit in one loop iteration, and call `done` later."""
        ...

    def in_use(self, store: str, partition: int) -> bool:
        """Return whether a call on this host still needs a copy of a key in that partition."""
        ...

    def load_absent(self) -> Any:
        """Return the value last given to `save_absent`, or None."""
        ...

    def save_absent(self, plain: Any, done: Callable[[], None]) -> None:
        """Store the records of `Absent`, and call `done` once they are on disk."""
        ...

    def unpushed(self, host: str) -> int:
        """Return the size in bytes of the local updates that `host` has not acknowledged."""
        ...

    def unpushed_key(self, host: str) -> tuple[str, str] | None:
        """Return (store, key) of the first logged local update that `host` lacks."""
        ...

    def refuse_updates(self, *, refuse: bool) -> None:
        """Start or stop rejecting local updates, because other hosts have taken over the keys."""
        ...


class HostReport(NamedTuple):
    """The status that a host sends to the coordinator, every second and when it changes."""

    epoch: int
    """The epoch of the host's ring."""
    ready: bool
    """Whether the host has all shards that it gained under that ring."""
    leaving: bool
    """Whether the host asks to leave the ring."""

    def to_plain(self) -> dict[str, Any]:
        return self._asdict()

    @classmethod
    def from_plain(cls, plain: Any) -> HostReport:
        """Read a report. Raises UsageError for anything else."""
        if not is_dict(plain):
            raise UsageError("a host's report must be a map")
        epoch, ready, leaving = map(plain.get, cls._fields)
        if not is_int(epoch) or type(ready) is not bool:
            raise UsageError("a host's report needs an epoch and whether it is ready")
        if type(leaving) is not bool:
            raise UsageError("a host's report must state whether the host is leaving")
        return cls(epoch, ready, leaving)
