"""The built-in merge function for concurrent values, and the checks for user-supplied ones.

A merge function takes a list of two or more concurrent values and returns one value. Each host
calls it independently, in any order and any number of times, and all hosts must get the same bytes.
The function must therefore be commutative, associative, idempotent and deterministic. `check_merge`
searches for a counterexample when a store is opened, and `Merger` does so at run time.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import reduce
from itertools import combinations
from typing import Any, Final

from quorate.core.errors import QuorateError, UsageError
from quorate.core.structures.type_guards import is_dict, is_list_or_tuple
from quorate.core.values import codec
from quorate.core.values.marks import has_enum, with_enum_mark

MergeFunction = Callable[[list[Any]], Any]

CHECK_EVERY_CALLS: Final = 16
TRIPLES_MAX: Final = 200
SHOWN_CHARS_MAX: Final = 120

SAMPLES: Final[tuple[tuple[Any, ...], ...]] = (
    (
        {"qty": 2},
        {"qty": 3, "tags": ["a"]},
        {"tags": ["b", "a"], "note": "x"},
        {"qty": 2, "note": "y"},
    ),
    ([1, 2], [2, 3], [5], [1]),
    (["a", "b"], ["b"], ["c", "a"]),
    (1, 2, 5, -3),
    (1.5, 2.5, 0.25),
    ("a", "b", "ab"),
    (True, False),
    (b"x", b"y"),
)
"""The default inputs of `check_merge`. A family is skipped if the function raises for it."""


class MergeFailed(QuorateError):
    """The merge function raised an exception or violated a required property."""


def canonical(value: Any) -> bytes:
    """Encode a value so that equal values have equal bytes, regardless of dict order."""
    return codec.recode(_ordered(value))


def _ordered(value: Any) -> Any:
    if is_dict(value):
        return ["{", *sorted([canonical(key), _ordered(one)] for key, one in value.items())]
    if is_list_or_tuple(value):
        return ["[", *map(_ordered, value)]
    return bytes(value) if isinstance(value, bytearray) else value


# --- the built-in merge function ------------------------------------------------------------------


def semantic_merge(values: list[Any]) -> Any:
    """Merge concurrent values by their structure. Pass it as `merge=` to `host.store`.

    Dicts are merged recursively by key. Lists become the union of their elements, in a fixed order.
    Of two numbers or strings, the greater wins. Of two different types, the later in this list
    wins: None, bool, number, string, bytes, other types, list, dict.

    Additions from every side are kept, but a removed item reappears if another side still has it.
    Use a CRDT map if removals matter.

    Args:
        values: The concurrent values, in any order.

    Returns:
        The merged value.
    """
    return reduce(_merged, sorted(values, key=canonical)) if values else None


def _merged(one: Any, other: Any) -> Any:
    if canonical(one) == canonical(other):
        return one
    if is_dict(one) and is_dict(other):
        both = {**one, **other}
        return {
            key: _merged(one[key], other[key]) if key in one and key in other else both[key]
            for key in sorted(both, key=canonical)
        }
    if is_list_or_tuple(one) and is_list_or_tuple(other):
        elements = {canonical(element): element for element in (*one, *other)}
        return [elements[data] for data in sorted(elements)]
    return max(one, other, key=_rank)


def _rank(value: Any) -> tuple[int, Any, bytes]:
    """Return a sort key that orders all values: by type, then by value, then by encoding."""
    if value is None:
        return (0, 0, b"")
    if isinstance(value, bool):
        return (1, value, b"")
    if isinstance(value, int | float):
        return (2, value if value == value else float("-inf"), canonical(value))
    if isinstance(value, str):
        return (3, value, b"")
    if isinstance(value, bytes | bytearray):
        return (4, bytes(value), b"")
    sort = 7 if isinstance(value, dict) else 6 if isinstance(value, list | tuple) else 5
    return (sort, 0, canonical(value))


# --- the checks -----------------------------------------------------------------------------------


def check_merge(merge: MergeFunction, samples: Iterable[Any] | None = None) -> int:
    """Test `merge` for the required properties, and return the number of inputs tried.

    `samples` are values of the kind that the store will hold; the default is `SAMPLES`. Raises
    `UsageError` with a counterexample if one is found.
    """
    if not callable(merge):
        raise UsageError(f"merge= must be a function of a list of values, not {merge!r}")
    families = SAMPLES if samples is None else (tuple(samples),)
    tried = 0
    for family in families:
        for group in _groups(family):
            try:
                broken = counterexample(merge, group)
            except Exception as error:  # a user's function may raise anything
                if samples is None:
                    break
                raise UsageError(
                    f"the merge function raised {type(error).__name__} for {_shown(group)}: {error}"
                ) from error
            tried += 1
            if broken:
                raise UsageError(f"the merge function {broken}")
    return tried


def _groups(family: Sequence[Any]) -> list[tuple[Any, ...]]:
    twins = ((value, value) for value in family)
    return [*twins, *combinations(family, 2), *combinations(family, 3)][:TRIPLES_MAX]


def counterexample(merge: MergeFunction, group: Sequence[Any]) -> str:
    """Describe how `merge` fails on these values ("is not commutative: ..."), or return "".

    Exceptions from `merge` propagate.
    """

    def merged(*values: Any) -> Any:
        """Merge copies, because the function may change its arguments."""
        return merge([codec.decode_value(codec.encode_value(value)) for value in values])

    values = list(group)
    first = merged(*values)
    expected = canonical(first)
    if canonical(merged(*values)) != expected:
        return f"is not deterministic: it returned two different results for {_shown(values)}"
    turned = merged(*values[::-1])
    if canonical(turned) != expected:
        return (
            f"is not commutative: {_shown(values)} gives {_shown(first)}, but the reverse order "
            f"gives {_shown(turned)}"
        )
    if canonical(merged(first, first)) != expected:
        return f"is not idempotent: {_shown(first)} merged with itself gives something else"
    if len(values) > 2:
        left = merged(merged(*values[:-1]), values[-1])
        right = merged(values[0], merged(*values[1:]))
        if not canonical(left) == canonical(right) == expected:
            return (
                f"is not associative: {_shown(values)} gives {_shown(first)}, {_shown(left)} or "
                f"{_shown(right)}, depending on how it is grouped"
            )
    for value in values:
        again = merged(first, value)
        if canonical(again) != expected:
            return (
                f"is not idempotent: {_shown(first)}, which holds {_shown(value)}, merged with it "
                f"again gives {_shown(again)}"
            )
    return ""


def _shown(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= SHOWN_CHARS_MAX else text[: SHOWN_CHARS_MAX - 3] + "..."


class Merger:
    """Runs a merge function and periodically rechecks its properties.

    Any failure is raised as `MergeFailed`, and the caller then keeps the values as siblings.
    """

    def __init__(self, merge: MergeFunction) -> None:
        self.merge = merge
        self._calls = 0
        self._failed = 0

    def __call__(self, values: list[bytes]) -> bytes:
        """Merge encoded values and return the encoded result."""
        self._calls += 1
        try:
            decoded = [codec.decode_value(value) for value in values]
            is_checked = self._calls % CHECK_EVERY_CALLS == 1
            if is_checked and (broken := counterexample(self.merge, decoded)):
                raise MergeFailed(f"the merge function {broken}")
            merged = codec.encode_value(self.merge(decoded))
            return with_enum_mark(merged) if any(map(has_enum, values)) else merged
        except MergeFailed:
            self._failed += 1
            raise
        except Exception as error:  # a user's function may raise anything
            self._failed += 1
            raise MergeFailed(
                f"the merge function raised {type(error).__name__}: {error}"
            ) from error

    def statistics(self) -> dict[str, object]:
        return {"merges_total": self._calls, "merges_failed_total": self._failed}
