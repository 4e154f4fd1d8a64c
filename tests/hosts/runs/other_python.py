"""Starts runs on one Python and resumes them on another, for `make test-replay`.

Usage: python -m tests.hosts.runs.other_python OTHER_PYTHON
"""

import asyncio
import subprocess
import sys
import tempfile

import quorate
from quorate.core.wire.port_allocator import free_addresses
from tests.hosts.runs import unchanged

TIMEOUT_S = 300


async def deploy(action, folder, address):
    async with asyncio.timeout(TIMEOUT_S), quorate.Host("a", data=folder, listen=address) as host:
        host.agents.register(unchanged.Clerk)
        host.agents.register(unchanged.Unchanged)
        await host.agents.ready(TIMEOUT_S)
        for name in unchanged.BODIES:
            await getattr(unchanged, action)(host, name)
    print(f"{action}: {len(unchanged.BODIES)} runs on Python {sys.version.split()[0]}")


def main(other):
    for pythons in ((sys.executable, other), (other, sys.executable)):
        with tempfile.TemporaryDirectory() as folder:
            (address,) = free_addresses(1)
            for python, action in zip(pythons, ("start", "resume"), strict=True):
                subprocess.run([python, "-m", __spec__.name, action, folder, address], check=True)


if __name__ == "__main__":
    if len(sys.argv) == 2:
        main(sys.argv[1])
    else:
        asyncio.run(deploy(*sys.argv[1:]))
