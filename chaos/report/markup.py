"""Builds HTML and SVG, with escaping by default.

Any string that is not `Markup` is escaped. Concatenation yields a plain string again, so a mistake
shows up as visible text instead of injecting markup.
"""

import html
import re
from collections.abc import Iterable

LETTERS_MAX = 4_000
"""Longer strings are truncated."""
UNPRINTABLE = re.compile(
    "[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ud800-\udfff\ufdd0-\ufdef\ufffe\uffff]"
)
TURNING = re.compile("[\u202a-\u202e\u2066-\u2069]")
"""Bidirectional control characters, which can disguise text."""
NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9:-]*")
VOID = frozenset({"meta", "br", "link", "input", "hr"})


class Markup(str):
    """A string that is already safe markup."""

    __slots__ = ()


def escape(text: object) -> str:
    """Truncate and escape a value for text or an attribute. Unprintable characters become `�`."""
    return whole(clip(str(text), LETTERS_MAX))


def whole(text: str) -> Markup:
    """Escape without truncating, for SVG paths and JSON."""
    plain = UNPRINTABLE.sub("\ufffd", TURNING.sub("\ufffd", text))
    return Markup(html.escape(plain, quote=True))


def clip(text: str, letters: int) -> str:
    """Truncate `text` to at most `letters` characters."""
    return text if len(text) <= letters else text[: max(1, letters - 1)] + "…"


def join(parts: Iterable[str], between: str = "") -> Markup:
    """Concatenate the parts, escaping plain strings."""
    return Markup(between.join(p if isinstance(p, Markup) else escape(p) for p in parts))


def tag(name: str, /, *children: str | Iterable[str], **attributes: object) -> Markup:
    """Build an element.

    `class_` becomes `class`, and `data_x` becomes `data-x`. An attribute is omitted for None or
    False, and has no value for True. Floats get one decimal place. A `Markup` value must already
    have its quotes escaped.
    """
    words = [name]
    for key, value in attributes.items():
        attribute = key.rstrip("_").replace("_", "-")
        if value is None or value is False:
            continue
        if not NAME.fullmatch(attribute):
            raise ValueError(f"{attribute!r} is not a valid attribute name")
        words.append(attribute if value is True else f'{attribute}="{_value(value)}"')
    if name in VOID:
        return Markup(f"<{' '.join(words)}>")
    inner = join(join((c,)) if isinstance(c, str) else join(c) for c in children)
    return Markup(f"<{' '.join(words)}>{inner}</{name}>")


def _value(value: object) -> str:
    if isinstance(value, Markup):
        return value
    if isinstance(value, float):
        return number(value)
    return escape(value)


def number(value: float) -> str:
    """Format a coordinate with at most one decimal place."""
    text = f"{value:.1f}"
    return text[:-2] if text.endswith(".0") else text
