"""Chaos tests and the simulator: inject faults into a cluster and check the recorded history."""

from typing import Any

from quorate.chaos.process.records import append
lazy from quorate.chaos.live.runner.options import RunOptions, RunResult
lazy from quorate.chaos.live.runner.progress import quiet
lazy from quorate.chaos.live.runner.runner import run as run_one


def record(name: str, /, **fields: Any) -> None:
    """Record what the program has done, for the expectations of an experiment.

    Outside an experiment, the call does nothing. It can be made from any thread.

    Args:
        name: The name by which expectations refer to the record.
        **fields: JSON values. The built-in expectations read `token`, `shard`, `sent` and `seen`.

    Raises:
        UsageError: In an experiment, the name is not a string, or a field is not JSON.

    Example:
        ```python
        from quorate import chaos

        chaos.record("reports", token=7)
        ```
    """
    append(name, fields)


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
    echo = options.pop("say", quiet)
    return await run_one(RunOptions(**options), echo)
