"""Compares this checkout with another commit by the paired method.

Each ratio is this checkout's figure divided by the commit's, so less is better. The exit code is 1
if a ratio of CPU times exceeds the limit, and 2 if the commit cannot be measured.
"""

import argparse
import asyncio
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any

from quorate.bench import paired_ratios
from quorate.bench.cases import headline
from quorate.bench.cases.headline import LOADS
from quorate.bench.plan import FULL
from quorate.bench.report.blocks import Table
from quorate.bench.report.figures import cells
from quorate.chaos.process.child import Child
from quorate.chaos.process.errors import ChildFailed

CHECKOUT = Path(__file__).resolve().parents[2]
STEP_WORKER = Path(__file__).with_name("step_worker.py")
TURN_LOADS = {
    "1": {"agents": 1, "callers": 64},
    "1000": {"agents": 1000, "callers": 64},
    "1 caller": {"agents": 1, "callers": 1},
}
STEPS: dict[str, tuple[str, dict[str, Any]]] = {
    "step": ("run", {"method": "sequential"}),
    "gathered step": ("run", {"method": "gather"}),
    "model, 10 KB": ("model", {"kilobytes": 10, "callers": 1, "seconds": 0.5}),
    "model, 100 KB": ("model", {"kilobytes": 100, "callers": 1, "seconds": 1}),
    "first put": ("first_put", {"api": "async"}),
    "first put, sync": ("first_put", {"api": "sync"}),
    **{
        f"{level} {method}, {load}": ("turns", {"cls": cls, "method": method, **sizes})
        for level, cls in (("default", "Sender"), ("eventual", "EventualSender"))
        for method in ("read", "write", "count", "send")
        for load, sizes in TURN_LOADS.items()
    },
}
"""The command of the step worker and its arguments, by the name of the case."""
CPU = "CPU time"
Burst = Callable[[], Awaitable[dict[str, float]]]


def export(commit: str, folder: Path) -> None:
    """Write the files of a commit into a folder.

    Raises:
        subprocess.CalledProcessError: Git does not know the commit.
    """
    git = ["git", "-C", str(CHECKOUT), "archive", "--end-of-options", commit]
    archive = subprocess.run(git, check=True, capture_output=True).stdout
    subprocess.run(["tar", "-x", "-C", str(folder)], input=archive, check=True, capture_output=True)


async def _start(stack: AsyncExitStack, tree: Path, name: str) -> Burst:
    """Start the hosts of a source tree, and return the function that runs one burst of a case."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    if name in STEPS:
        kind, arguments = STEPS[name]
        command = [sys.executable, "-P", str(STEP_WORKER), str(folder / "data"), str(tree), kind]
        child = await Child.start("host", command, log=folder / "stderr", checkout=tree)
        stack.push_async_callback(child.kill)

        async def steps() -> dict[str, float]:
            times = await child.call(kind, **arguments)
            return times if kind == "turns" else {CPU: times}

        return steps
    group = headline.HeadlineGroup()
    group.checkout = tree
    await group.start(folder)
    stack.push_async_callback(group.stop)

    async def load() -> dict[str, float]:
        done = await headline.burst(group, LOADS[name], FULL.burst_s)
        return {CPU: done.cpu_s / done.calls, "p50": paired_ratios.latencies([done])[0]}

    return load


async def compare(baseline: Path, name: str, pairs: int) -> dict[str, paired_ratios.Figure]:
    """Return the ratios of one case: the CPU time, and for a load also the median latency.

    Raises:
        ChildFailed: A host failed, or imported another copy of quorate.
    """
    async with AsyncExitStack() as stack:
        start = partial(_start, stack, name=name)
        sides = {"new": await start(CHECKOUT), "old": await start(baseline)}
        new, old = (await paired_ratios.alternate(sides, pairs)).values()
    return {
        field: paired_ratios.ratio([burst[field] for burst in new], [burst[field] for burst in old])
        for field in new[0]
    }


def main(argv: Sequence[str] | None = None) -> int:
    """Run the comparison and return the exit code."""
    parser = argparse.ArgumentParser("python -m quorate.bench.tools.commits", description=__doc__)
    parser.add_argument("commit", help="the baseline, as git names it")
    parser.add_argument(
        "--only", action="append", choices=[*STEPS, *LOADS], help="by default, both kinds of step"
    )
    parser.add_argument("--pairs", type=int, default=30, help="bursts per version (30)")
    parser.add_argument("--limit", type=float, default=1.15, help="the highest good ratio (1.15)")
    args = parser.parse_args(argv)
    if args.pairs < 2:
        parser.error(f"--pairs must be at least 2, not {args.pairs}")
    rows: list[tuple[str, ...]] = []
    with tempfile.TemporaryDirectory() as folder:
        baseline = Path(folder).resolve()
        try:
            export(args.commit, baseline)
            for name in args.only or ("step", "gathered step"):
                for field, ratio in asyncio.run(compare(baseline, name, args.pairs)).items():
                    verdict = "reached" if round(ratio["value"], 2) <= args.limit else "missed"
                    check = (f"at most {args.limit:g}", verdict) if field == CPU else ("", "")
                    rows.append((f"{name}: {field}", *cells(ratio), *check))
        except subprocess.CalledProcessError as error:
            print(f"{error.cmd[0]} failed: {error.stderr.decode().strip()}", file=sys.stderr)
            return 2
        except ChildFailed as error:
            print(error, file=sys.stderr)
            return 2
    print(Table(("case", "ratio", "quartiles", "limit", "verdict"), rows).text())
    return int(any(limit and verdict != "reached" for *_, limit, verdict in rows))


if __name__ == "__main__":
    sys.exit(main())
