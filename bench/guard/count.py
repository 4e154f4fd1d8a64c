"""Counts the interpreter steps, calls, encodes, frames and commits of one strong write.

The counts are deterministic for a given Python and code, even on a busy machine. They exclude work
in C (cbor2, hashes, copies), which `tools.commits` covers.
"""

import asyncio
import gc
import platform
import sys
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any

from quorate.bench.guard.inprocess_group import CountedGroup
from quorate.bench.guard.virtual_loop import VirtualLoop
from quorate.core.values import codec

VALUE = b"x" * 100
SHAPES = ((1, 40), (64, 6))
"""(writes at once, how many times)"""
WARM_WRITES = 128


class WorkCounter:
    """A context manager that counts the work of the current thread.

    Warm the code up first: Python reports a function's steps only from its second traced call.
    """

    def __init__(self) -> None:
        self.steps = 0
        self.calls = 0
        self.encodes = 0
        self.tasks = 0
        self._encoders: set[CodeType] = {codec.dumps.__code__, codec.encode_value.__code__}
        self._spawner: CodeType = asyncio.BaseEventLoop.create_task.__code__

    def __enter__(self) -> WorkCounter:
        gc.collect()  # finalising the garbage of earlier work would count too
        sys.settrace(self._on_call)
        return self

    def __exit__(self, *_: object) -> None:
        sys.settrace(None)

    def _on_call(self, frame: FrameType, event: str, argument: object) -> Any:
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        self.calls += 1
        self.encodes += frame.f_code in self._encoders
        self.tasks += frame.f_code is self._spawner
        return self._on_step

    def _on_step(self, frame: FrameType, event: str, argument: object) -> Any:
        if event == "opcode":
            self.steps += 1
        return self._on_step


def python_version() -> str:
    """The version that the counts belong to: steps differ between minor versions."""
    return f"{platform.python_implementation()} {'.'.join(platform.python_version_tuple()[:2])}"


def count(extra: Callable[[], object] | None = None) -> dict[str, float]:
    """Return each count per write. `extra` runs with each proposal, to inject a slowdown."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(_count(extra))


async def _count(extra: Callable[[], object] | None) -> dict[str, float]:
    group = CountedGroup(asyncio.get_running_loop())
    group.extra = extra
    found: dict[str, float] = {}
    try:
        leader = await group.start()
        with WorkCounter():
            await group.wave(leader, WARM_WRITES, VALUE)
        for at_once, times in SHAPES:
            frames, sent, commits = group.frames, group.wire_bytes, group.commits
            with WorkCounter() as steps:
                for _ in range(times):
                    await group.wave(leader, at_once, VALUE)
            sums = {
                "steps of the interpreter": steps.steps,
                "calls": steps.calls,
                "encodes": steps.encodes,
                "tasks": steps.tasks,
                "frames": group.frames - frames,
                "bytes on the wire": group.wire_bytes - sent,
                "synced commits": group.commits - commits,
            }
            for name, total in sums.items():
                found[f"{name}, {at_once} at once"] = round(total / (at_once * times), 3)
    finally:
        group.stop()
    return found
