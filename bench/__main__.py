"""The command `quorate bench [run|tradeoffs|compare|report|peers]`, or `python -m quorate.bench`.

The exit code is 0 on success, 1 if a benchmark failed or a file could not be written, 2 for an
invalid argument or file, and 130 if interrupted. A missed target is not a failure. Results are
printed even if they cannot be saved.
"""

import argparse
import json
import shlex
import sys
from dataclasses import asdict
from pathlib import Path

from quorate.bench import duration_estimate, plots, results_file, tradeoffs
from quorate.bench.cases import AGENT_OPS, QUESTIONS, about_agents, measures
from quorate.bench.plan import FULL, QUICK, Plan
from quorate.bench.report.blocks import as_text
from quorate.bench.report.compare import compare
from quorate.bench.report.document import report
from quorate.bench.runner import INTERRUPTED, exit_code, run, until_interrupted
from quorate.bench.systems import AGENT_SYSTEMS, NAMES, SYSTEMS, peer_list
from quorate.hosts.cli.parser import Parser
from quorate.hosts.settings.path_arguments import path_object
lazy from quorate.bench.plots.report_folder import write

COMMANDS = ("run", "tradeoffs", "compare", "report", "peers")


def parser() -> argparse.ArgumentParser:
    """Build the argument parser."""
    top = Parser(prog="quorate bench", description="Benchmark quorate against its peers.")
    commands = top.add_subparsers(dest="do")
    one = commands.add_parser("run", help="run benchmarks and print a report")
    one.add_argument(
        "--json", type=path_object, metavar="FILE", help="also write the result to FILE"
    )
    one.add_argument(
        "--only",
        action="append",
        choices=list(QUESTIONS),
        help="run only this (repeatable)",
    )
    one.add_argument(
        "--systems", action="append", choices=NAMES, help="measure only this system (repeatable)"
    )
    length = one.add_mutually_exclusive_group()
    length.add_argument("--quick", action="store_true", help="a short smoke test")
    length.add_argument("--full", action="store_true", help="the full run (default)")
    one.add_argument("--seconds", type=float, metavar="S", help="the length of one measurement")
    one.add_argument("--repetitions", type=int, metavar="N")
    one.add_argument(
        "--data", type=path_object, metavar="FOLDER", help="a folder on the disk to measure"
    )
    tradeoffs.add_options(
        commands.add_parser(
            "tradeoffs",
            help="measure what each consistency level costs: one table and one picture",
            description="Measure the latency, throughput, availability during a network "
            "partition, and staleness of every write and read level. Takes about two minutes.",
            formatter_class=argparse.ArgumentDefaultsHelpFormatter,
        )
    )
    two = commands.add_parser("compare", help="compare two result files as ratios")
    two.add_argument("before", type=path_object)
    two.add_argument("after", type=path_object)
    three = commands.add_parser("report", help="write tables, plots and an HTML page from results")
    three.add_argument("results", type=path_object, nargs="+", metavar="RESULT.json")
    three.add_argument("--out", type=path_object, required=True, metavar="FOLDER")
    four = commands.add_parser("peers", help="list installed peers and how to get the others")
    four.add_argument("--json", action="store_true", dest="as_json")
    return top


def main(arguments: list[str] | None = None) -> int:
    """Run the command; returns the exit code."""
    given = sys.argv[1:] if arguments is None else arguments
    if not given or given[0] not in (*COMMANDS, "-h", "--help"):
        given = ["run", *given]
    options = parser().parse_args(given)
    try:
        if options.do == "tradeoffs":
            return tradeoffs.main(options, _echo)
        if options.do == "compare":
            before, after = results_file.read(options.before), results_file.read(options.after)
            print(as_text(compare(before, after)))
            return 0
        if options.do == "peers":
            return _peers(as_json=options.as_json)
        if options.do == "report":
            return _report(options.results, options.out)
        return _run(options, "python -m quorate.bench " + shlex.join(given))
    except results_file.WrongResult as error:
        print(error, file=sys.stderr)
        return 2
    except results_file.NotWritten as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return INTERRUPTED


def _peers(*, as_json: bool) -> int:
    found = peer_list.peers()
    if as_json:
        print(json.dumps([asdict(peer) for peer in found], indent=1))
    else:
        print("\n".join([peer_list.heading(), *peer_list.lines(found)]))
    return 0


def _report(paths: list[Path], folder: Path) -> int:
    results = {path.stem: results_file.read(path) for path in paths}
    if len(results) < len(paths):
        print("two result files have the same name: rename one of them", file=sys.stderr)
        return 2
    if not plots.available():
        print(plots.HOW_TO_INSTALL, file=sys.stderr)
        return 1
    print("\n".join(write(results, folder)))
    return 0


def _run(options: argparse.Namespace, command: str) -> int:
    if options.seconds is not None and not 0 < options.seconds <= 3600:
        print("--seconds must be above 0 and at most 3600", file=sys.stderr)
        return 2
    if options.repetitions is not None and options.repetitions < 1:
        print("--repetitions must be at least 1", file=sys.stderr)
        return 2
    if options.data is not None and not options.data.is_dir():
        print(f"--data {options.data} is not a folder", file=sys.stderr)
        return 2
    plan = (QUICK if options.quick else FULL).changed(
        seconds=options.seconds, repetitions=options.repetitions
    )
    questions, systems = _questions(options.only), options.systems or list(NAMES)
    _echo(_estimated(plan, questions, systems))
    for name in dict.fromkeys(options.systems or ()):
        if why := _why_left_out(plan, questions, name):
            _echo(f"{name} is not measured: {why}")
    result = until_interrupted(
        run(
            plan=plan,
            questions=questions,
            systems=systems,
            data=options.data,
            command=command,
            echo=_echo,
        )
    )
    print(as_text(report(result)))
    if options.json is not None:
        results_file.write(options.json, result)
    return exit_code(result)


def _why_left_out(plan: Plan, questions: list[str], name: str) -> str:
    """Return why none of these benchmarks measures a system, or "" if one does."""
    if name in SYSTEMS and any(measures(question, SYSTEMS[name]) for question in questions):
        return ""
    kind = AGENT_SYSTEMS.get(name)
    if kind is None or not any(AGENT_OPS.get(one) in kind.ops for one in questions):
        return f"it does not take part in {', '.join(questions)}"
    return "--quick skips it" if kind.slow and not plan.slow_peers else ""


def _estimated(plan: Plan, questions: list[str], systems: list[str]) -> str:
    """Describe the planned run and its estimated duration."""
    agents = any(map(about_agents, questions))
    systems = [
        name
        for name in systems
        if (agents and name in AGENT_SYSTEMS)
        or (name in SYSTEMS and any(measures(question, SYSTEMS[name]) for question in questions))
    ] or ["quorate"]
    many = duration_estimate.minutes(
        plan,
        questions,
        [name for name in systems if name in SYSTEMS],
        [name for name in systems if name in AGENT_SYSTEMS],
    )
    return (
        f"{plan.mode}: {', '.join(questions)} of {', '.join(systems)}: about "
        f"{max(1, round(many))} minutes if all are installed; Ctrl-C keeps partial results"
    )


def _questions(only: list[str] | None) -> list[str]:
    """Return the selected benchmarks (by default all), without duplicates and in run order."""
    return [name for name in QUESTIONS if not only or name in only]


def _echo(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(main())
