"""The injection points for a host's clock, randomness, network and disk.

Tests and the simulator replace them by setting `host.dependencies` before `start`. Later changes
have no effect.
"""

import asyncio
import os
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from quorate.core.storage.faults import NO_FAULTS, StorageFaults
from quorate.core.system.clock import Clock, SystemClock, fresh_random
from quorate.core.wire.mesh import Mesh
from quorate.core.wire.mesh_interface import LinksFactory
from quorate.hosts.agents.model.context import Probe
from quorate.hosts.agents.placement.load import SystemProbe
from quorate.hosts.node.datadir.folder import DataFolder
from quorate.hosts.node.runtime.database_copies import Copies
from quorate.hosts.node.stalls.suspend_detector import SuspendDetector
from quorate.hosts.node.stores.stores import Stores


class Waker(Protocol):
    """Reports that the process was suspended, until it is closed."""

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class HostDependencies:
    """The operating system services that a host uses."""

    clock: Clock = field(default_factory=SystemClock)
    rng: random.Random = field(default_factory=fresh_random)
    fresh_bytes: Callable[[int], bytes] = os.urandom
    open_mesh: LinksFactory = Mesh
    open_folder: Callable[..., DataFolder] = DataFolder
    """Takes the same arguments as `DataFolder`."""
    make_copies: Callable[[DataFolder, Stores], Copies] = Copies
    make_probe: Callable[[], Probe] = SystemProbe
    make_waking: Callable[[asyncio.AbstractEventLoop, Callable[[], object]], Waker] = (
        SuspendDetector
    )
    faults: StorageFaults = NO_FAULTS
    """Hooks around every disk commit, for fault injection."""
