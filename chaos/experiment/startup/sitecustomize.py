"""Connects a Python program to its experiment, which puts this folder first on `PYTHONPATH`."""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.util import find_spec

sys.path.remove(os.path.dirname(__file__))
_this = sys.modules.pop(__name__)
if find_spec(__name__):  # the environment's own, which this file hides
    import_module(__name__)
else:
    sys.modules[__name__] = _this
# A program's helper may use another Python. One that has quorate must not run unconnected.
if find_spec("quorate"):
    try:
        import_module("quorate.chaos.experiment.attach").attach()
    except Exception as error:
        sys.stderr.write(f"{sys.executable} cannot take part in the experiment: {error!r}\n")
        sys.stderr.flush()
        os._exit(1)
