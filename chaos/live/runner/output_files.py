"""The files that are written at the end of a test."""

import platform
from contextlib import suppress
from dataclasses import replace
from importlib.metadata import PackageNotFoundError, version
from typing import Any

from quorate.chaos.live.runner.folder import RunFolder
from quorate.chaos.live.runner.options import RunOptions, RunResult
from quorate.chaos.patches import bug_name
from quorate.chaos.report.outages import with_costs
from quorate.chaos.report.page import REPORT, save_page
from quorate.chaos.report.run_data import read_folder
from quorate.core.version import VERSION

PACKAGES = ("pysyncobj", "lmdb", "cbor2", "uvloop")


def body_of(options: RunOptions, result: RunResult, more: dict[str, Any]) -> dict[str, Any]:
    """Return the contents of `run.json`."""
    return {
        "verdict": result.verdict,
        "workload": options.workload,
        "nemesis": options.nemesis,
        "seed": options.seed,
        "hosts": list(options.host_ids),
        "options": options.as_dict() | {"plant": bug_name(options.plant)},
        "command": options.command(),
        "versions": versions(),
        "operations": result.operations,
        "per_s": round(result.per_s, 1),
        "faults": result.faults,
        "interrupted": result.interrupted,
        "notes": result.notes,
        "outages": [one.as_dict() for one in result.outages],
        "expectations": result.expectations,
        "report": result.report and str(result.report),
        **more,
        "verdicts": [verdict.as_dict() for verdict in result.verdicts],
    }


def versions() -> dict[str, str]:
    """Return the versions of quorate, Python, the system and the main dependencies."""
    found = {"quorate": VERSION, "python": platform.python_version(), "system": platform.platform()}
    for name in PACKAGES:
        with suppress(PackageNotFoundError):
            found[name] = version(name)
    return found


def conclude(
    folder: RunFolder, options: RunOptions, result: RunResult, more: dict[str, Any]
) -> RunResult:
    """Write `run.json` and the report, and return the result with its outages and report."""
    folder.result(body_of(options, result, more))  # the verdict is kept even if the rest fails
    record = read_folder(folder.path)
    result = replace(
        result,
        outages=with_costs(record),
        report=folder.path / REPORT if options.report else None,
    )
    folder.result(body_of(options, result, more))
    if options.report:
        save_page(record, folder.path)
    return result
