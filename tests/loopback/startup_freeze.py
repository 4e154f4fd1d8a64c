"""Keeps the garbage collector away from the objects that a child process imports at startup.

The collector would scan them several times during the imports, and again at exit. That takes a
quarter of the time of a short process, and the tests start hundreds. A program that observes the
collector calls `gc.callbacks.clear()` and `gc.unfreeze()` first.
"""

import gc
import sys


def freeze_imported(phase, info):
    """Freeze the survivors of each collection, until the first one outside an import."""
    if phase != "stop":
        return
    frame = sys._getframe()
    while frame is not None and not frame.f_code.co_filename.startswith("<frozen importlib"):
        frame = frame.f_back
    if frame is None:
        gc.callbacks.remove(freeze_imported)
    else:
        gc.freeze()


def install():
    gc.callbacks.append(freeze_imported)
