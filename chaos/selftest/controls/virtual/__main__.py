"""Runs plain PySyncObj under simulated faults, and exits with 0 only if it loses a write.

--seeds 100               stop at the first seed that loses a write
--seed 4 --transcript     print the full transcript of one seed
"""

import argparse
import json
import os
import sys
from collections.abc import Sequence
from dataclasses import asdict

from quorate.chaos.selftest.controls.virtual.run import SECONDS, run_control

MODULE = "quorate.chaos.selftest.controls.virtual"


def main(arguments: Sequence[str]) -> int:
    """Run the command and return its exit code."""
    options = _parser().parse_args(arguments)
    first = options.first_seed if options.seed is None else options.seed
    count = options.seeds if options.seed is None else 1
    broken = 0
    for seed in range(first, first + count):
        report = run_control(seed, options.seconds, print if options.transcript else None)
        if options.json:
            print(json.dumps(asdict(report)))
        else:
            print(f"seed {seed}: {report.verdict}; {report.counts['answered']} writes answered")
        if report.verdict != "broken":
            continue
        broken += 1
        if not options.json:
            print("\n".join(f"    {finding}" for finding in report.findings))
            print(f"replay: PYTHONHASHSEED=0 python -m {MODULE} --seed {seed} --transcript")
        if not options.all:
            break
    return 0 if broken else 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=f"python -m {MODULE}", description="Run seeds of plain PySyncObj."
    )
    parser.add_argument("--seeds", type=int, default=100, help="number of seeds")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--seed", type=int, help="one seed only")
    parser.add_argument("--seconds", type=float, default=SECONDS, help="virtual seconds of faults")
    parser.add_argument("--transcript", action="store_true", help="print every line")
    parser.add_argument("--all", action="store_true", help="do not stop at the first finding")
    parser.add_argument("--json", action="store_true")
    return parser


def _fix_hashes() -> None:
    """Restart the process with fixed string hashes, because PySyncObj iterates over sets."""
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", MODULE, *sys.argv[1:]])


if __name__ == "__main__":
    _fix_hashes()
    sys.exit(main(sys.argv[1:]))
