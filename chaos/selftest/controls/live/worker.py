"""The worker process for a plain PySyncObj node and its clients.

It uses the same protocol as `quorate.chaos.live.cluster.worker`, but supports no in-process faults.
"""

import asyncio
import json
import sys
from contextlib import suppress
from typing import Any, cast

from quorate.chaos.live.cluster.worker import Answer, LabWorker, tell_error
from quorate.chaos.process.worker import Command
from quorate.chaos.selftest.controls.live.host import ControlHost
from quorate.chaos.workloads.catalogue import workload_of
from quorate.core.errors import QuorateError, UsageError
from quorate.hosts.node.host import Host
from quorate.hosts.settings.loop import run as run_loop


class ControlWorker(LabWorker):
    """A worker whose host is a `ControlHost`."""

    def __init__(self, host: ControlHost, workload: Any, settings: Answer) -> None:
        super().__init__(cast("Host", host), workload, settings)
        self._control = host

    async def fault(self, command: Command) -> Answer:
        match command.get("which"):
            case "counters":
                return self._control.counters()
            case "heal":
                return {}
            case other:
                raise UsageError(f"plain PySyncObj does not support the fault {other!r}")


async def main(settings: Answer) -> int:
    """Run the node until it is told to stop."""
    workload = workload_of(str(settings.get("workload", "")))
    host = ControlHost(**settings["host"])
    await host.start()
    try:
        worker = ControlWorker(host, workload, settings)
        with suppress(asyncio.CancelledError):
            await worker.serve()
    except QuorateError as error:
        tell_error("host", f"{type(error).__name__}: {error}")
        return 1
    finally:
        await host.stop()
    return 0


if __name__ == "__main__":
    sys.exit(run_loop(main(json.loads(sys.argv[1]))))
