"""Garbage collection for simulated runs.

A run is short and creates many reference cycles, so its garbage is collected once, at the end.
Older objects, such as a test runner's, are not scanned. The unfinished coroutines of killed
processes are closed without warnings.
"""

import gc
import sys
import warnings
from collections.abc import Coroutine, Generator
from contextlib import contextmanager
from typing import Any

_is_frozen_by_caller = False


def _must_freeze() -> bool:
    """Return whether no objects are frozen. Otherwise `unfreeze` would undo the caller's freeze."""
    global _is_frozen_by_caller
    # Counting visits every frozen object, which can take as long as a short run.
    _is_frozen_by_caller = _is_frozen_by_caller or gc.get_freeze_count() > 0
    return not _is_frozen_by_caller


@contextmanager
def collected_once() -> Generator[None]:
    """Disable garbage collection during the block, and collect once afterwards."""
    was_enabled = gc.isenabled()
    freezes = was_enabled and _must_freeze()  # an enclosing block has disabled the collector
    gc.disable()
    if freezes:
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
        if freezes:
            gc.unfreeze()
        if was_enabled:
            gc.enable()
