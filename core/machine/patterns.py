"""Glob patterns for names and keys, such as `cart:*` and `*user:1*`.

Only `*` is special, and it matches any characters. Matching never backtracks.
"""


class Pattern:
    """A pattern, split at each `*`."""

    __slots__ = ("_middles", "_suffix", "literal_prefix", "piece", "text")

    def __init__(self, text: str) -> None:
        self.text = text
        parts = text.split("*")
        self.literal_prefix = parts[0]
        """The prefix of every match. For a pattern without `*`, this is the whole pattern."""
        self._suffix = parts[-1] if len(parts) > 1 else None
        self._middles = [part for part in parts[1:-1] if part]
        self.piece = max(parts, key=len)
        """The longest literal part, which every match contains."""

    def matches(self, text: str) -> bool:
        if self._suffix is None:
            return text == self.literal_prefix
        if not text.startswith(self.literal_prefix) or not text.endswith(self._suffix):
            return False
        at = len(self.literal_prefix)
        end = len(text) - len(self._suffix)
        for middle in self._middles:
            position = text.find(middle, at, end)
            if position < 0:
                return False
            at = position + len(middle)
        return at <= end


def containing(text: str) -> str:
    """Return the pattern for strings that contain `text`, which must not contain `*`."""
    return f"*{text}*"
