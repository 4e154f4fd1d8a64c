"""The `type=` of every command-line argument that names a file or a folder."""

import argparse
from pathlib import Path

from quorate.core.errors import ConfigError
from quorate.hosts.settings.value_checks import checked_path


def path_string(given: str) -> str:
    """Return the checked path. Raises `ArgumentTypeError`, whose text argparse shows unchanged."""
    try:
        return checked_path(given, "the path")
    except ConfigError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def path_object(given: str) -> Path:
    """Return the checked path as a `Path`. Raises `ArgumentTypeError`."""
    return Path(path_string(given))
