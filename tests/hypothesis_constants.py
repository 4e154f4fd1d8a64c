"""Keeps the constants of loaded modules out of derandomized property tests.

Hypothesis draws such constants as examples, and they depend on what a worker ran before. Tests
with random examples keep them, because they are likely boundary values.
"""

from hypothesis import settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants


def install():
    module_constants = providers._get_local_constants
    was_derandomized = None

    def constants():
        nonlocal was_derandomized
        is_derandomized = settings.default.derandomize
        if is_derandomized != was_derandomized:
            providers.CONSTANTS_CACHE.cache.clear()  # it was filled for the other kind of test
            was_derandomized = is_derandomized
        return Constants() if is_derandomized else module_constants()

    providers._get_local_constants = constants
