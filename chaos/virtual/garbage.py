"""Garbage collection for simulated runs.

A run is short and creates many reference cycles, so its garbage is collected once, at the end.
Older objects, such as a test runner's, are not scanned. The unfinished coroutines of killed
processes are closed without warnings.
"""

from __future__ import annotations

import gc
import sys
import warnings
from collections.abc import Coroutine, Generator
from contextlib import contextmanager
from typing import Any


@contextmanager
def collected_once() -> Generator[None]:
    """Disable garbage collection during the block, and collect once afterwards."""
    was_enabled, was_frozen = gc.isenabled(), gc.get_freeze_count() > 0
    gc.disable()
    if not was_frozen:  # `unfreeze` would also undo the caller's freeze
        gc.freeze()
    tell = sys.unraisablehook

    def hear(problem: Any) -> None:
        if not isinstance(problem.object, Coroutine):
            tell(problem)

    sys.unraisablehook = hear
    try:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning)
            try:
                yield
            finally:
                gc.collect()
    finally:
        sys.unraisablehook = tell
        if not was_frozen:
            gc.unfreeze()
        if was_enabled:
            gc.enable()
