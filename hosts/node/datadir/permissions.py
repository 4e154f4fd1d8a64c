"""Keeps other accounts on the machine from reading a host's data folder and secrets.

A host restricts the permissions of the files that it creates, including those from earlier
releases, and logs that once. It only warns about files that the operator supplied.
"""

import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from quorate.core.storage.permissions import anybody_can_read, close_to_others
from quorate.hosts.settings.config import Settings

log = logging.getLogger("quorate.private")

OURS: Final = (
    "log",
    "state",
    "snapshots",
    "stores",
    "stores-used",
    "address",
    "copies",
    "set-aside",
    "DIVERGED",
    "before-recovery",
    "restoring",
)
"""Patterns for everything that a host creates in its folder."""


def keep_private(folder: Path) -> None:
    """Make a data folder accessible only to its owner."""
    found = close_to_others(folder, OURS)
    if found.refused:
        log.warning(
            "other accounts on this machine can read %s, and its permissions cannot be changed: "
            "make the account that runs the host its owner",
            found.refused[0],
        )
    # The folder alone reveals only file names.
    read = [one for one in found.closed if one != folder]
    if read:
        log.warning(
            "other accounts on this machine could read the data folder %s (%d files and folders "
            "in it): from now on only its owner can",
            folder,
            len(read),
        )


def name_open_keys(settings: Settings) -> None:
    """Warn about world-readable TLS keys in the settings."""
    name_open_files(files.key for files in (settings.tls, settings.admin_tls) if files is not None)


def name_open_files(paths: Iterable[str]) -> None:
    """Warn about each of these secret files that is world-readable."""
    for path in paths:
        if anybody_can_read(path):
            log.warning(
                "every account on this machine can read the secret in %s: remove that permission "
                "(chmod o-r), and replace the secret if the machine has untrusted users",
                path,
            )
