"""The report of turns that were missing or late when an agent failed over.

A report shows only what this host knows. Updates that a permanently lost host took with it cannot
be detected.
"""

from typing import NamedTuple


class RecoveryReport(NamedTuple):
    """A failover in which some of the agent's turns may be missing, or arrived late."""

    name: str
    host: str
    """The host that took the agent over."""
    from_host: str
    """The agent's previous host. Empty if it is unknown."""
    from_epoch: int
    """The epoch under which the turns were run."""
    epoch: int
    """The epoch under which the agent continued."""
    turns_recovered: int
    """The number of the last turn whose local updates were found in the failover."""
    turns_late: int
    """The number of later turns that arrived afterwards. Their updates are merged: the newer plain
    value wins and the other goes to the conflict feed, and CRDTs keep both.
    """
    missing: tuple[str, ...]
    """The reachable hosts that did not answer in time, and that the failover skipped."""
    at: float
    """When the report was made, as a Unix timestamp."""
