"""The placement requirements and hints of an agent.

Requirements (class, version, labels and resources) are mandatory. Hints are preferences, and one
that no host satisfies is dropped. `start` validates both, and suggests corrections. They are stored
as plain values in the agent's spec, and fields from newer releases are ignored.
"""

import math
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple, cast

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.structures.suggestions import did_you_mean
from quorate.core.structures.type_guards import is_dict, is_int

HINTS: Final = ("host", "near", "avoid", "spread")
SLOTS: Final = "slots"
"""The resource of which every agent takes one, unless it requests another amount."""
MEMORY_MB: Final = "memory_mb"
RESOURCES_MAX: Final = 16
NEEDS_MAX: Final = 16
AVOIDED_NAMES_MAX: Final = 64
NAME_CHARS_MAX: Final = 128
VALUE_CHARS_MAX: Final = 1024

Pairs = tuple[tuple[str, float], ...]
Shape = tuple[str, int, tuple[tuple[str, str], ...]]


class Requirements(NamedTuple):
    """The requirements and hints of one agent. Equal demands are treated alike."""

    kind: str = ""
    version: int = 1
    """The host's class must have at least this version."""
    resources: Pairs = ()
    """Sorted (name, amount) pairs. `slots` appears only if it is not 1."""
    needs: tuple[tuple[str, str], ...] = ()
    """(label, value) that the host must have, sorted."""
    host: str = ""
    """Hint: on this host."""
    near: str = ""
    """Hint: on the host of the agent with this name."""
    avoid: tuple[str, ...] = ()
    """Hint: not on these hosts, nor on the hosts of these agents."""
    spread: str = ""
    """Hint: apart from the other agents of this group."""

    @property
    def shape(self) -> Shape:
        """The requirements that do not depend on a host's free capacity."""
        return (self.kind, self.version, self.needs)

    @property
    def tracked(self) -> bool:
        """Whether the agent has resources or a spread group that must be counted."""
        return bool(self.resources or self.spread)

    def to_plain(self) -> dict[str, Any]:
        """Return the form that is stored in the spec."""
        plain: dict[str, Any] = {"kind": self.kind, "version": self.version}
        hints: dict[str, Any] = {
            name: list(value) if name == "avoid" else value
            for name in HINTS
            if (value := getattr(self, name))
        }
        optional = {"resources": dict(self.resources), "needs": dict(self.needs), "hints": hints}
        return plain | {name: value for name, value in optional.items() if value}

    @classmethod
    def from_plain(cls, plain: Any) -> Requirements:
        """Decode the result of `to_plain`. Raises `UsageError` if it is malformed."""
        if not plain:
            return _ANY
        if not is_dict(plain):
            raise UsageError("malformed demand of an agent")
        hints = _map("hints", plain.get("hints"))
        return demand(
            plain.get("kind", ""),
            plain.get("version", 1),
            resources=plain.get("resources"),
            hints={name: value for name, value in hints.items() if name in HINTS},
            needs=plain.get("needs"),
        )


_ANY: Final = Requirements()


def demand(
    kind: Any,
    version: Any = 1,
    *,
    memory_mb: float | None = None,
    resources: Mapping[str, float] | None = None,
    hints: Mapping[str, Any] | None = None,
    needs: Mapping[str, str] | None = None,
) -> Requirements:
    """Validate the placement options of `start`. Raises `UsageError`, `LimitExceeded`.

    `memory_mb` is the class's limit, which `resources` can override. Agents can be given by name or
    by proxy.
    """
    if not isinstance(kind, str) or not is_int(version, 1):
        raise UsageError(
            f"kind={kind!r}, version={version!r}: the kind must be a string, and the version a "
            "positive integer"
        )
    if not (memory_mb or resources or hints or needs):
        return Requirements(kind, version)
    wishes = _map("hints", hints)
    for name in wishes:
        if name not in HINTS:
            hint = did_you_mean(str(name), HINTS, f"valid names are {', '.join(HINTS)}")
            raise UsageError(f"hints= has no {name!r}; {hint}")
    return Requirements(
        kind,
        version,
        _resources(_map("resources", resources), memory_mb),
        _needs(_map("needs", needs)),
        _name("hints['host']", wishes.get("host")),
        _name("hints['near']", wishes.get("near")),
        _names("hints['avoid']", wishes.get("avoid")),
        _name("hints['spread']", wishes.get("spread")),
    )


# --- checks ---------------------------------------------------------------------------------------


def _map(what: str, value: object) -> dict[Any, Any]:
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise UsageError(f"{what}= must be a map, not {type(value).__name__}")
    return dict(cast("Mapping[Any, Any]", value))


def _resources(given: dict[Any, Any], memory_mb: float | None) -> Pairs:
    if memory_mb and MEMORY_MB not in given:
        given[MEMORY_MB] = memory_mb
    if len(given) > RESOURCES_MAX:
        raise LimitExceeded(f"resources= has {len(given)} entries; the limit is {RESOURCES_MAX}")
    found: list[tuple[str, float]] = []
    for name, amount in given.items():
        _check_label("resources=", name)
        if isinstance(amount, bool) or not isinstance(amount, int | float):
            raise UsageError(f"resources[{name!r}] must be a number, not {amount!r}")
        if not math.isfinite(amount) or amount < 0:
            raise UsageError(f"resources[{name!r}] must be 0 or more, not {amount!r}")
        usual = 1 if name == SLOTS else 0
        if amount != usual:
            found.append((name, amount))
    return tuple(sorted(found))


def _needs(given: dict[Any, Any]) -> tuple[tuple[str, str], ...]:
    if len(given) > NEEDS_MAX:
        raise LimitExceeded(f"needs= has {len(given)} labels; the limit is {NEEDS_MAX}")
    for name, value in given.items():
        _check_label("needs=", name)
        if not isinstance(value, str) or len(value) > VALUE_CHARS_MAX:
            raise UsageError(
                f"needs[{name!r}] must be a string of at most {VALUE_CHARS_MAX} characters, not "
                f"{value!r}"
            )
    return tuple(sorted(given.items()))


def _check_label(what: str, name: object) -> None:
    if not isinstance(name, str) or not 0 < len(name) <= NAME_CHARS_MAX:
        raise UsageError(f"{what} {name!r} is not a name of 1 to {NAME_CHARS_MAX} characters")


def _name(what: str, value: Any) -> str:
    """Return a name, or the name of a proxy or host that was given instead."""
    if value is None:
        return ""
    given: object = value
    if not isinstance(given, str):
        given = getattr(value, "name", None)
    if not isinstance(given, str):
        given = getattr(value, "id", None)
    if not isinstance(given, str) or not 0 < len(given) <= VALUE_CHARS_MAX:
        raise UsageError(f"{what} must be a name, not {value!r}")
    return given


def _names(what: str, value: Any) -> tuple[str, ...]:
    if value is None:
        return ()
    many: list[Any] = (
        list(cast("Iterable[Any]", value)) if isinstance(value, list | tuple | set) else [value]
    )
    if len(many) > AVOIDED_NAMES_MAX:
        raise LimitExceeded(f"{what} has {len(many)} names; the limit is {AVOIDED_NAMES_MAX}")
    return tuple(sorted({_name(what, one) for one in many if one is not None}))
