"""Profiles one host while its agents are under load.

    python -m quorate.bench.tools.agent_profile "remote ask, 200 callers on all hosts"

py-spy samples one of three hosts, by default a calling one. Costs are per operation completed
during sampling, and exclude the work of the other hosts.
"""

from __future__ import annotations

import argparse
import asyncio
from pathlib import Path
from typing import Any

from quorate.bench.cases import agents_calls, agents_delivery, agents_state
from quorate.bench.systems.quorate_agents import AgentGroup
from quorate.bench.tools.profiler import report, running, sample, window

CASES: dict[str, Any] = {
    case.name: case
    for case in (*agents_calls.CASES, *agents_state.CASES, *agents_delivery.CASES)
    if case[1] != "stored"
}


async def profile(name: str, host: str, seconds: float, keep: Path | None) -> str:
    """Run the load of a case with py-spy on `host`; returns Markdown."""
    case = CASES[name]
    group = AgentGroup()
    async with running(group):
        made = await group.make("echo")
        if isinstance(case, agents_calls.Case):
            op, names = "ask", agents_calls.names_of(case, made)
        else:
            op, names = case.op, {each: made[each] for each in list(made)[: case.callers]}
        load = group.load_agents(op, names, case.callers, window(seconds))
        done, recordings = await sample(load, {host: group.pids()[host]}, seconds)
    if keep is not None:
        await asyncio.to_thread(keep.write_text, recordings[host].stacks)
    title = (
        f"{name}, host {host}: {done.ops_per_s:,.0f}/s, "
        f"p50 {done.latency.percentile(50) / 1e3:.0f} us, {done.errors} errors {done.error}"
    )
    return report(title, recordings, done.ops_per_s * seconds)


def main() -> None:
    parser = argparse.ArgumentParser("python -m quorate.bench.tools.agent_profile")
    parser.add_argument("case", choices=list(CASES))
    parser.add_argument("--host", default="a", choices=["a", "b", "c"])
    parser.add_argument("--seconds", type=float, default=6.0)
    parser.add_argument("--keep", type=Path, metavar="FILE", help="also save the folded stacks")
    options: Any = parser.parse_args()
    print(asyncio.run(profile(options.case, options.host, options.seconds, options.keep)))


if __name__ == "__main__":
    main()
