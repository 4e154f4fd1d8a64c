"""The class that injects each fault of the catalogue into real processes."""

from collections.abc import Mapping
from typing import Final

from quorate.chaos.live.faults import admin_actions, network, processes, storage
from quorate.chaos.live.faults.fault import Fault
from quorate.core.errors import UsageError
from quorate.hosts.settings.config import suggestion

CLASSES: Final[tuple[type[Fault], ...]] = (
    processes.NoFault,
    *(network.Halves, network.Isolate, network.IsolateLeader, network.MajorityRing),
    *(network.Bridge, network.OneWay, network.NonTransitive, network.Flapping),
    *(network.BlackHole, network.Refuse, network.Reset, network.Slow, network.Stall),
    *(network.Narrow, network.Sliced, network.CutAfter),
    *(processes.Kill, processes.Stop, processes.Pause, processes.RestartAll),
    processes.RollingRestart,
    *(
        admin_actions.Compaction,
        admin_actions.Membership,
        admin_actions.Transfer,
        admin_actions.AgentMoves,
        admin_actions.Drain,
    ),
    *(storage.DiskFull, storage.FsyncFails, storage.FsyncSlow, storage.ClockJump),
)
FAULTS: Final[Mapping[str, type[Fault]]] = {fault.name: fault for fault in CLASSES}


def fault_of(name: str) -> type[Fault]:
    """Return the fault called `name`. Raises `UsageError` if there is none."""
    if name not in FAULTS:
        raise UsageError(f"there is no fault {name!r}{suggestion(name, FAULTS)}")
    return FAULTS[name]
