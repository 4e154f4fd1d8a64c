"""Profiles the leader, a follower and the client under one load, with Python's sampling profiler.

python -m quorate.bench.tools.profile "kv.put, 1024"
python -m quorate.bench.tools.profile "Client: get, 64"
"""

import argparse
import asyncio
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from quorate.bench.cases import client_calls, headline
from quorate.bench.runner import data_home
from quorate.bench.systems.quorate_http import QuorateClients
from quorate.bench.workers.usage import cpu_s

ROWS = {
    f"{via}: {call}, {callers}": (via, call, callers) for via, call, callers in client_calls.ROWS
}
SAMPLER = [sys.executable, "-m", "profiling.sampling", "attach", "--all-threads", "--mode=cpu"]


async def profile(name: str, seconds: int, folder: Path) -> None:
    """Run a load once for each process, and print that process's CPU time and profile."""
    group = QuorateClients() if name in ROWS else headline.HeadlineGroup()
    await group.start(folder)
    try:
        leader, pids = await group.leader(), group.pids()
        follower = next(host for host in group.hosts if host != leader)
        sampled = {"leader": pids[leader], "follower": pids[follower]}
        if name in ROWS:
            via, call, callers = ROWS[name]
            sampled["client"] = group.client.pid
            load = client_calls.burst(group, via, call=call, in_flight=callers, seconds=seconds)
        else:
            load = partial(headline.burst, group, headline.LOADS[name], seconds)
        await load()  # the first run also creates what the load needs
        for role, pid in sampled.items():
            before_s = cpu_s(pid)
            with subprocess.Popen([*SAMPLER, f"--duration={seconds}", "--limit=30", str(pid)]):  # noqa: ASYNC220
                done = await load()
            call_us = (cpu_s(pid) - before_s) / done.calls * 1e6
            print(
                f"{role}: {call_us:,.0f} us for each of {done.ops_per_s:,.0f} calls/s", flush=True
            )
    finally:
        await group.stop()


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m quorate.bench.tools.profile")
    parser.add_argument("load", choices=[*headline.LOADS, *ROWS])
    parser.add_argument("--seconds", type=int, default=5, help="for each process (5)")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=data_home()) as data:
        asyncio.run(profile(args.load, args.seconds, Path(data)))
