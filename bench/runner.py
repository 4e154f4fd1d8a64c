"""Finds the available systems, runs the benchmarks and collects the result.

A failed benchmark is recorded and the run continues. An interrupted run keeps its results. The
run's processes and folders are always removed.
"""

import asyncio
import contextlib
import dataclasses
import os
import random
import selectors
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Coroutine, Mapping
from pathlib import Path
from typing import Any

from quorate.bench import machine_info
from quorate.bench.cases import AGENT_OPS, QUESTIONS, about_agents, measures
from quorate.bench.cases.context import Ask, Context
from quorate.bench.load.closed_loop import overhead_ns
from quorate.bench.plan import Plan
from quorate.bench.results_file import SCHEMA
from quorate.bench.systems import AGENT_SYSTEMS, SYSTEMS
from quorate.bench.systems.agent_system import AgentSystem
from quorate.bench.systems.base import Missing, System
from quorate.bench.systems.proxied_links import ProxiedLinks

QUESTION_WITHIN_S = 3600.0
SEED = 20
INTERRUPTED = 130


async def run(
    *,
    plan: Plan,
    questions: list[str],
    systems: list[str],
    data: Path | None,
    command: str,
    echo: Callable[[str], None],
    asks: Mapping[str, Ask] = QUESTIONS,
) -> dict[str, Any]:
    """Run the benchmarks, which `asks` has by name, and return the result document.

    Missing programs are reported before the first benchmark starts.
    A cancelled run returns its partial results, with `interrupted` set.
    """
    folder = Path(tempfile.mkdtemp(prefix="quorate-bench-", dir=data or data_home()))
    began = time.time()
    result: dict[str, Any] = {
        "schema": SCHEMA,
        "command": command,
        "commit": _commit(),
        "began_at": time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(began)),
        "plan": dataclasses.asdict(plan),
        "machine": machine_info.record(folder, min(machine_info.PROBE_S, plan.seconds)),
        "overhead_ns": {},
        "systems": {},
        "results": {},
        "failed": {},
        "lost": {},
        "sync_us": [],
        "interrupted": False,
    }
    try:
        questions = _possible(questions, result, echo)
        here = await _systems_here(systems, questions, result, echo)
        ops = {AGENT_OPS[question] for question in questions if about_agents(question)}
        agents = await _agent_systems_here(systems, ops, result, echo)
        for n in plan.in_flight:
            result["overhead_ns"][str(n)] = await overhead_ns(n, min(0.3, plan.seconds))
        rng = random.Random(SEED)
        context = Context(
            *(plan, here, agents, folder, echo, rng, result["results"], result["sync_us"]),
            lost=result["lost"],
        )
        await _ask_all(context, {name: asks[name] for name in questions}, result)
    except asyncio.CancelledError:
        result["interrupted"] = True
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    result["load_average_after"] = os.getloadavg()[0]
    result["seconds"] = round(time.time() - began, 1)
    return result


def until_interrupted(
    running: Coroutine[Any, Any, dict[str, Any]],
    new_loop: Callable[[], asyncio.AbstractEventLoop] | None = None,
) -> dict[str, Any]:
    """Complete a `run` in a task that Ctrl-C and SIGTERM cancel, so that it can clean up."""

    async def main() -> dict[str, Any]:
        task = asyncio.create_task(running)
        for number in (signal.SIGINT, signal.SIGTERM):
            with contextlib.suppress(NotImplementedError, RuntimeError):
                asyncio.get_running_loop().add_signal_handler(number, task.cancel)
        return await task

    with asyncio.Runner(loop_factory=new_loop) as runner:
        return runner.run(main())


def precise_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop for relays, whose delays epoll would round up to whole milliseconds."""
    return asyncio.SelectorEventLoop(selectors.SelectSelector())


def exit_code(result: dict[str, Any]) -> int:
    """Return 130 if the run was interrupted, 1 if a benchmark failed, and otherwise 0."""
    return INTERRUPTED if result["interrupted"] else 1 if result["failed"] else 0


def _possible(
    questions: list[str], result: dict[str, Any], echo: Callable[[str], None]
) -> list[str]:
    """Return the benchmarks that can run here, and record in the result why another cannot."""
    if "realistic" in questions and not shutil.which("cc"):
        result["results"]["realistic"] = {"missing": "its slow disk needs a C compiler, `cc`"}
        questions = [question for question in questions if question != "realistic"]
    try:
        if "overload" in questions:
            ProxiedLinks.check()
    except Missing as missing:
        result["results"]["overload"] = {"missing": str(missing), "rows": []}
        echo(f"overload is skipped: {missing}")
        return [question for question in questions if question != "overload"]
    return questions


async def _ask_all(context: Context, asks: Mapping[str, Ask], result: dict[str, Any]) -> None:
    for question, ask in asks.items():
        began = time.monotonic()
        try:
            async with asyncio.timeout(QUESTION_WITHIN_S):
                await ask(context)
        except Exception as error:
            result["failed"][question] = f"{type(error).__name__}: {error}"
            context.echo(f"{question} FAILED: {type(error).__name__}: {error}")
        result.setdefault("seconds_each", {})[question] = round(time.monotonic() - began)


async def _systems_here(
    names: list[str], questions: list[str], result: dict[str, Any], echo: Callable[[str], None]
) -> list[type[System]]:
    """Return the available systems, and record in the result why the others are missing."""
    here: list[type[System]] = []
    for name in names:
        kind = SYSTEMS.get(name)
        if kind is None or not any(measures(question, kind) for question in questions):
            continue
        if not await _is_here(kind, result, echo):
            continue
        here.append(kind)
        result["systems"][name] = {
            "durable": kind.durable,
            "synced": kind.synced,
            "marks": kind.marks,
            "configuration": kind.configuration(),
        }
    return here


async def _agent_systems_here(
    names: list[str], ops: set[str], result: dict[str, Any], echo: Callable[[str], None]
) -> list[type[AgentSystem]]:
    """Like `_systems_here`, for agents. A system of both kinds has one entry in the result."""
    here: list[type[AgentSystem]] = []
    for name in names:
        kind = AGENT_SYSTEMS.get(name)
        if kind is None or ops.isdisjoint(kind.ops) or not await _is_here(kind, result, echo):
            continue
        here.append(kind)
        row = result["systems"].setdefault(
            name, {"durable": kind.durable, "synced": kind.synced, "configuration": {}}
        )
        row["configuration"] |= kind.agent_configuration()
    return here


async def _is_here(
    kind: type[System | AgentSystem], result: dict[str, Any], echo: Callable[[str], None]
) -> bool:
    try:
        await asyncio.to_thread(kind.check)
    except Missing as missing:
        result["systems"][kind.name] = {"missing": str(missing)}
        echo(f"{kind.name} is not measured: {missing}")
        return False
    return True


def data_home() -> Path:
    """Return the temporary folder, or the current folder if that one is in memory.

    Syncs must reach a real disk.
    """
    temporary = Path(tempfile.gettempdir())
    return (
        Path.cwd()
        if machine_info.filesystem(temporary) in machine_info.MEMORY_FILESYSTEMS
        else temporary
    )


def _commit() -> str | None:
    try:
        return subprocess.run(
            ["git", "describe", "--always", "--dirty"],
            cwd=Path(__file__).parent,
            check=True,
            capture_output=True,
            text=True,
            timeout=10,
        ).stdout.strip()
    except OSError, subprocess.SubprocessError:
        return None
