"""A simulation leaves the garbage collector as it found it."""

import gc

from quorate.chaos.virtual.garbage import collected_once


def test_a_nested_block_neither_enables_nor_unfreezes_the_collector():
    with collected_once():
        with collected_once():
            pass
        assert not gc.isenabled()
        assert gc.get_freeze_count() > 0
    assert gc.isenabled()
