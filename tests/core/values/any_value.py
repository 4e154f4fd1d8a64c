"""Generates every kind of storable value, and defines what it must decode to.

`VALUES` draws small values with edge cases of nesting, signs, offsets, digits and keys.
"""

import datetime as dt
from decimal import Decimal
from typing import Any, cast

from hypothesis import strategies as st

OFFSETS = [0, 1, 30, 59, 60, 3599, 3600, 20_700, 86_399]
ZONES = st.sampled_from(
    [dt.timezone(dt.timedelta(seconds=sign * s)) for s in OFFSETS for sign in (1, -1)]
)
DECIMALS = st.builds(
    lambda sign, digits, exponent: Decimal((sign, tuple(map(int, str(digits))), exponent)),
    st.integers(0, 1),
    st.integers(0, 10**25) | st.just(0) | st.just(10**1232),
    st.integers(-30, 30) | st.sampled_from((-(10**6), 10**15)),
)
INTEGERS = st.sampled_from(
    [sign * (1 << bits) + more for bits in (63, 64, 4095) for more in (-1, 0) for sign in (1, -1)]
)
SCALARS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    INTEGERS,
    st.floats(),
    st.text(max_size=8),
    st.binary(max_size=8),
    DECIMALS,
    st.uuids(),
    st.dates(),
    st.datetimes(timezones=ZONES),
)
KEYS = SCALARS | st.tuples(SCALARS, SCALARS)
INNER = st.recursive(
    SCALARS,
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.tuples(inner)
        | st.dictionaries(st.text(max_size=3), inner, max_size=3)
        | st.dictionaries(KEYS, inner, max_size=3)
    ),
    max_leaves=6,
)


def nested(value: Any, levels: int) -> Any:
    """Return the value nested in this many lists."""
    for _ in range(levels):
        value = [value]
    return value


VALUES = INNER | st.builds(nested, INNER, st.integers(26, 34))
"""Some of them are too deep, and must be refused."""


def comparable(value: object) -> object:
    """Return a form that is equal only for values that a reader cannot tell apart.

    Type, sign, digits and UTC offset matter.
    """
    if isinstance(value, list | tuple):
        return [
            "tuple" if isinstance(value, tuple) else "list",
            *map(comparable, cast("list[object]", value)),
        ]
    if isinstance(value, dict):
        pairs = cast("dict[object, object]", value).items()
        return [
            "dict",
            *sorted(([comparable(key), comparable(one)] for key, one in pairs), key=repr),
        ]
    if isinstance(value, dt.datetime):
        return ["datetime", value.isoformat()]
    return [type(value).__name__, repr(value)]
