"""The arguments and help of `quorate chaos`."""

import argparse
import json
from functools import partial
from itertools import permutations, product
from typing import Any

from quorate.chaos.live.runner.options import EXIT_CODES, RunOptions
from quorate.core.errors import UsageError
from quorate.hosts.cli.parser import Parser
from quorate.hosts.settings.path_arguments import path_string
lazy from quorate.chaos.selftest.mutants.catalogue import live_path

EPILOG = """\
exit codes: {codes}, wrong usage 2, interrupted 130
Faults: one name, "a,b" for one after the other, "a+b" for random pairs; see `quorate chaos list`.
""".format(codes=", ".join(f"{word} {code}" for word, code in EXIT_CODES.items()))
Subparsers = Any
"""The result of `add_subparsers`, whose class is private in argparse."""


class _TrackedOption(argparse.Action):
    """Stores a value, or appends it to a list, and adds the option to `given`."""

    def __call__(
        self, parser: Any, namespace: argparse.Namespace, values: Any, option_string: Any = None
    ) -> None:
        if isinstance(self.default, list):
            values = [*getattr(namespace, self.dest), values]
        setattr(namespace, self.dest, values)
        namespace.given = (*namespace.given, self.option_strings[0])


def build() -> argparse.ArgumentParser:
    """Build the parser of `quorate chaos`."""
    parser = Parser(
        prog="quorate chaos",
        description="Inject faults into a cluster, and check that its guarantees hold.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    commands = parser.add_subparsers(dest="command", metavar="COMMAND", required=True)
    _run(commands)
    example = _add(commands, "example", "list the example experiments, or copy one here")
    example.add_argument("name", nargs="?", help="the example to copy into the current folder")
    _suite(commands)
    _virtual(commands)
    _programs(commands)
    _add(commands, "list", "list the workloads and the faults")
    up = _add(commands, "up", "start a cluster behind proxies, to partition manually")
    up.add_argument("--hosts", type=int, default=3, help="number of hosts (3)")
    _folder(up)
    cut = _add(commands, "partition", "partition a running cluster into groups: a,b / c")
    cut.add_argument("groups", nargs="+", help="host IDs separated by commas, groups by a slash")
    _folder(cut)
    _folder(_add(commands, "heal", "restore all links of a running cluster"))
    serve = _add(commands, "serve", "serve the results for a browser")
    serve.add_argument("--port", type=int, default=8000, help="port, or 0 for any free one (8000)")
    _folder(serve)
    png = _add(commands, "png", "render a report as an image")
    png.add_argument("run", nargs="?", default="latest", help="name of the run folder (latest)")
    _folder(png)
    _add(commands, "install-toxiproxy", "find the pinned Toxiproxy server, or build it")
    return parser


def _add(commands: Subparsers, name: str, about: str) -> argparse.ArgumentParser:
    return commands.add_parser(name, help=about, description=about)


def _folder(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--folder", default="runs", type=path_string, metavar="FOLDER", help="the results (runs)"
    )


def _run(commands: Subparsers) -> None:
    run = _add(commands, "run", "run an experiment file, or one workload under faults")
    run.add_argument(
        "file",
        nargs="?",
        type=path_string,
        metavar="FILE",
        help="an experiment; see `quorate chaos example`",
    )
    run.add_argument("--virtual", action="store_true", help="run the file in virtual time")
    add = partial(run.add_argument, action=_TrackedOption)
    add("--workload", default="register", help="a name, or module:Class (register)")
    add("--nemesis", default="none", help="faults to inject (none)")
    _common(run)
    run.add_argument("--plant", help="name of a known bug to inject into the hosts")
    run.add_argument("--json", action="store_true", help="print the result as JSON")


def _suite(commands: Subparsers) -> None:
    suite = _add(commands, "suite", "run every workload under every fault")
    suite.add_argument("--workloads", help="comma-separated workloads (all)")
    suite.add_argument(
        "--nemeses",
        help="fault plans separated by spaces, or single faults by commas (all, and three mixes)",
    )
    suite.add_argument(
        "--page",
        default="RESULTS.md",
        type=path_string,
        metavar="FILE",
        help="the table (RESULTS.md)",
    )
    suite.add_argument(
        "--jobs", type=int, default=1, help="parallel tests; each needs about half a core (1)"
    )
    suite.add_argument(
        "--resume", action="store_true", help="skip tests that have already passed in --folder"
    )
    _common(suite)


def _virtual(commands: Subparsers) -> None:
    virtual = _add(commands, "virtual", "simulate whole hosts in virtual time, from seeds")
    virtual.add_argument("--seeds", type=int, default=100, help="number of seeds (100)")
    virtual.add_argument("--first-seed", type=int, default=0, help="first seed to run (0)")
    virtual.add_argument("--jobs", type=int, default=2, help="parallel runs (2)")
    virtual.add_argument(
        "--soak",
        type=float,
        nargs="?",
        const=float("inf"),
        metavar="SECONDS",
        help="keep running seeds for this long, or until Ctrl-C if SECONDS is omitted",
    )
    virtual.add_argument(
        "--subject", action="append", help="subject to simulate; repeatable (mixed)"
    )
    virtual.add_argument(
        "--workload", action="append", help="workload of `chaos run` to simulate; repeatable"
    )
    virtual.add_argument(
        "--features", metavar="A,B", help="features of the mixed subject (by seed)"
    )
    virtual.add_argument("--seconds", type=float, default=5.0, help="virtual seconds of faults (5)")
    virtual.add_argument("--hosts", type=int, help="number of hosts (by seed)")
    virtual.add_argument("--plant", help="an injected bug, which must be found")
    virtual.add_argument("--all", action="store_true", help="continue after a failure")
    virtual.add_argument("--seed", type=int, help="run only this seed")
    virtual.add_argument("--only", metavar="N,N", help="inject only these faults of --seed")
    virtual.add_argument("--transcript", action="store_true", help="print the transcript of --seed")
    virtual.add_argument("--json", action="store_true", help="print the result as JSON")


def _programs(commands: Subparsers) -> None:
    programs = _add(commands, "programs", "generated durable programs, replayed under faults")
    programs.add_argument("--count", type=int, default=200, help="number of programs (200)")
    programs.add_argument("--first-seed", type=int, default=0, help="seed of the first one (0)")
    programs.add_argument("--seed", type=int, help="print the report of this program only")
    programs.add_argument("--jobs", type=int, default=1, help="number of processes (1)")
    programs.add_argument("--hosts", type=int, help="cluster size (1, 3 or 5, by seed)")
    programs.add_argument("--without", default="", metavar="A,B", help="features to leave out")
    programs.add_argument("--reports", type=int, default=1, help="failures to print in full (1)")
    programs.add_argument("--plant", help="an injected bug, which must be found")


def _common(parser: argparse.ArgumentParser) -> None:
    parser.set_defaults(given=())
    add = partial(parser.add_argument, action=_TrackedOption)
    add("--hosts", type=int, default=3, help="number of hosts (3)")
    add("--seconds", type=float, default=20.0, help="duration of the faults (20)")
    add("--seed", type=int, default=1, help="seed for operations and faults (1, or the file's)")
    add("--rate", type=float, help="operations per second for each client")
    add("--clients", type=int, help="clients per host")
    add("--set", default=[], metavar="NAME=VALUE", help="a setting for all hosts")
    parser.add_argument("--no-report", action="store_true", help="do not write the HTML report")
    _folder(parser)


def options_of(args: argparse.Namespace) -> RunOptions:
    """Convert parsed arguments to run options. Raises `UsageError` for an invalid value."""
    return RunOptions(
        workload=getattr(args, "workload", "register"),
        nemesis=getattr(args, "nemesis", "none"),
        hosts=args.hosts,
        seconds=args.seconds,
        seed=args.seed,
        rate=args.rate,
        clients=args.clients,
        folder=args.folder,
        plant=live_path(args.plant) if getattr(args, "plant", None) else None,
        settings=dict(_setting(text) for text in args.set),
        report=not args.no_report,
    )


def _setting(text: str) -> tuple[str, Any]:
    name, equals, value = text.partition("=")
    if not equals or not name:
        raise UsageError(f"--set expects NAME=VALUE, not {text!r}")
    try:
        return name, json.loads(value)
    except ValueError:
        return name, value


def groups_of(words: list[str]) -> list[tuple[str, ...]]:
    """Parse `a,b / c` as `[("a", "b"), ("c",)]`. Raises `UsageError` for invalid groups."""
    groups = [
        tuple(host.strip() for host in group.replace(" ", ",").split(",") if host.strip())
        for group in " ".join(words).split("/")
    ]
    named = [host for group in groups for host in group]
    if len(groups) < 2 or not all(groups):
        raise UsageError("name at least two groups, separated by a slash: a,b / c")
    if len(named) != len(set(named)):
        raise UsageError("each host can be in only one group")
    return groups


def across(groups: list[tuple[str, ...]]) -> list[tuple[str, str]]:
    """The ordered pairs of hosts in different groups."""
    return [link for sides in permutations(groups, 2) for link in product(*sides)]
