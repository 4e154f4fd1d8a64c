"""Runs `async def` tests. The marker `runner` chooses how, and virtual time is the default.

- `runner(run=run_real)` passes the test's coroutine to that function.
- `runner(fixture="cluster")` passes it to the `run` method of that fixture.
- If the test has positional-only parameters, as in `test_it(stage, /, tmp_path)`, the runner gets
  the function instead, and supplies them. The other parameters are fixtures.
- `runner(run=play, forward=["hosts"])` also passes the test's argument `hosts` to the runner.

Further arguments of the marker are passed on to the runner. Tests that use `quorate_cluster` are
left to quorate's own plugin.
"""

import inspect
from functools import partial

import pytest

from tests.scenarios import run_scenario

DEFAULT_RUNNER = pytest.mark.runner(run=run_scenario)


def pytest_configure(config):
    # A test that calls an async test directly would pass without running it.
    for warning in ("coroutine 'test_.*' was never awaited", ".*coroutine object test_"):
        config.addinivalue_line("filterwarnings", f"error:{warning}")


def pytest_pyfunc_call(pyfuncitem):
    test, fixtures = pyfuncitem.obj, pyfuncitem.funcargs
    if not inspect.iscoroutinefunction(test) or "quorate_cluster" in fixtures:
        return None
    _run(test, pyfuncitem.get_closest_marker("runner", DEFAULT_RUNNER), fixtures)
    return True


def run_test(test, **arguments):
    """Run a test from another test, which has usually injected a bug."""
    if not inspect.iscoroutinefunction(test):
        test(**arguments)
        return
    of_module = test.__globals__.get("pytestmark", [])
    of_module = of_module if isinstance(of_module, list) else [of_module]
    markers = [*getattr(test, "pytestmark", []), *of_module, DEFAULT_RUNNER]
    _run(test, next(marker for marker in markers if marker.name == "runner"), arguments)


def _run(test, marker, fixtures):
    options = dict(marker.kwargs)
    run = fixtures[options.pop("fixture")].run if "fixture" in options else options.pop("run")
    forwarded = [fixtures[name] for name in options.pop("forward", ())]
    supplied = test.__code__.co_posonlyargcount
    parameters = list(inspect.signature(test).parameters)[supplied:]
    scenario = partial(test, **{name: fixtures[name] for name in parameters if name in fixtures})
    run(scenario if supplied else scenario(), *forwarded, *marker.args, **options)
