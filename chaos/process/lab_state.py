"""Finds a running cluster by the file in which its runner has recorded the addresses."""

import json
import os
from pathlib import Path
from typing import Any

STATE = "lab.json"


def running_lab(root: Path) -> dict[str, Any] | None:
    """Return the recorded state of a running cluster in or under `root`, if there is one."""
    for path in (root / STATE, *sorted(root.glob(f"*/{STATE}"), reverse=True)):
        try:
            body: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
            os.kill(int(body["pid"]), 0)
        except OSError, ValueError, KeyError:
            continue
        return body
    return None
