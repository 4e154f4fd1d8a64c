"""Formats numbers for the report."""

import math
from collections.abc import Sequence


def seconds(value: float | None) -> str:
    """Format a duration as `12 µs`, `3.4 ms` or `2 min 5 s`, and None as `never`."""
    if value is None:
        return "never"
    for limit, factor, unit in ((0.001, 1e6, "µs"), (1.0, 1e3, "ms"), (100.0, 1.0, "s")):
        if value < limit:
            return f"{short(value * factor)} {unit}"
    minutes, rest = divmod(round(value), 60)
    return f"{minutes} min {rest} s" if rest else f"{minutes} min"


def short(value: float) -> str:
    """Format a number compactly, as in `0.12`, `3.4`, `12` or `1 234`."""
    if value == 0:
        return "0"
    digits = max(0, min(2, 1 - math.floor(math.log10(abs(value)))))
    text = f"{value:,.{digits}f}".replace(",", "\u202f")
    return text.rstrip("0").rstrip(".") if "." in text else text


def count(value: int) -> str:
    """Format an integer with digit groups, as in `12 345`."""
    return f"{value:,}".replace(",", "\u202f")


def moment(value: float) -> str:
    """Format a time on the axis, as in `3.25 s`."""
    return f"{value:.{1 if value >= 10 else 2}f}".rstrip("0").rstrip(".") + " s"


def percent(share: float) -> str:
    """Format a fraction as a percentage, without rounding it to `0 %` or `100 %`."""
    if 0 < share < 0.01:
        return "<1 %"
    if 0.99 < share < 1:
        return ">99 %"
    return f"{share * 100:.0f} %"


def many(value: int, one: str, more: str = "") -> str:
    """Format a count with its noun, as in `1 fault` or `2 faults`."""
    return f"{count(value)} {one if value == 1 else more or one + 's'}"


def listed(names: Sequence[str], most: int = 6) -> str:
    """Format names as `a, b and c`. Those beyond `most` are only counted."""
    if not names:
        return "nothing"
    shown = [*names[:most], *([f"{len(names) - most} more"] if len(names) > most else [])]
    return shown[0] if len(shown) == 1 else f"{', '.join(shown[:-1])} and {shown[-1]}"


def ticks(most: float, wanted: int = 5) -> list[float]:
    """Round values from 0 to at least `most`."""
    if most <= 0 or not math.isfinite(most):
        return [0.0, 1.0]
    rough = most / wanted
    power = 10 ** math.floor(math.log10(rough))
    step = next(power * factor for factor in (1, 2, 5, 10) if power * factor >= rough * 0.999)
    return [step * place for place in range(math.ceil(most / step - 1e-9) + 1)]
