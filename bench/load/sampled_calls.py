"""Makes individual calls at a slow fixed rate and records how each one ends.

A failed call is recorded by exception type, with the time until it was raised. A trial waits for
all its calls.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from quorate.bench.load.histogram import Histogram, merged


@dataclass(slots=True)
class Trial:
    """The results of one kind of call, in nanoseconds from each call's due time."""

    answered: Histogram = field(default_factory=Histogram)
    errors: dict[str, Histogram] = field(default_factory=dict[str, Histogram])
    """Name of the exception -> how long until it was raised."""

    @property
    def calls(self) -> int:
        return self.answered.count + sum(one.count for one in self.errors.values())

    @property
    def share(self) -> float:
        """The fraction of calls that succeeded, or nan if there were none."""
        return self.answered.count / self.calls if self.calls else float("nan")

    @classmethod
    def of(cls, ends: Iterable[tuple[str, int]]) -> Trial:
        """`ends`: (name of the exception or "", nanoseconds) of each call."""
        sorted_out: dict[str, list[int]] = {}
        for kind, took_ns in ends:
            sorted_out.setdefault(kind, []).append(took_ns)
        answered = Histogram.of(sorted_out.pop("", ()))
        return cls(answered, {kind: Histogram.of(each) for kind, each in sorted_out.items()})

    def to_json(self) -> dict[str, Any]:
        return {
            "answered": self.answered.to_json(),
            "errors": {kind: one.to_json() for kind, one in self.errors.items()},
        }

    @classmethod
    def from_json(cls, row: dict[str, Any]) -> Trial:
        errors = {str(kind): Histogram.from_json(one) for kind, one in row["errors"].items()}
        return cls(Histogram.from_json(row["answered"]), errors)


def together(trials: Iterable[Trial]) -> Trial:
    """Merge trials into one."""
    parts = list(trials)
    kinds = sorted({kind for part in parts for kind in part.errors})
    return Trial(
        merged(part.answered for part in parts),
        {kind: merged(p.errors[kind] for p in parts if kind in p.errors) for kind in kinds},
    )


async def trial(call: Callable[[int], Awaitable[object]], *, per_s: float, seconds: float) -> Trial:
    """Start `per_s` independent calls per second for `seconds`, and wait for all of them."""
    first = time.monotonic_ns()
    ends: list[tuple[str, int]] = []

    async def one(number: int, due_ns: int) -> None:
        since, kind = min(due_ns, time.monotonic_ns()), ""
        try:
            await call(number)
        except Exception as error:
            kind = type(error).__name__
        ends.append((kind, time.monotonic_ns() - since))

    async with asyncio.TaskGroup() as tasks:
        for number in range(max(1, round(per_s * seconds))):
            due_ns = first + round(number / per_s * 1e9)
            if (early_ns := due_ns - time.monotonic_ns()) > 0:
                await asyncio.sleep(early_ns / 1e9)
            tasks.create_task(one(number, due_ns))
    return Trial.of(ends)
