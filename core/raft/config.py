"""The settings of one Raft member."""

from dataclasses import dataclass, replace

from quorate.core.errors import ConfigError

LOG_MAP_BYTES_MIN = 32 * 1024 * 1024
"""The minimum size of the log's store: several of the largest batches, plus LMDB's overhead."""


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """Raft tuning parameters. The defaults suit round trips of up to about 20 ms."""

    heartbeat_s: float = 0.15
    """The leader sends a message to every follower at least this often."""
    election_min_s: float = 0.6
    """A follower may start an election after this long without hearing from a leader."""
    election_max_s: float = 1.2
    """The upper bound of the random election timeout, and the leader's check-quorum timeout."""
    link_down_grace_s: float = 0.05
    """After losing its link to the leader, a follower waits 1 to 3 times this before a pre-vote."""
    commit_notice_s: float = 0.002
    """If nothing waits on a follower, it learns of a commit with the next entries, or this late."""
    spare_voter_s: float = 0.002
    """On a fast network, a read round goes to a majority first, and to the others this late."""
    learner_batch_s: float = 0.02
    """A learner on which nothing waits gets new entries and commits at most this often."""
    probe_retry_s: float = 0.3
    """An unanswered probe or snapshot chunk is sent again after this long."""

    append_bytes_max: int = 512 * 1024
    """The approximate size limit of the entries in one append message. One entry always fits."""
    in_flight_messages_max: int = 32
    """The maximum number of append messages in flight to one follower."""
    in_flight_bytes_max: int = 8 * 1024 * 1024
    """The maximum size of the entries in flight to one follower."""
    entry_bytes_max: int = 512 * 1024
    """Command batches are packed into entries of about this size."""
    batch_bytes_max: int = 4 * 1024 * 1024
    """The largest command batch that is accepted."""
    queue_batches_max: int = 20_000
    """The maximum number of batches waiting to be appended. More are refused with `QUEUE_FULL`."""

    snapshot_chunk_bytes: int = 256 * 1024
    snapshot_window_chunks: int = 8
    """The maximum number of snapshot chunks in flight to one follower."""

    trailing_entries: int = 20_000
    """Entries kept before the durable state's index, so that a short absence needs no snapshot."""
    trailing_bytes_max: int = 256 * 1024 * 1024
    """The maximum size of those trailing entries."""
    compact_slack_entries: int = 5_000
    """Compaction runs once this many entries beyond the trailing ones can be dropped."""
    log_bytes_max: int = 16 * 1024**3
    """The size at which a leader's log is full and commands wait. At half of it, the state is
    flushed immediately so that entries can be dropped.
    """

    apply_bytes_max: int = 512 * 1024
    """The size of the entries applied before yielding to the event loop."""
    apply_writes_max: int = 2048
    """The same as a number of written or deleted rows, because a small entry can change many."""
    disk_stall_max_s: float = 10.0
    """A disk write of this length hangs. A leader steps down if its write lasts this long after
    another voter has finished a later one.
    """
    transfer_timeout_s: float = 1.0
    """A leadership transfer is abandoned after this long, and the leader accepts commands again."""
    renew_after_s: float = 2.0
    """A voter that answers from a new data folder is re-added as a non-voting member after this
    long without contact from its configured folder.
    """
    staging_lag_entries_max: int = 1_000
    """A staging learner is promoted once it lags by no more than this."""

    def __post_init__(self) -> None:
        if not 0 < self.heartbeat_s * 3 < self.election_min_s:
            raise ConfigError(
                f"election_min_s ({self.election_min_s}) must be more than three times "
                f"heartbeat_s ({self.heartbeat_s}), or healthy leaders are deposed; raise "
                "election_min_s"
            )
        if not self.election_min_s < self.election_max_s:
            raise ConfigError(
                f"election_max_s ({self.election_max_s}) must be above election_min_s "
                f"({self.election_min_s}), or members start elections at the same time"
            )

    def within(self, log_map_bytes_max: int) -> RaftConfig:
        """Return the settings for a log store of this size.

        The limits leave room for the pages that a commit writes before it frees the old ones.
        """
        log_bytes_max = max(log_map_bytes_max, LOG_MAP_BYTES_MIN) // 4
        trailing_bytes_max = min(self.trailing_bytes_max, log_bytes_max // 4)
        return replace(self, log_bytes_max=log_bytes_max, trailing_bytes_max=trailing_bytes_max)
