"""One worker process: sending commands, pausing, killing, reading all output, and cleanup."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from quorate.chaos.process.child import Child, python_command
from quorate.chaos.process.environment import child_environment
from quorate.chaos.process.errors import ChildFailed

MODULE = "tests.chaos.live.cluster.small_worker"
SETTINGS: dict[str, Any] = {"host": {"host_id": "a"}}
Lines = list[dict[str, Any]]


def run_with_child(
    scenario: Callable[[Child, Lines], Awaitable[None]],
    tmp_path: Path,
    settings: dict[str, Any] = SETTINGS,
) -> Lines:
    """Run a scenario with a process. Return every line that it printed."""
    events: Lines = []

    async def run() -> None:
        process = await Child.spawn(
            "a", python_command(MODULE, settings), log=tmp_path / "log", on_event=events.append
        )
        try:
            async with asyncio.timeout(300):
                await scenario(process, events)
        finally:
            await process.kill()

    asyncio.run(run())
    return events


def test_a_child_reports_ready_and_answers_requests_until_it_stops(tmp_path: Path) -> None:
    async def scenario(process: Child, events: Lines) -> None:
        assert (await process.wait_ready(300))["pid"] == process.pid
        assert (await process.call("anything"))["do"] == "anything"
        one, two = await asyncio.gather(process.request("one"), process.request("refuse"))
        assert one["ok"] and not two["ok"]
        assert await process.stop() == 0 and not process.alive
        with pytest.raises(ChildFailed, match="is not running"):
            await process.request("anything")

    assert [line["k"] for line in run_with_child(scenario, tmp_path)] == ["ready", *["answer"] * 3]


@pytest.mark.runner(run=run_with_child, forward=["tmp_path"])
async def test_no_answer_within_the_deadline(
    process: Child, events: Lines, /, tmp_path: Path
) -> None:
    await process.wait_ready(300)
    with pytest.raises(ChildFailed, match="did not answer 'silence' within"):
        await process.request("silence", 0.1)
    assert (await process.request("still here"))["ok"]


def test_a_death_in_the_middle_of_a_line_fails_pending_commands(tmp_path: Path) -> None:
    async def scenario(process: Child, events: Lines) -> None:
        await process.wait_ready(300)
        with pytest.raises(ChildFailed, match="ended"):
            await process.request("die")
        assert await process.wait() == -signal.SIGKILL

    assert [line["k"] for line in run_with_child(scenario, tmp_path)] == ["ready"]


@pytest.mark.runner(run=run_with_child, forward=["tmp_path"])
async def test_a_paused_child_answers_only_after_it_is_resumed(
    process: Child, events: Lines, /, tmp_path: Path
) -> None:
    await process.wait_ready(300)
    process.pause()
    with pytest.raises(ChildFailed):
        await process.request("anything", 0.2)
    process.resume()
    assert (await process.request("again"))["ok"]
    process.pause()
    assert await process.terminate() == 7


@pytest.mark.runner({**SETTINGS, "plant": "fails"}, run=run_with_child, forward=["tmp_path"])
async def test_a_failed_start_quotes_the_error_and_the_log(
    process: Child, events: Lines, /, tmp_path: Path
) -> None:
    with pytest.raises(ChildFailed, match=r"it cannot start.*the reason is here"):
        await process.wait_ready(300)


def test_a_stopped_child_ends_with_a_parent_that_is_killed(tmp_path: Path) -> None:
    program = (
        "import asyncio, pathlib, sys\n"
        "from quorate.chaos.process.child import Child, python_command\n"
        "async def main():\n"
        f"    command = python_command({MODULE!r}, {SETTINGS!r})\n"
        "    one = await Child.start('a', command, log=pathlib.Path(sys.argv[1]), timeout_s=300)\n"
        "    one.pause()\n"
        "    print(one.pid, flush=True)\n"
        "    await asyncio.Event().wait()\n"
        "asyncio.run(main())\n"
    )
    parent = subprocess.Popen(
        [sys.executable, "-c", program, str(tmp_path / "log")],
        stdout=subprocess.PIPE,
        env=child_environment(),
    )
    assert parent.stdout is not None
    child = psutil.Process(int(parent.stdout.readline()))
    parent.kill()
    parent.wait()
    wait_for_exit(child)


def test_a_kill_ends_the_whole_process_group(tmp_path: Path) -> None:
    script = """sleep 600 >/dev/null & echo '{"k": "ready", "other": '$!'}'; read line"""

    async def scenario() -> psutil.Process:
        child = await Child.start("a", ["sh", "-c", script], log=tmp_path / "log")
        other = psutil.Process((await child.wait_ready())["other"])
        assert os.getpgid(other.pid) == child.pid
        assert await child.kill() == -signal.SIGKILL
        return other

    wait_for_exit(asyncio.run(scenario()))


@pytest.mark.runner(run=asyncio.run)
async def test_a_child_that_ignores_stop_is_killed(tmp_path: Path) -> None:
    child = await Child.spawn("a", ["sleep", "600"], log=tmp_path / "log")
    with pytest.raises(ChildFailed, match="was not ready within"):
        await child.wait_ready(0.01)
    assert await child.stop(0.01) == -signal.SIGKILL


def wait_for_exit(child: psutil.Process) -> None:
    with suppress(psutil.NoSuchProcess):
        for _ in range(3000):  # an orphan stays a zombie if process 1 does not reap it
            if child.status() == psutil.STATUS_ZOMBIE:
                return
            with suppress(psutil.TimeoutExpired):
                child.wait(0.1)
        pytest.fail("the process is still running")
