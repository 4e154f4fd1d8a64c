"""Measures every published figure in one run, for `python -m quorate.bench.report.publish`.

The exit code is that of `quorate bench run`.
"""

import argparse
import sys
from functools import partial
from typing import Any

from quorate.bench import results_file
from quorate.bench.cases import QUESTIONS, tradeoffs
from quorate.bench.plan import PUBLISHED
from quorate.bench.report.blocks import as_text
from quorate.bench.report.document import report
from quorate.bench.report.publish import BENCHMARKS, RESULT
from quorate.bench.runner import exit_code, precise_loop, run, until_interrupted
from quorate.bench.systems import LANGGRAPH

COMMAND = "python -m quorate.bench.measure"
SYSTEMS = [
    *("quorate", "etcd", "redis", "redis-waitaof", "celery", "celery-quorate", "dbos-postgres"),
    *("quorate-client", "etcd-python", "bare"),
    *(kind.name for kind in LANGGRAPH),
]
TRADEOFFS = tradeoffs.Settings(repetitions=2)


def repaired(old: dict[str, Any], new: dict[str, Any]) -> dict[str, Any]:
    """Return the run `old`, with the benchmarks that `new` repeated replaced."""
    results = old["results"] | new["results"]
    results["figures"] = old["results"].get("figures", {}) | new["results"].get("figures", {})
    failed = {name: error for name, error in old["failed"].items() if name not in new["results"]}
    setup = {"commit": new["commit"], "python": new["machine"]["python"]}
    repeats = dict.fromkeys(sorted(new["results"].keys() - {"figures"}), setup)
    load_average = max(run["machine"]["load_average"] for run in (old, new))
    return old | {
        "repeats": old.get("repeats", {}) | repeats,
        "machine": old["machine"] | {"load_average": load_average},
        "results": results,
        "systems": old["systems"] | new["systems"],
        "failed": failed | new["failed"],
        "interrupted": new["interrupted"],
    }


def main(arguments: list[str] | None = None) -> int:
    """Measure, print the report and write the result file. Return the exit code."""
    parser = argparse.ArgumentParser(COMMAND, description="Measure every published figure.")
    parser.add_argument(
        "--again",
        action="append",
        choices=BENCHMARKS,
        help="repeat only this benchmark, for example after a failure, and keep the others",
    )
    again = parser.parse_args(arguments).again
    try:
        old = results_file.read(RESULT) if again else None
    except results_file.WrongResult as error:
        parser.error(str(error))
    running = run(
        plan=PUBLISHED,
        questions=again or list(BENCHMARKS),
        systems=SYSTEMS,
        data=None,
        command=COMMAND,
        echo=partial(print, file=sys.stderr, flush=True),
        asks=QUESTIONS | {"tradeoffs": partial(tradeoffs.ask, TRADEOFFS)},
    )
    result = until_interrupted(running, precise_loop)
    results_file.write(RESULT, repaired(old, result) if old else result)
    print(as_text(report(result)))
    return exit_code(result)


if __name__ == "__main__":
    sys.exit(main())
