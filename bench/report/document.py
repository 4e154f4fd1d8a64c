"""Builds the whole report of a run: the machine, the systems, the sections and the ratios."""

from typing import Any

from quorate.bench.cases import QUESTIONS
from quorate.bench.report.blocks import Block, Lines
from quorate.bench.report.figures import figures_table
from quorate.bench.report.sections import sections

LOAD_QUIET_RATIO = 0.25
"""The load average per core up to which a machine counts as idle."""


def report(result: dict[str, Any]) -> list[Block]:
    """Return the report of a result file. Benchmarks and figures that it lacks are omitted."""
    blocks: list[Block] = [
        Lines(_machine(result)),
        Lines(_systems(result)),
        *sections(result["results"], result["systems"]),
        *(Lines([f"FAILED {question}: {error}"]) for question, error in result["failed"].items()),
    ]
    if removed := sorted(result["results"].keys() - {*QUESTIONS, "tradeoffs", "figures"}):
        blocks.append(Lines([f"Not shown, because this release lacks them: {', '.join(removed)}"]))
    if result["interrupted"]:
        blocks.append(Lines(["INTERRUPTED: the run stopped early, so this report is incomplete."]))
    return [*blocks, figures_table(result["results"].get("figures", {}))]


def was_busy(machine: dict[str, Any]) -> bool:
    """Return whether the machine had other work when the run began."""
    return machine["load_average"] > LOAD_QUIET_RATIO * (machine["cores"] or 1)


def _machine(result: dict[str, Any]) -> list[str]:
    machine: dict[str, Any] = result["machine"]
    disk, alone = machine["disk"], machine["lmdb"]
    libraries = ", ".join(f"{name} {v}" for name, v in machine["libraries"].items() if v)
    lines = [
        f"quorate bench, {result['plan']['mode']}: {result['plan']['repetitions']} repetitions of "
        f"{result['plan']['seconds']:g} s, {result['began_at']}, commit {result['commit'] or '-'}",
        f"machine: {machine['cpu'] or 'unknown'}, {machine['cores']} cores, "
        f"{(machine['memory_bytes'] or 0) / 1e9:.0f} GB, Linux {machine['kernel']}, "
        f"{machine['filesystem']}, load {machine['load_average']:.1f} at the start",
        f"software: {machine['python']}, {libraries}",
        f"disk: fdatasync of 4 KiB p50 {disk['fdatasync_4k_p50_us']:.0f} us, "
        f"p99 {disk['fdatasync_4k_p99_us']:.0f} us; py-lmdb alone, one synced put: "
        f"p50 {alone['commit_p50_us']:.0f} us, {alone['commits_per_s']:,.0f} commits/s",
    ]
    overhead = ", ".join(
        f"{ns / 1000:.2f} us with {n} in flight" for n, ns in result["overhead_ns"].items()
    )
    if result["sync_us"]:
        lines.append(
            "disk during the run, before each start: fdatasync p50 "
            f"{min(result['sync_us']):.0f} to {max(result['sync_us']):.0f} us"
        )
    if overhead:
        lines.append(f"load generator alone: {overhead} (closed loop)")
    if was_busy(machine):
        lines.append("NOISY: the machine was not idle when the run began.")
    return lines


def _systems(result: dict[str, Any]) -> list[str]:
    lines: list[str] = []
    for name, system in result["systems"].items():
        if "missing" in system:
            lines.append(f"{name}: skipped: {system['missing']}")
            continue
        lines.append(f"{name}: {system['durable']}")
        lines += [f"    {key}: {value}" for key, value in system["configuration"].items()]
        if name in result.get("lost", {}):
            lines.append(f"    FAILED: {result['lost'][name]}")
    return lines
