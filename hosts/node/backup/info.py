"""The summaries that backup, restore and recovery return."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from typing import Any


@dataclass(frozen=True, slots=True)
class BackupInfo:
    """A summary of a backup file that was completely written or read."""

    path: str
    size_bytes: int
    made_at: datetime
    """When the backup was made, in UTC, by the clock of the host that made it."""
    cluster: str
    host: str
    """The ID of the host that made the backup."""
    members: tuple[str, ...]
    index: int
    """The index of the last Raft log entry in the backup. `term` is that entry's term."""
    term: int
    records: int
    """The number of records of the group's state, such as keys, names, agents and leases."""
    stores: Mapping[str, int] = field(default_factory=dict[str, int])
    """The number of strong keys in each store, plus its weak keys and their tombstones."""
    conflicts: int = 0
    missing: tuple[str, ...] = ()
    """Members that one of the copied hosts could not reach.

    The backup may lack eventual and CRDT updates that these members had accepted.
    """

    def as_dict(self) -> dict[str, Any]:
        """Convert the summary for JSON output.

        Returns:
            The fields by name, with `made_at` in ISO 8601 format.
        """
        return {**asdict(self), "made_at": self.made_at.isoformat(), "stores": dict(self.stores)}

    def text(self) -> str:
        """Describe the backup for a person.

        Returns:
            One line, followed by the `warning` if there is one.
        """
        keys = sum(self.stores.values())
        text = (
            f"{self.path}: {size_text(self.size_bytes)}, cluster {self.cluster!r}, made "
            f"{self.made_at:%Y-%m-%d %H:%M:%S} UTC by host {self.host!r} at entry {self.index}; "
            f"{self.records} records of the group, {keys} keys in {len(self.stores)} stores"
        )
        return f"{text}\n{self.warning()}" if self.missing else text

    def warning(self) -> str:
        """Describe what the backup may lack.

        Returns:
            A warning about the unreachable members, or "" if there were none.
        """
        if not self.missing:
            return ""
        return (
            f"not reached: {', '.join(self.missing)}. The backup may be incomplete: it can lack "
            "updates that these hosts had accepted but not yet delivered to the keys' owners. "
            "Make another backup when all hosts can reach each other"
        )


@dataclass(frozen=True, slots=True)
class Recovery:
    """A summary of the recovery of one surviving host as a cluster of one."""

    data: str
    host: str
    committed_index: int
    """The last log entry that was known to be committed when the host stopped."""
    last_index: int
    """The last log entry.

    Entries after `committed_index` are kept, but may have been uncommitted.
    """
    lost: tuple[str, ...]
    """The IDs of the other members, which the recovery removes."""
    way_back: str = ""
    """The folder with the log from before the recovery, or "" if nothing was changed yet."""
    doubt: str = ""
    """Why this copy of the state may be wrong or outdated, or "" if no reason is known."""

    @property
    def uncertain(self) -> int:
        """The number of kept entries that are not known to have been committed."""
        return self.last_index - self.committed_index

    def as_dict(self) -> dict[str, Any]:
        """Convert the summary for JSON output.

        Returns:
            The fields by name, and `uncertain`.
        """
        return {**asdict(self), "uncertain": self.uncertain}

    def text(self) -> str:
        """Describe the recovered log for a person.

        Returns:
            A sentence that says which entries are known to be committed, and includes any `doubt`.
        """
        doubt = f"; warning: {self.doubt}" if self.doubt else ""
        if not self.uncertain:
            return f"entries up to {self.last_index} are here, all known to be committed{doubt}"
        return (
            f"entries up to {self.committed_index} are known to be committed; "
            f"{self.committed_index + 1} to {self.last_index} ({self.uncertain}) are kept, but "
            "may not have been committed: some may be updates whose callers got an unknown "
            f"outcome{doubt}"
        )


def made_at(seconds: float) -> datetime:
    """Convert Unix time in seconds to a UTC datetime."""
    return datetime.fromtimestamp(seconds, UTC)


def size_text(size_bytes: float) -> str:
    """Format a size, as in `12.3 MB`."""
    for unit in ("bytes", "kB", "MB", "GB"):
        if size_bytes < 1000:
            return f"{size_bytes:.0f} {unit}" if unit == "bytes" else f"{size_bytes:.1f} {unit}"
        size_bytes /= 1000
    return f"{size_bytes:.1f} TB"
