"""Every kind of fault: what it affects, its target, its shape, and its name in each back end.

A name is never reused for another fault. The simulator draws from its faults in this order, so
stored seeds depend on it.
"""

from typing import Final, Literal, NamedTuple

from quorate.chaos.faults import partitions

Area = Literal["process", "link", "clock", "disk", "loss", "maintenance"]
Target = Literal["host", "leader"]


class FaultKind(NamedTuple):
    """One kind of fault. A back end that lacks it has no name for it."""

    area: Area
    live: str = ""
    """The name for real processes."""
    virtual: str = ""
    """The name in the simulator."""
    target: Target | None = None
    """The host that the back end chooses first. Otherwise, the fault chooses whom it affects."""
    shape: partitions.Shape = partitions.isolate
    """The links that a fault of links affects. By default, they are those of the target."""


CATALOGUE: Final = (
    FaultKind("process", "none"),
    FaultKind("process", "kill", "kill", "host"),
    FaultKind("process", virtual="kill_leader", target="leader"),
    FaultKind("process", virtual="kill_some"),
    FaultKind("process", "restart-all", "kill_all"),
    FaultKind("process", "pause", "pause", "host"),
    FaultKind("process", virtual="pause_leader", target="leader"),
    FaultKind("process", "stop", target="host"),
    FaultKind("process", "rolling-restart"),
    FaultKind("link", "isolate", "isolate", "host"),
    FaultKind("link", "isolate-leader", "isolate_leader", "leader"),
    FaultKind("link", "halves", shape=partitions.halves),
    FaultKind("link", virtual="halves", shape=partitions.any_split),
    FaultKind("link", "majority-ring", shape=partitions.majority_ring),
    FaultKind("link", "bridge", "bridge", shape=partitions.bridge),
    FaultKind("link", "one-way", "one_way", "host", partitions.one_way),
    FaultKind("link", "non-transitive", "cut_pair", shape=partitions.non_transitive),
    FaultKind("link", "flapping", "flap", "host"),
    FaultKind("link", "black-hole", target="host", shape=partitions.one_peer),
    FaultKind("link", "refuse", target="host"),
    FaultKind("link", "reset", target="host"),
    FaultKind("link", virtual="reset", shape=partitions.all_links),
    FaultKind("link", "slow", "slow", shape=partitions.all_links),
    FaultKind("link", "stall", target="host"),
    FaultKind("link", "narrow", target="host"),
    FaultKind("link", "sliced", shape=partitions.all_links),
    FaultKind("link", "cut-after", target="host"),
    FaultKind("clock", "clock-jump", "clock", "host"),
    FaultKind("disk", "fsync-slow", "slow_disk", "host"),
    FaultKind("disk", "disk-full", "full_disk", "host"),
    FaultKind("disk", "fsync-fails", "failing_disk", "host"),
    FaultKind("loss", virtual="wipe"),
    FaultKind("loss", virtual="put_back"),
    FaultKind("maintenance", "compaction"),
    FaultKind("maintenance", "membership"),
    FaultKind("maintenance", "transfer"),
    FaultKind("maintenance", "agent-moves"),
    FaultKind("maintenance", "drain"),
)
LIVE: Final = {kind.live: kind for kind in CATALOGUE if kind.live}
VIRTUAL: Final = {kind.virtual: kind for kind in CATALOGUE if kind.virtual}
