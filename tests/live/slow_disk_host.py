"""`quorate host` with a disk whose syncs are slow between SIGUSR1 and SIGUSR2."""

import asyncio
import signal
import sys
import uuid
from dataclasses import replace

from quorate import Agent
from quorate.core.storage.faults import SwitchedFaults
from quorate.hosts.cli import host as command
from quorate.hosts.cli.main import main
from quorate.hosts.node.host import Host

SYNC_S = 3.0
AGENT = "tests.live.slow_disk_host:Recorder"


class Recorder(Agent):
    """Makes a strong write in each call."""

    activation = ""

    async def record(self) -> list[str]:
        """Return the host, and an ID that changes whenever the agent is activated again."""
        self.activation = self.activation or uuid.uuid4().hex
        await self.state.put("activation", self.activation, consistency="strong")
        return [self.host_id, self.activation]


class SlowDiskHost(Host):
    async def start(self) -> None:
        disk = SwitchedFaults()
        self.dependencies = replace(self.dependencies, faults=disk)
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGUSR1, setattr, disk, "delay_s", SYNC_S)
        loop.add_signal_handler(signal.SIGUSR2, setattr, disk, "delay_s", 0.0)
        await super().start()
        self.agents.register(AGENT)


if __name__ == "__main__":
    command.Host = SlowDiskHost
    sys.exit(main())
