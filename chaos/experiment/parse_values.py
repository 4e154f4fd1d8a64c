"""Parses the values that occur throughout an experiment file. Mistakes raise `UsageError`."""

import re
from collections.abc import Collection, Sequence
from typing import Any, Final, cast

from quorate.chaos.experiment.model import HOLDER, ROLES
from quorate.core.errors import UsageError
from quorate.hosts.settings.config import check_host_id, suggestion

DURATION_MAX_S: Final = 3600.0
SENTENCE_CHARS_MAX: Final = 1000
UNITS: Final = {
    **dict.fromkeys(("ms", "millisecond", "milliseconds"), 0.001),
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1.0),
    **dict.fromkeys(("min", "minute", "minutes"), 60.0),
}
RATE_UNITS: Final = {"kB/s": 1, "KB/s": 1, "MB/s": 1000, "kbit/s": 0.125, "Mbit/s": 125}
"""Each unit in kilobytes per second, which is the resolution of Toxiproxy."""
RATE_MAX_KB_S: Final = 1_000_000
RESERVED: Final = (*ROLES, "and", "another", "for", "from", "on", "the", "to")
"""Words of the timeline, which therefore cannot name a host."""


def seconds(value: object, what: str, *, zero: bool = False) -> float:
    """Parse a duration such as "80 ms", which must be above 0 unless `zero` is true."""
    found = re.fullmatch(r"([0-9]*\.?[0-9]+) ?([a-z]+)", str(value).strip())
    if found is None or found[2] not in UNITS:
        raise UsageError(
            f'{what} must be a duration with a unit, such as "80 ms", "5 s" or "2 min", '
            f"not {value!r}"
        )
    amount = round(float(found[1]) * UNITS[found[2]], 6)
    if amount > DURATION_MAX_S:
        raise UsageError(f"{what} must be at most {DURATION_MAX_S:g} s, not {value}")
    if not amount and not zero:
        raise UsageError(f"{what} must be above 0")
    return amount


def kilobytes_per_s(text: str) -> int:
    """Parse a bandwidth such as "100 kB/s", and round it to whole kilobytes per second."""
    parts = re.fullmatch(r"([0-9]*\.?[0-9]+) ?(\S+)", text)
    if parts is None or parts[2] not in RATE_UNITS:
        raise UsageError(
            f"the bandwidth must be a number with one of the units {', '.join(RATE_UNITS)}, "
            f"not {text!r}"
        )
    rate_kb_s = float(parts[1]) * RATE_UNITS[parts[2]]
    if not 1 <= rate_kb_s <= RATE_MAX_KB_S:
        raise UsageError(
            f"the bandwidth must be from 1 kB/s to {RATE_MAX_KB_S // 1000} MB/s, not {text}"
        )
    return round(rate_kb_s)


def integer(value: object, what: str, low: int, high: int) -> int:
    """Return a whole number from `low` to `high`."""
    if not isinstance(value, int) or isinstance(value, bool) or not low <= value <= high:
        raise UsageError(f"{what} must be a whole number from {low} to {high}, not {value!r}")
    return value


def string(value: object, what: str) -> str:
    """Return a string."""
    if not isinstance(value, str):
        raise UsageError(f"{what} must be a quoted string, not {value!r}")
    return value


def items(value: object, what: str) -> list[Any]:
    """Return a list."""
    if not isinstance(value, list):
        raise UsageError(f"{what} must be a list in square brackets, not {value!r}")
    return cast("list[Any]", value)


def table(value: object, what: str) -> dict[str, Any]:
    """Return a table."""
    if not isinstance(value, dict):
        raise UsageError(f"{what} must be a table of keys and values, not {value!r}")
    return cast("dict[str, Any]", value)


def choice(value: object, what: str, known: Collection[str]) -> str:
    """Return one of the `known` names."""
    name = string(value, f"the {what}")
    if name not in known:
        if name.lower() in known:
            raise UsageError(f"unknown {what} {name!r}; write it in lower case")
        raise UsageError(f"unknown {what} {name!r}{suggestion(name, known)}")
    return name


def sentence(value: object, what: str) -> str:
    """Return a sentence with single spaces between its words."""
    text = " ".join(string(value, what).split())
    if len(text) > SENTENCE_CHARS_MAX:
        raise UsageError(f"{what} must have at most {SENTENCE_CHARS_MAX} characters")
    return text


def process_name(name: str, what: str) -> str:
    """Return a valid name for a host or a client."""
    if not re.fullmatch(r"[a-z][a-z0-9-]*", name):
        raise UsageError(
            f"the {what} name {name!r} must start with a letter, and consist of a-z, 0-9 and -"
        )
    if check_host_id(name) in RESERVED:
        raise UsageError(f"{name!r} has a meaning in the timeline: choose another {what} name")
    return name


def targets(text: str, known: Sequence[str], usage: str = "") -> tuple[str, ...]:
    """Parse a list such as "the leader, b and a follower" into names from `known`.

    `usage` is the error message for a phrase such as "a by 3 s", which is not a misspelled name.
    """
    found: list[str] = []
    for part in re.split(r" ?, ?(?:and )?| and ", text):
        name = re.sub(r"^(the |(a|another) (?=follower$))", "", part.strip())
        if usage and re.fullmatch(rf"{HOLDER}\S+", name):
            found.append(name)
            continue
        if usage and len(name.split()) > 2:  # "a follower" has two words
            raise UsageError(usage)
        found.append(choice(name, "host", known))
    return tuple(found)
