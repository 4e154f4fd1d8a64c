"""How many seeds and examples a test uses. Soak runs (`QUORATE_SOAK=1`) use more."""

import os

import pytest

SOAK = os.environ.get("QUORATE_SOAK") == "1"


def amount(usual, *, soak):
    return soak if SOAK else usual


def seed_batches(size, *, soak):
    """Give a test five ranges of `seeds`, which can rotate. A soak run gets a single long range."""
    batches = [range(first, first + size) for first in range(0, 5 * size, size)]
    return pytest.mark.parametrize("seeds", amount(batches, soak=[range(soak)]), ids=str)
