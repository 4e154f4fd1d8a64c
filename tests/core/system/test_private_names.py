"""The private name of asyncio that `core/system` relies on still exists."""

import asyncio
import selectors
from contextlib import closing

from quorate.core.system import forks, platform


def test_the_selector_of_a_loop_is_found():
    selector = selectors.DefaultSelector()
    with closing(asyncio.SelectorEventLoop(selector)) as loop:
        forks.keep_loop_from_children(loop)
        is_found = selector in forks._parent.selectors
        assert is_found == platform.is_shared_by_fork(selector), "asyncio has renamed `_selector`"
