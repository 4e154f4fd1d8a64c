"""The benchmark process that embeds one quorate host and runs a set of commands on it.

The host has default settings. The harness starts the process with
`python -m quorate.bench.workers MODULE:CLASS '{"id", "data", "listen", "peers"}'`. The class is
`HostCommands` or a subclass, and only its own module is imported.
"""

import json
import pkgutil
import sys
from typing import Any

import quorate
from quorate.bench.workers.kv_commands import HostCommands
from quorate.chaos.process.worker import handlers_of, serve
from quorate.hosts.settings.loop import run as run_loop


async def main(command_set: type[HostCommands], settings: dict[str, Any]) -> None:
    """Run one host until the harness sends `stop` or exits."""
    async with quorate.Host(settings.pop("id"), **settings) as host:
        await serve(handlers_of(command_set(host)))


if __name__ == "__main__":
    run_loop(main(pkgutil.resolve_name(f"{__package__}.{sys.argv[1]}"), json.loads(sys.argv[2])))
