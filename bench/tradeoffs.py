"""The command `quorate bench tradeoffs`: its options, and the table and files that it produces."""

import argparse
import dataclasses
import functools
import math
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from quorate.bench import plots, results_file
from quorate.bench.cases.tradeoffs import DATA_BYTES_MAX, Settings, ask
from quorate.bench.plan import FULL
from quorate.bench.report import tradeoffs as report
from quorate.bench.report.blocks import as_text
from quorate.bench.report.document import was_busy
from quorate.bench.runner import QUESTION_WITHIN_S, exit_code, precise_loop, run, until_interrupted
from quorate.hosts.settings.path_arguments import path_object
lazy from quorate.bench.plots import style, tradeoff
lazy from quorate.bench.plots.report_folder import save

NAME = "tradeoffs"


class Option(NamedTuple):
    """A numeric option, which sets the field `name` of `Settings`."""

    name: str
    kind: type[int] | type[float]
    least: float
    most: float
    help: str

    @property
    def flag(self) -> str:
        return "--" + self.name.replace("_", "-")

    @property
    def range(self) -> str:
        return f"from {self.least:,.10g} to {self.most:,.10g}"

    def parse(self, text: str) -> float:
        """Convert the option's argument. Raises `ArgumentTypeError`."""
        try:
            value = self.kind(text)
        except ValueError:
            value = math.nan
        if not self.least <= value <= self.most:
            number = "a whole number" if self.kind is int else "a number"
            raise argparse.ArgumentTypeError(f"expected {number} {self.range}, not {text!r}")
        return value


OPTIONS = (
    Option("delay_ms", float, 0, 100, "the one-way delay of every link"),
    Option("value_bytes", int, 1, 1_000_000, "the size of each value"),
    Option("hosts", int, 3, 7, "the number of host processes"),
    Option("bound_ms", int, 1, 60_000, "the bound of bounded reads"),
    Option("read_percent", float, 0, 100, "the share of reads in your mix"),
    Option("keys", int, 1, 100_000, "the number of keys in your mix"),
    Option("contention_percent", float, 0, 100, "the share of your mix that uses one hot key"),
    Option("seconds", float, 0.05, 30, "the length of one measurement"),
    Option("repetitions", int, 1, 20, "how often latency and throughput are measured"),
)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options to its parser."""
    for option in OPTIONS:
        parser.add_argument(
            option.flag,
            type=option.parse,
            default=getattr(Settings(), option.name),
            metavar="N",
            help=f"{option.help}, {option.range}",
        )
    parser.add_argument(
        "--out",
        type=path_object,
        default=Path(NAME),
        metavar="FOLDER",
        help="the folder for the picture and the result file",
    )
    parser.add_argument(
        "--data", type=path_object, metavar="FOLDER", help="a folder on the disk to measure"
    )
    parser.add_argument(
        "--json", action="store_true", help="print the result as JSON instead of a table"
    )


def command_of(settings: Settings) -> str:
    """Return the command that repeats a run. It names no folder, so it can be published."""
    changed = (
        f"{option.flag} {getattr(settings, option.name):.10g}"
        for option in OPTIONS
        if getattr(settings, option.name) != getattr(Settings(), option.name)
    )
    return " ".join(["quorate bench", NAME, *changed])


def main(options: argparse.Namespace, echo: Callable[[str], None]) -> int:
    """Run the command, and return its exit code. `echo` receives progress and errors.

    Raises:
        NotWritten: A file could not be written. The table has been printed by then.
    """
    settings = Settings(**{option.name: getattr(options, option.name) for option in OPTIONS})
    if problem := _problem(settings, options.data, options.out):
        echo(problem)
        return 2
    if not plots.available():
        echo(f"only the table will be made, because {plots.HOW_TO_INSTALL}")
    echo(f"measuring on {settings.hosts} host processes, for about {settings.duration_s():.0f} s")
    plan = dataclasses.replace(
        FULL, mode=NAME, seconds=settings.seconds, repetitions=settings.repetitions, in_flight=()
    )
    running = run(
        plan=plan,
        questions=[NAME],
        systems=["quorate"],
        data=options.data,
        command=command_of(settings),
        echo=echo,
        asks={NAME: functools.partial(ask, settings)},
    )
    result = until_interrupted(running, precise_loop)
    if NAME in result["results"]:
        _show(result, options.out, echo, as_json=options.json)
    elif result["interrupted"]:
        echo("interrupted: the hosts were stopped and their data was removed")
    return exit_code(result)


def _problem(settings: Settings, data: Path | None, out: Path) -> str | None:
    """Return why the run could not finish or be saved, if so. Creates the folder `out`."""
    if settings.duration_s() > QUESTION_WITHIN_S / 2:
        return (
            f"this run would take {settings.duration_s() / 60:.0f} minutes, and the limit is "
            f"{QUESTION_WITHIN_S / 120:.0f}: lower --seconds or --repetitions"
        )
    if settings.keys * settings.value_bytes > DATA_BYTES_MAX and settings.keys != Settings().keys:
        return (
            f"{settings.keys:,} keys of {settings.value_bytes:,} bytes exceed "
            f"{DATA_BYTES_MAX:,} bytes: lower --keys or --value-bytes"
        )
    if data is not None and not data.is_dir():
        return f"--data {data} is not a folder"
    try:
        out.mkdir(parents=True, exist_ok=True)
        tempfile.TemporaryFile(dir=out).close()
    except OSError as error:
        return f"--out {out} is not a writable folder: {error.strerror}"
    return None


def _show(result: dict[str, Any], out: Path, echo: Callable[[str], None], *, as_json: bool) -> None:
    found = result["results"][NAME]
    print(results_file.as_json(result) if as_json else as_text(report.blocks(found)), flush=True)
    if was_busy(result["machine"]):
        echo("NOISY: the machine was not idle when the run began.")
    results_file.write(out / f"{NAME}.json", result)
    echo(f"result: {out / NAME}.json")
    if plots.available():
        figure = style.drawn(tradeoff.picture, result["results"])
        assert figure is not None
        save(figure, out, NAME)
        echo(f"picture: {out / NAME}.png (and .svg)")
