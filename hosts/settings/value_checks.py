"""Checks paths and strings that a user gave, for shell syntax and for secrets in the wrong place.

No message from this module contains a value that may be a secret.
"""

import os
import re
import warnings
from typing import Final

from quorate.core.errors import ConfigError

PLACEHOLDER: Final = r"\$\{[A-Za-z_]\w*(:?[-?][^}]*)?\}|^(\$[A-Z_][A-Z\d_]*|%[A-Z_][A-Z\d_]*%)$"
"""A variable in a setting. The pattern is narrow, because a secret may contain any character."""
PATH_VARIABLE: Final = (
    r"\$\{[A-Za-z_][^}]*\}|\$\([\w ./~-]+\)|\{\{[\w .]+\}\}"
    r"|(?<![^/\\:-])(\$(env:\w+|[A-Z_][A-Z\d_]+|[a-z_]{2,})|%[A-Za-z_]\w{2,}%)(?![^/\\:.-])"
)
NOT_EXPANDED: Final = "contains a variable such as ${NAME}, which quorate does not expand"


def check_placeholder(text: str, what: str, *, is_in_use: bool = False) -> None:
    """Raise `ConfigError` if a setting has a placeholder, or only warn if a cluster uses it."""
    if not re.search(PLACEHOLDER, text):
        return
    if not is_in_use:
        raise ConfigError(f"{what} {NOT_EXPANDED}: give the value itself")
    warnings.warn(f"{what} {NOT_EXPANDED}: using the literal text", stacklevel=3)


def refuse_credentials(address: str, what: str) -> None:
    """Raise `ConfigError` if an address has a user, a password or a query."""
    if re.search("[@?#]", address):
        raise ConfigError(
            f"{what}: an address cannot contain '@', '?' or '#': write host:port, and give a "
            "token separately"
        )


def checked_path(given: str | os.PathLike[str], what: str) -> str:
    """Return a path with a leading `~` expanded.

    Args:
        given: The path as the user wrote it.
        what: The name of the setting, for messages.

    Raises:
        ConfigError: The path is empty or `-`, has a variable, or is the contents of a PEM file.
    """
    path = os.fsdecode(given)
    if not path.strip():
        raise ConfigError(f"{what} is empty: give a path (is a shell variable not set?)")
    if path == "-":
        raise ConfigError(f"{what} cannot be standard input or output: give a path")
    if "-----BEGIN" in path:
        raise ConfigError(f"{what} takes the paths of PEM files, not their contents")
    has_variable = re.search(PATH_VARIABLE, path)
    if (path.startswith("~") or has_variable) and os.path.exists(path):
        # Earlier releases created such folders, and expanding the name would abandon their data.
        path = os.path.abspath(path)
        warnings.warn(f"{what}: using {path}, which exists under that literal name", stacklevel=2)
        return path
    if has_variable:
        raise ConfigError(f"{what} {NOT_EXPANDED}: give the full path")
    if (path := os.path.expanduser(path)).startswith("~"):
        raise ConfigError(f"{what}: the home folder in {path!r} is unknown: give the full path")
    return path
