"""Tunes the interpreter for a process that runs only a command or a host (`tune_interpreter=True`).

No other code in a host changes process-wide interpreter settings.
"""

import gc
import sys
from collections.abc import Generator
from contextlib import contextmanager

SWITCH_INTERVAL_S = 0.0005
COLLECTOR_THRESHOLDS = (50_000, 20, 50)
"""Allocations before a young collection, then collections before each older generation's."""


@contextmanager
def collector_paused() -> Generator[None]:
    """Load a command's modules without garbage collection, and exempt them from later collections.

    Collections during the imports and at exit would take a fifth of a short command.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def tune_interpreter() -> None:
    """Shorten the thread switch interval and make garbage collections rarer.

    The storage thread should not wait 5 ms for the GIL. The collector should not repeatedly scan
    thousands of in-flight commands, which form no cycles, or the permanent objects from startup.
    """
    if sys.getswitchinterval() > SWITCH_INTERVAL_S:
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        gc.freeze()
        gc.set_threshold(*COLLECTOR_THRESHOLDS)
