"""An enum member whose value is None is not confused with None."""

from enum import Enum

import pytest

from quorate import WrongType
from quorate.core.values import typed


class Limit(Enum):
    UNLIMITED = None
    ONE = 1


def test_the_member_is_refused_only_where_none_is_allowed_too():
    typed.check(Limit.UNLIMITED, Limit, "limit")
    typed.check(Limit.ONE, Limit | None, "limit")
    with pytest.raises(WrongType, match="would come back as a NoneType"):
        typed.check(Limit.UNLIMITED, Limit | None, "limit")
