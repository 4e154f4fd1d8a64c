"""The environment of a child process."""

import os
import sys
from pathlib import Path


def child_environment(checkout: Path | None = None) -> dict[str, str]:
    """Return the environment, with this package or `checkout` added to `PYTHONPATH`."""
    root = checkout or Path(sys.modules["quorate"].__path__[0]).resolve().parent
    paths = [str(root), *filter(None, [os.environ.get("PYTHONPATH")])]
    return {**os.environ, "PYTHONPATH": os.pathsep.join(paths)}
