"""Chaos tests and the simulator: inject faults into a cluster and check the recorded history."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quorate.chaos.live.runner.options import RunResult


async def run(**options: Any) -> RunResult:
    """Run one chaos test against real host processes behind Toxiproxy.

    Args:
        **options: The fields of `quorate.chaos.live.runner.options.RunOptions`, such as
            `workload`, `nemesis`, `hosts`, `seconds` and `seed`. The extra option `say` is a
            function that receives each progress line.

    Returns:
        The result. Only the verdict `held` is a pass. If the test harness itself fails, the reason
        is in the result's `notes`.

    Raises:
        UsageError: An option is invalid, or names an unknown workload or fault.

    Example:
        ```python
        from quorate import chaos

        async def check_registers() -> None:
            result = await chaos.run(workload="register", nemesis="isolate-leader", seconds=20)
            assert result.verdict == "held", result.text()
        ```
    """
    from quorate.chaos.live.runner.options import RunOptions
    from quorate.chaos.live.runner.progress import quiet
    from quorate.chaos.live.runner.runner import run as run_one

    echo = options.pop("say", quiet)
    return await run_one(RunOptions(**options), echo)
