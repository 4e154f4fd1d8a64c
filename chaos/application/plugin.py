"""The pytest hooks of tests in virtual time: invalid tests, failure reports, shrinking and replay.

Pytest loads this module in every project, so it imports the simulator only when a test uses it.
A `lazy import` would not help, because pytest reads every name of a plugin.
"""

import dataclasses
import json
import logging
import re
import traceback
import warnings
from collections.abc import Generator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from quorate.core.telemetry.usage_warnings import log as usage_log

if TYPE_CHECKING:
    from quorate.chaos.application.cluster_fixture import VirtualRun
    from quorate.chaos.application.replay import Result

SHRINK_S = 30.0
SHRUNK_TESTS_MAX = 3
"""Each pytest process shrinks the first failing seed of this many tests."""
OTHER_SEEDS_S = 300.0
"""How long to look for another seed in which a fault meets the test's code."""

USAGE = "quorate_usage"
NEVER_REACHED = "quorate_never_reached"
"""The user properties that carry results to the summary, also from a worker of pytest-xdist."""

RUN = pytest.StashKey["VirtualRun"]()
_MET = pytest.StashKey[dict[str, bool]]()
_SHRUNK = pytest.StashKey[set[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options for replaying and shrinking."""
    group = parser.getgroup("quorate")
    group.addoption(
        "--quorate-faults",
        type=fault_names,
        metavar="NAMES",
        help="inject only these faults in virtual time, as named in a failure report, or 'none'",
    )
    group.addoption(
        "--quorate-shrink",
        type=float,
        default=SHRINK_S,
        metavar="SECONDS",
        help=f"how long to shrink the faults of a failed test (default {SHRINK_S:g}; 0 disables)",
    )
    group.addoption(
        "--quorate-coverage",
        action="store_true",
        help="list the situations, such as a lost lock, that each virtual test never reached",
    )
    group.addoption("--quorate-results", metavar="FILE", help="used by quorate's own replays")


def fault_names(text: str) -> frozenset[str]:
    """Parse the value of `--quorate-faults`. Raises `ValueError` if it is malformed."""
    if not re.fullmatch(r"none|[ralft]\d+(,[ralft]\d+)*", text):
        raise ValueError(text)
    return frozenset(text.split(",")) - {"none"}


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, Any, Any]:
    """Connect a cluster in virtual time to these hooks, before another fixture can use it."""
    __tracebackhide__ = True
    value = yield
    if fixturedef.argname == "quorate_cluster" and hasattr(value, "without_faults"):
        item: Any = request.node  # pyright: ignore[reportUnknownMemberType]
        item.stash[RUN] = value
        value.faults.only = request.config.getoption("quorate_faults")
        value.adds_note = False

        def keep(record: logging.LogRecord) -> bool:
            item.user_properties.append((USAGE, record.getMessage()))
            return True

        usage_log.addFilter(keep)
        request.addfinalizer(lambda: usage_log.removeFilter(keep))
    return value


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Fail a test that asked for faults and passed, if no fault met its code in any seed."""
    __tracebackhide__ = True
    yield
    run = item.stash.get(RUN, None)
    if run is None or not run.faults.wanted or _is_replay(item.config):
        return
    known, test = item.config.stash.setdefault(_MET, {}), _test_of(item, run)
    if run.faults.met:
        known[test] = True
    elif test not in known:
        known[test] = _other_seed_is_met(item, run)
    if not known[test]:
        pytest.fail(f"invalid test: no fault met its code in any seed. {_advice(run)}", False)
    for text in run.without_faults if run.faults.met else ():  # otherwise, other seeds test it
        warnings.warn_explicit(text, UserWarning, str(item.path), (item.location[1] or 0) + 1)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the timeline and the replay command to the report of a failure."""
    report = yield
    run = item.stash.get(RUN, None)
    if run is not None and call.when == "teardown":
        if item.config.getoption("quorate_coverage"):
            report.user_properties.append((NEVER_REACHED, (_test_of(item, run), run.never_reached)))
        del item.stash[RUN]  # pytest keeps its items, and a simulation is large
    if run is None or call.when != "call":
        return report
    error = call.excinfo.value if call.excinfo is not None and report.failed else None
    if path := item.config.getoption("quorate_results"):
        result = _result(item, run, error)
        with Path(path).open("a", encoding="utf-8") as file:
            file.write(json.dumps(dataclasses.asdict(result)) + "\n")
        if result.met:
            item.session.shouldstop = "a fault met the test's code"
    elif error is not None and not _text(error).startswith("invalid test:"):
        title, text = f"quorate: seed {run.seed}", _explain(item, run, _result(item, run, error))
        shown: Any = report.longrepr
        if hasattr(shown, "addsection"):
            shown.addsection(title, text)
        else:
            report.sections.append((title, text))
    return report


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Print the usage warnings, and the situations that no seed of a test has reached."""
    lines: list[str] = []
    missed: dict[str, list[str]] = {}
    for report in terminalreporter.getreports(""):  # a teardown's report has all properties
        properties: list[tuple[str, Any]] = report.user_properties
        for name, value in properties if report.when == "teardown" else []:
            if name == USAGE:
                lines.append(f"{report.nodeid}: {value}")
            elif name == NEVER_REACHED:
                test, situations = value
                missed[test] = [
                    one for one in missed.setdefault(test, situations) if one in situations
                ]
    lines += [f"{test} never reached: {', '.join(left) or '-'}" for test, left in missed.items()]
    if lines:
        terminalreporter.write_sep("-", "quorate")
        terminalreporter.write_line("\n".join(lines))


def _text(error: BaseException) -> str:
    """Return `str(error)`, or a placeholder if that raises, which would abort the session."""
    return str(traceback.TracebackException.from_exception(error))


def _is_replay(config: pytest.Config) -> bool:
    return any(config.getoption(f"quorate_{name}") is not None for name in ("faults", "results"))


def _with_seed(item: pytest.Item, run: VirtualRun, seed: object) -> str:
    """Return the name of the same test with another seed."""
    return re.sub(rf"(?<=[\[-])seed{run.seed}(?=[\]-])", f"seed{seed}", item.name, count=1)


def _test_of(item: pytest.Item, run: VirtualRun) -> str:
    return item.nodeid.removesuffix(item.name) + _with_seed(item, run, "")


def _other_seed_is_met(item: pytest.Item, run: VirtualRun) -> bool:
    """Try the marker's other seeds, so that the verdict depends on neither `-k` nor xdist."""
    from quorate.chaos.application.replay import replay

    marker = item.get_closest_marker("quorate")
    seeds: Any = marker.kwargs.get("seeds", ()) if marker is not None else ()
    numbers: Any = range(seeds) if isinstance(seeds, int) else seeds
    names = [_with_seed(item, run, seed) for seed in numbers if seed != run.seed]
    return bool(names) and any(one.met for one in replay(item, names, limit_s=OTHER_SEEDS_S))


def _advice(run: VirtualRun) -> str:
    if not run.faults.calls:
        return (
            "The test made no call to quorate. Call your agents, stores or queues inside `run`, "
            "or remove nemesis= from the marker."
        )
    if len(run.cluster.world.machines) == 1:
        return (
            "A single host is never killed or paused, and has no links. Add hosts=3 to the marker."
        )
    return (
        "Make calls before `calm()` and outside `run(..., faults=False)`. If the test does, add "
        'seeds=20 or more kinds of fault, such as nemesis="kills,cuts".'
    )


def _result(item: pytest.Item, run: VirtualRun, error: BaseException | None) -> Result:
    from quorate.chaos.application.replay import Result

    config, faults = item.config, run.faults
    whole = _is_replay(config) and not config.getoption("quorate_results")
    if error is None:
        return Result("", faults.met, faults.struck, "")
    message = f"{type(error).__name__}: {_text(error)}".partition("\n")[0]
    timeline = faults.timeline.render(whole=whole)
    return Result(_identity(run, error), faults.met, faults.struck, timeline, message)


def _identity(run: VirtualRun, error: BaseException) -> str:
    """Identify a failure by its class and the application's lines that it passed through."""
    from quorate.chaos.virtual.shrink import kind_of

    tools = ("quorate", "asyncio", "_pytest", "pluggy", "contextlib")
    lines = [
        f"{Path(frame.f_code.co_filename).name}:{line}"
        for frame, line in traceback.walk_tb(error.__traceback__)
        if str(frame.f_globals.get("__name__")).partition(".")[0] not in tools
    ]
    findings = map(kind_of, run.cluster.world.findings[:1])
    return " ".join((type(error).__name__, *lines, *findings))


def _explain(item: pytest.Item, run: VirtualRun, result: Result) -> str:
    from quorate.chaos.application.replay import command, shrink

    config, lines = item.config, list[str]()
    shrunk, test = config.stash.setdefault(_SHRUNK, set()), _test_of(item, run)
    limit_s: Any = config.getoption("quorate_shrink")
    is_first = test not in shrunk and len(shrunk) < SHRUNK_TESTS_MAX
    if result.faults and limit_s > 0 and is_first and not _is_replay(config):
        shrunk.add(test)
        result, summary = shrink(item, result, limit_s)
        lines.append(summary)
    lines += ["Calls and faults, in virtual seconds:", result.timeline, result.message]
    return "\n".join((*lines, f"replay: {command(item, result.faults)}"))
