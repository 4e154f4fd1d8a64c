"""Replays a test in a new pytest process, to shrink its faults or to try its other seeds.

A new process has fresh fixtures and modules, so it does what the printed command will do.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorate.chaos.virtual.shrink import fewest

REPLAYS_MAX = 30
TEARDOWN_S = 30.0
"""How long an interrupted replay may take to tear down its fixtures."""
DROPPED_OPTIONS = re.compile(
    r"-[kmnr].*|-[xqvf]+|--(quorate-.*|cov.*|junit-?xml|html|report-log|log-file|basetemp|tb"
    r"|durations.*|deselect|maxfail|exitfirst|lf|last-failed|ff|failed-first|nf|new-first|sw"
    r"|stepwise.*|pdb|trace|cache-clear|numprocesses|maxprocesses|dist|tx|looponfail|pyargs)"
)
"""Options that select, distribute or report tests. A replay keeps all others."""


@dataclass(frozen=True, slots=True)
class Result:
    """How one seed ended. `failure` identifies the failure, and is empty if the seed passed."""

    failure: str
    met: bool
    faults: list[str]
    timeline: str
    message: str = ""


def command(item: pytest.Item, faults: Sequence[str]) -> str:
    """Return the shell command that replays `item` with these faults, from pytest's folder."""
    python = Path(sys.executable)
    words = [str(python), *_arguments(item, [item.name]), _only(faults)]
    return subprocess.list2cmdline(words) if os.name == "nt" else shlex.join(words)


def replay(item: pytest.Item, names: Sequence[str], *options: str, limit_s: float) -> list[Result]:
    """Run the tests `names` next to `item`, and return the results of those that ended in time."""
    ours = ("PYTEST_XDIST_", "PYTEST_CURRENT_TEST")
    env = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    with tempfile.TemporaryDirectory() as folder:
        results = Path(folder, "results")
        results.touch()
        words = [sys.executable, *_arguments(item, names), *options]
        words += [f"--quorate-results={results}", f"--basetemp={folder}/tmp"]
        if item.config.pluginmanager.hasplugin("cacheprovider"):
            words += ["-o", f"cache_dir={folder}/cache"]  # keeps the record of --last-failed
        if item.config.pluginmanager.hasplugin("xdist"):
            words += ["-n", "0"]
        with suppress(OSError):  # the caller misses the results
            _run(words, item.config.invocation_params.dir, env, limit_s)
        lines = results.read_text(encoding="utf-8").split("\n")[:-1]
    return [Result(**json.loads(line)) for line in lines]


def _run(words: list[str], folder: Path, env: dict[str, str], limit_s: float) -> None:
    """Run pytest. At the limit, interrupt it, so that it still tears down its fixtures."""
    null = subprocess.DEVNULL
    with subprocess.Popen(
        words, cwd=folder, env=env, stdin=null, stdout=null, stderr=null
    ) as child:
        try:
            child.wait(limit_s)
        except subprocess.TimeoutExpired:
            if os.name != "nt":
                child.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                child.wait(TEARDOWN_S)
        finally:
            child.kill()


def shrink(item: pytest.Item, failed: Result, limit_s: float) -> tuple[Result, str]:
    """Find fewer faults that cause the same failure.

    Args:
        item: The test that failed.
        failed: Its result.
        limit_s: The real seconds that the search may take.

    Returns:
        The result with the fewest faults, and a sentence about the search.
    """
    deadline, best, replays, cut_short = time.monotonic() + limit_s, failed, 0, False

    def fails(faults: Sequence[str]) -> bool:
        nonlocal best, replays, cut_short
        left_s = deadline - time.monotonic()
        results = replay(item, [item.name], _only(faults), limit_s=left_s) if left_s > 0 else []
        replays += bool(results)
        cut_short |= not results
        if not results or results[0].failure != failed.failure:
            return False
        best = results[0]
        return True

    if fails(()):
        return best, "The test fails in the same way without any fault."
    if len(failed.faults) > 1:
        _, tries = fewest(
            tuple(failed.faults), lambda rest: bool(rest) and fails(rest), REPLAYS_MAX
        )
        cut_short |= tries >= REPLAYS_MAX
    if best is failed and not cut_short and not fails(failed.faults) and not cut_short:
        return failed, (
            "The failure did not recur in a new process, so the seed does not determine it. Look "
            "for state that earlier tests leave behind, and for iteration over sets of strings."
        )
    text = f"Shrunk from {len(failed.faults)} to {len(best.faults)} faults in {replays} replays."
    if len(best.faults) == len(failed.faults):
        text = f"None of the {len(failed.faults)} faults could be removed in {replays} replays."
    if cut_short:
        text += " The search was cut short; --quorate-shrink=SECONDS gives it more time."
    return best, text


def _only(faults: Sequence[str]) -> str:
    return f"--quorate-faults={','.join(faults) or 'none'}"


def kept_options(given: Sequence[object], paths: Sequence[str]) -> list[str]:
    """Return the words of a pytest command that a replay needs, without the tests in `paths`."""
    words = [str(word) for word in given]
    for path in paths:
        places = [at for at, word in enumerate(words) if word == path]
        # The same word may also be the value of an option.
        alone = [at for at in places if at == 0 or not words[at - 1].startswith("-")]
        if places:
            del words[(alone or places)[-1]]
    kept: list[str] = []
    keeps = False
    for word in words:
        if word.startswith("-"):
            keeps = word != "--" and not DROPPED_OPTIONS.fullmatch(word.partition("=")[0])
        if keeps:
            kept.append(word)
    return kept


def _arguments(item: pytest.Item, names: Sequence[str]) -> list[str]:
    invocation = item.config.invocation_params
    kept = kept_options(invocation.args, item.config.getoption("file_or_dir") or ())
    inside = item.path.is_relative_to(invocation.dir)
    path = item.path.relative_to(invocation.dir) if inside else item.path
    classes = [node.name for node in item.listchain() if isinstance(node, pytest.Class)]
    return ["-m", "pytest", *kept, *("::".join((str(path), *classes, name)) for name in names)]
