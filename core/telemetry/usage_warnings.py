"""Warns of a program that loses data or gets a wrong result, although it breaks no rule.

Such a program must keep working, so nothing is raised. A warning is logged at the moment of harm,
once for each process and subject, and names the remedy. A correct program sees none.
"""

import logging
import sys
from collections import Counter
from collections.abc import Hashable
from enum import Enum
from typing import Any, Final, cast

from quorate.core.errors import UsageError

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


def check_untyped_read(value: object, default: object, what: str) -> None:
    """Raise `UsageError` if `value` is the plain form of the type of `default`.

    The caller would get one type for a missing key and another for a stored one. An enum with one
    member is a sentinel, and the members of a `StrEnum` or an `IntEnum` equal their values.
    """
    kind = type(default)
    if issubclass(kind, Counter):
        is_plain_form = isinstance(value, dict)
    else:
        is_enum = issubclass(kind, Enum) and not issubclass(kind, str | int) and len(kind) > 1
        is_plain_form = is_enum and _is_member_value(kind, value)
    if is_plain_form:
        raise UsageError(
            f"{what} would be read as the plain value {value!r:.60}, although its default is a "
            f"{kind.__name__}: pass a plain default, and convert the result with {kind.__name__}()"
        )


def _is_member_value(enum: Any, value: Any) -> bool:
    try:
        enum(tuple(cast("list[object]", value)) if isinstance(value, list) else value)
    except ValueError, TypeError:
        return False
    return True


def is_library(module: str) -> bool:
    """Return whether a module is installed, or belongs to Python or quorate."""
    package = module.partition(".")[0]
    path = getattr(sys.modules.get(module), "__file__", None) or ""
    return package == "quorate" or package in sys.stdlib_module_names or "-packages" in path
