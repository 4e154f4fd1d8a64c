"""Implements `quorate check`, which checks a recorded history against a consistency model.

Only the verdict goes to standard output. The exit code is 0 for held, 1 for broken, 2 for wrong
usage or a malformed history, and 3 for unknown.
"""

import argparse

from quorate.consistency.check import models
from quorate.consistency.check.history import History, MalformedHistory
from quorate.consistency.check.jsonl import load
from quorate.consistency.check.wgl import STEPS_MAX
from quorate.core.errors import UsageError
from quorate.hosts.cli.standard_input import open_input
from quorate.hosts.operations.formatting.escaping import echo, json_text
from quorate.hosts.settings.value_checks import checked_path


def run(args: argparse.Namespace) -> int:
    """Check the history, print the verdict and return the exit code."""
    options = _options(args)
    verdict = models.check(args.model, _read(args.history), options)
    echo(json_text(verdict.as_dict()) if args.json else verdict.text())
    return verdict.exit_code


def _options(args: argparse.Namespace) -> models.Options:
    for name in ("steps", "bound_ms", "bound_versions", "clock_error_ms"):
        value = getattr(args, name)
        least = 1 if name == "steps" else 0
        if value is not None and not value >= least:
            raise UsageError(f"--{name.replace('_', '-')} is {value}: it must be at least {least}")
    return models.Options(
        args.steps or STEPS_MAX,
        args.bound_ms,
        args.bound_versions,
        args.clock_error_ms,
        args.remove_wins,
    )


def _read(path: str) -> History:
    try:
        with open_input() if path == "-" else open(checked_path(path, "the history"), "rb") as file:
            return load(file)  # decoded by line, because a crash may have cut the last character
    except MalformedHistory as error:
        raise MalformedHistory(f"{'standard input' if path == '-' else path}: {error}") from error
    except OSError as error:
        raise UsageError(f"the history {path} cannot be read: {error.strerror}") from error
