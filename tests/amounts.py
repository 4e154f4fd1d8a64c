"""How many seeds and examples a test uses. Soak runs (`QUORATE_SOAK=1`) use more."""

import os

import pytest

SOAK = os.environ.get("QUORATE_SOAK") == "1"


def amount(usual, *, soak):
    return soak if SOAK else usual


def seed_batches(size, *, soak):
    """Give a test five ranges of `seeds`, of which CI has one. A soak run gets one long range."""
    first, *further = (range(start, start + size) for start in range(0, 5 * size, size))
    batches = [first, *(pytest.param(seeds, marks=pytest.mark.heavy) for seeds in further)]
    return pytest.mark.parametrize("seeds", amount(batches, soak=[range(soak)]), ids=str)
