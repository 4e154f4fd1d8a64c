"""`quorate run check`: replay the open runs of a cluster or a backup file against new code."""

import argparse
import sys
from collections import defaultdict
from contextlib import redirect_stdout
from dataclasses import asdict
from pathlib import Path
from tempfile import TemporaryDirectory

from quorate.hosts.cli.backup import download
from quorate.hosts.cli.client import AdminClient
from quorate.hosts.cli.deploy_check.backup_runs import snapshot_of
from quorate.hosts.cli.deploy_check.check import Report, RunCheck
from quorate.hosts.operations.formatting.escaping import echo, json_text, line

EXAMPLE_RUNS_MAX = 3


async def run(args: argparse.Namespace, client: AdminClient) -> int:
    """Print the report and return the exit code. Raises `Problem`, `QuorateError`."""
    # The application's output must not mix with the report.
    with redirect_stdout(sys.stderr), TemporaryDirectory(prefix="quorate-check-") as folder:
        check = RunCheck(args.agents, activate=args.activate)
        file = args.backup
        if file is None:
            file = Path(folder, "backup")
            await download(client, file)
        with snapshot_of(file) as snapshot:
            report = await check.of(snapshot)
    echo(json_text(asdict(report)) if args.json else _text(report))
    return int(bool(report.suspended or (args.strict and report.not_checked)))


def _text(report: Report) -> str:
    lines = [
        f"would be suspended: {run.id} ({run.agent}, {run.method}): {run.reason}"
        for run in report.suspended
    ]
    lines += [f"warning: {run.id}: {run.reason}" for run in report.warnings]
    by_reason = defaultdict[str, list[str]](list)
    for run in report.not_checked:
        by_reason[run.reason].append(run.id)
    for reason, ids in by_reason.items():
        more = len(ids) - EXAMPLE_RUNS_MAX
        shown = ", ".join(ids[:EXAMPLE_RUNS_MAX]) + (f" and {more} more" if more > 0 else "")
        lines.append(f"not checked: {shown}: {reason}")
    summary = (
        f"runs: {report.passed} can be replayed, {len(report.suspended)} would be suspended, "
        f"{len(report.not_checked)} not checked"
    )
    return "\n".join(map(line, (*lines, *report.notes, summary)))
