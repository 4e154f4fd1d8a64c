"""Locates the Toxiproxy server's executable."""

import os
import shutil
from pathlib import Path

from quorate.chaos.process.errors import LabError
from quorate.hosts.settings.value_checks import checked_path

VERSION = "2.13.0"
OLDEST = (2, 6)
"""Older servers do not support PATCH."""
MODULE = "github.com/Shopify/toxiproxy/v2"
BINARY = "toxiproxy-server"
NAMED = "TOXIPROXY_SERVER"
CACHE = "QUORATE_CACHE"


class ToxiproxyMissing(LabError):
    """No usable Toxiproxy server was found. The message explains how to get one."""


def cache_folder() -> Path:
    """Return the folder for built tools: `$QUORATE_CACHE`, or `quorate/bin` in the user's cache."""
    named = os.environ.get(CACHE)
    if named:
        return Path(checked_path(named, CACHE))
    base = os.environ.get("XDG_CACHE_HOME")
    return Path(base or "~/.cache").expanduser() / "quorate" / "bin"


def find_server() -> Path | None:
    """Look in `$TOXIPROXY_SERVER`, the `PATH` and the cache, in that order. Return None if absent.

    Raises `ToxiproxyMissing` if the variable is set but does not name an executable.
    """
    named = os.environ.get(NAMED)
    if named:
        path = shutil.which(checked_path(named, NAMED))
        if path is None:
            raise ToxiproxyMissing(f"{NAMED} is set to {named!r}, which is not an executable")
        return Path(path)
    path = shutil.which(BINARY) or shutil.which(BINARY, path=str(cache_folder()))
    return None if path is None else Path(path)


def too_old(binary: Path | None, why: str) -> ToxiproxyMissing:
    """Return the error for a server that is too old."""
    return ToxiproxyMissing(
        f"{binary} {why}, and Toxiproxy {OLDEST[0]}.{OLDEST[1]} or newer is needed. Set {NAMED} "
        f"to a newer server, or remove this one from the PATH and {NAMED} and run `quorate chaos "
        "install-toxiproxy`"
    )


def instructions(why: str) -> str:
    """Return one line that says why no server could be built, and how to get one."""
    return (
        f"cannot build {BINARY} ({why}). Install Go 1.27 or newer and try again, or get the "
        f"server from the releases of github.com/Shopify/toxiproxy or with `go install "
        f"{MODULE}/cmd/server@v{VERSION}`, and set {NAMED} to its path."
    )
