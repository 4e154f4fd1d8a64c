"""Samples hosts under load with py-spy, for `profile` and `store_profile`.

A function's share of the active samples, multiplied by the process's CPU time, gives its
microseconds per operation. `py-spy` must be on PATH or next to this Python.
"""

from __future__ import annotations

import asyncio
import re
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncGenerator, Coroutine
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from quorate.bench.load.closed_loop import Load
from quorate.bench.plan import FULL
from quorate.bench.report.blocks import Block, Heading, Prose, Table, as_markdown
from quorate.bench.runner import data_home
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.bench.workers.usage import cpu_s

RATE_PER_S = 250
ROWS = 40
CALLER_FRAMES = 4
FRAME = re.compile(r"^(?P<name>.+) \((?P<file>[^:]+?)(?::\d+)?\)$")


@dataclass(slots=True)
class Shares:
    """Samples per function, out of py-spy's raw format: `a;b;c count`."""

    own: Counter[str] = field(default_factory=Counter[str])
    """Samples by innermost call, named by the last three frames with the innermost first."""
    whole: Counter[str] = field(default_factory=Counter[str])
    """Samples by function, including its callees."""
    total: int = 0


def shares(raw: str) -> Shares:
    """Count the samples of a recording."""
    found = Shares()
    for line in raw.splitlines():
        stack, _, count = line.rpartition(" ")
        if not stack or not count.isdigit():
            continue
        frames = [_function(frame) for frame in stack.split(";")]
        found.own[" < ".join([frames[-1], *map(_bare, frames[-2:-CALLER_FRAMES:-1])])] += int(count)
        for frame in set(frames):
            found.whole[frame] += int(count)
        found.total += int(count)
    return found


def _bare(frame: str) -> str:
    return frame.partition(" (")[0]


def _function(frame: str) -> str:
    found = FRAME.match(frame)
    if found is None:
        return frame
    path = found["file"].split("site-packages/")[-1]
    return f"{found['name']} ({re.sub(r'^.*/(?=quorate/|lib/python)', '', path)})"


class Recording(NamedTuple):
    """The folded stacks of one process, and the CPU time that it used while they were sampled."""

    stacks: str
    used_s: float


def _py_spy() -> str:
    """Return the path of py-spy, or exit with a line that says how to install it."""
    found = shutil.which("py-spy") or shutil.which("py-spy", path=Path(sys.executable).parent)
    if found is None:
        sys.exit("profiling needs py-spy: pip install py-spy")
    return found


@asynccontextmanager
async def running(group: QuorateGroup) -> AsyncGenerator[None]:
    """Start the hosts of `group` in a temporary folder, and remove both afterwards."""
    _py_spy()
    folder = Path(tempfile.mkdtemp(prefix="quorate-profile-", dir=data_home()))
    try:
        await group.start(folder)
        yield
    finally:
        await group.stop()
        shutil.rmtree(folder, ignore_errors=True)


def window(seconds: float) -> dict[str, float]:
    """Return the warm-up and the duration of a load that outlasts `seconds` of sampling."""
    return {"warmup_s": FULL.warmup_s, "seconds": seconds + 1}


async def sample(
    load: Coroutine[Any, Any, Load], pids: dict[str, int], seconds: float
) -> tuple[Load, dict[str, Recording]]:
    """Run a load, and sample processes once it has warmed up.

    Args:
        load: The load, which must last for `window(seconds)`.
        pids: The processes to sample, by the name to show in the report.
        seconds: How long to sample.

    Returns:
        The result of the load, and the recording of each process.
    """
    task = asyncio.create_task(load)
    try:
        await asyncio.sleep(FULL.warmup_s)
        recordings = await asyncio.gather(*(_record(pid, seconds) for pid in pids.values()))
        return await task, dict(zip(pids, recordings, strict=True))
    finally:
        task.cancel()


async def _record(pid: int, seconds: float) -> Recording:
    with tempfile.TemporaryDirectory(prefix="quorate-samples-") as folder:
        out = Path(folder) / "samples"
        before_s = cpu_s(pid)
        process = await asyncio.create_subprocess_exec(
            _py_spy(),
            "record",
            *("--pid", str(pid), "--format", "raw", "--rate", str(RATE_PER_S)),
            *("--duration", str(int(seconds)), "--output", str(out), "--nonblocking"),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
        )
        try:
            await asyncio.wait_for(process.wait(), seconds + 30)
        finally:
            if process.returncode is None:
                process.kill()
        return Recording(out.read_text(), cpu_s(pid) - before_s)


def report(title: str, recordings: dict[str, Recording], ops: float) -> str:
    """Return Markdown that attributes each process's CPU time for `ops` operations to functions."""
    blocks: list[Block] = [Heading(title)]
    for name, recording in recordings.items():
        found = shares(recording.stacks)
        us_per_op = recording.used_s * 1e6 / max(1.0, ops)
        cost = f"{us_per_op:.1f} us of processor time per operation ({found.total} samples)"
        blocks += [
            Heading(f"{name}: {cost}", level=3),
            Prose(["Own time:"]),
            _table(found.own, found.total, us_per_op),
            Prose(["With callees:"]),
            _table(found.whole, found.total, us_per_op),
        ]
    return as_markdown(blocks)


def _table(counts: Counter[str], total: int, us_per_op: float) -> Table:
    rows = [
        (f"{100 * count / total:.1f}", f"{us_per_op * count / total:.2f}", f"`{name}`")
        for name, count in counts.most_common(ROWS)
    ]
    return Table(("%", "us/op", "function"), rows, left=(2,))
