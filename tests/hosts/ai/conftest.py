"""Isolates the tests from each other's model requests."""

import gc
import sys

import pytest

from tests.hosts.ai.models import ASKED, PAID


@pytest.fixture(autouse=True)
def nothing_asked():
    ASKED.clear()
    PAID.clear()


@pytest.fixture(autouse=True)
def garbage_is_collected_outside_the_loop():
    """A host that is killed in virtual time leaves Pydantic AI's generators suspended.

    Their finalizers enter anyio's cancel scopes, which would corrupt whichever task is running.
    """
    gc.freeze()  # so that the collection below is quick
    gc.disable()
    yield
    hook, sys.unraisablehook = sys.unraisablehook, lambda _: None
    gc.collect()
    sys.unraisablehook = hook
    gc.enable()
    gc.unfreeze()
