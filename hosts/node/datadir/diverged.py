"""Records in the data folder that a host's state has diverged from its group's.

Invariants:
- A diverged copy never serves a read, even after a restart, and it is never deleted.
- If a majority had another state, the copy is quarantined and the host rejoins as if its folder
  were empty.
- If no state had a majority, the host does not start until an operator has chosen one.
"""

import json
import logging
import os
from pathlib import Path

from quorate.core.errors import ConfigError, InvariantBroken
from quorate.core.storage.file_errors import file_error
from quorate.core.storage.folder import sync_folder, write_durably

VERDICT = "DIVERGED"
QUARANTINE = "set-aside"
PARTS = ("log", "state", "snapshots")

log = logging.getLogger("quorate")


def remember(folder: Path, why: str, *, outvoted: bool) -> None:
    """Record the divergence durably. `outvoted` means that a majority had another state."""
    write_durably(folder / VERDICT, json.dumps({"why": why, "outvoted": outvoted}).encode())


def verdict_on(folder: Path) -> str:
    """Return the recorded reason why this copy has diverged, or "" if there is none."""
    try:
        return str(json.loads((folder / VERDICT).read_bytes())["why"])
    except FileNotFoundError:
        return ""


def overrule(folder: Path) -> None:
    """Delete the record of a divergence, because an operator has chosen this copy."""
    (folder / VERDICT).unlink(missing_ok=True)
    sync_folder(folder)


def quarantine(folder: Path) -> None:
    """Quarantine a diverged copy. Call this before the folder is opened.

    Raises:
        InvariantBroken: No state had a majority, so an operator must choose one.
        StorageFailed, ConfigError: The path cannot be used as a folder.
    """
    try:
        data = (folder / VERDICT).read_bytes()
    except FileNotFoundError:
        return
    except OSError as error:
        raise file_error(error, folder, "opening the data folder") from error
    except ValueError as error:  # a NUL, or a character that the locale cannot encode
        raise ConfigError(
            f"{str(folder)!r} is not a valid folder name on this system: {error}"
        ) from error
    verdict = json.loads(data)
    if not verdict["outvoted"]:
        raise InvariantBroken(
            f"{verdict['why']}. No state has a majority, so the hosts that differ do not start. "
            f"Choose one: `quorate recover --data {folder}` makes this host a cluster of one. "
            "Then start the others with new data folders, and keep the old ones"
        )
    place = folder / QUARANTINE / str(1 + len(list((folder / QUARANTINE).glob("*"))))
    place.mkdir(parents=True, exist_ok=True)
    for part in PARTS:
        if (folder / part).exists():
            (folder / part).rename(place / part)
    sync_folder(place)
    (folder / VERDICT).unlink()
    sync_folder(folder)
    log.warning(
        "%s. That copy is quarantined in %s; this host rejoins as a non-voting member until it "
        "has caught up",
        verdict["why"],
        place,
    )


def has_quarantined(folder: Path) -> bool:
    """Return whether the folder has a quarantined copy, and so must not bootstrap a new group."""
    return os.path.isdir(folder / QUARANTINE)
