"""Warns of a program that loses data or gets a wrong result, although it breaks no rule.

Such a program must keep working, so nothing is raised. A warning is logged at the moment of harm,
once for each process and subject, and names the remedy. A correct program sees none.
"""

import logging
import sys
from collections.abc import Hashable
from typing import Final

SUBJECTS_MAX: Final = 1024
"""Beyond this many, the oldest subject is forgotten, and can be warned of again."""

log = logging.getLogger("quorate.usage")
warned: dict[Hashable, None] = {}


def warn_once(subject: Hashable, text: str) -> None:
    """Log a warning, unless this process has logged one about the same subject.

    Args:
        subject: The kind of mistake and its place in the program, such as a class and a method.
            It must not contain the name of an agent or an ID, of which there can be millions.
        text: What has happened, and the remedy.
    """
    if subject not in warned:
        warned[subject] = None
        if len(warned) > SUBJECTS_MAX:
            warned.pop(next(iter(warned)), None)
        log.warning("%s (logged once)", text)


def is_library(module: str) -> bool:
    """Return whether a module is installed, or belongs to Python or quorate."""
    package = module.partition(".")[0]
    path = getattr(sys.modules.get(module), "__file__", None) or ""
    return package == "quorate" or package in sys.stdlib_module_names or "-packages" in path
