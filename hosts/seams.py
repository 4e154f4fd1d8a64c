"""Where a host touches its machine: clock, dice, network, disk. A test, or the laboratory, may hand
in its own.

The law of this file: a plug and its no-op. Set `host.seams` before `start`; later changes nothing.
"""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from quorate.core.clock import Clock, SystemClock, fresh_random
from quorate.core.storage.faults import NO_FAULTS, StorageFaults
from quorate.core.wire.links import OpenLinks
from quorate.core.wire.mesh import Mesh
from quorate.hosts.agents.model.environment import Probe
from quorate.hosts.agents.placement.probe import SystemProbe
from quorate.hosts.backup.copies import Copies, OpenStores
from quorate.hosts.folder import DataFolder
from quorate.hosts.waking import Waking


class Waker(Protocol):
    """Tells when the process did not run for a while, until it is closed."""

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Seams:
    """Everything of the machine that a host uses."""

    clock: Clock = field(default_factory=SystemClock)
    rng: random.Random = field(default_factory=fresh_random)
    fresh_bytes: Callable[[int], bytes] = os.urandom
    open_mesh: OpenLinks = Mesh
    open_folder: Callable[..., DataFolder] = DataFolder
    """Takes what `DataFolder` takes."""
    make_copies: Callable[[DataFolder, OpenStores], Copies] = Copies
    make_probe: Callable[[], Probe] = SystemProbe
    make_waking: Callable[[asyncio.AbstractEventLoop, Callable[[], object]], Waker] = Waking
    faults: StorageFaults = NO_FAULTS
    """What happens around every commit to the disk."""
