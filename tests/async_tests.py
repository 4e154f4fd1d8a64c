"""Runs `async def` tests. The marker `runner` chooses how, and virtual time is the default.

- `runner(run=run_real)` passes the test's coroutine to that function.
- `runner(fixture="cluster")` passes it to the `run` method of that fixture.
- If the test has positional-only parameters, as in `test_it(stage, /, tmp_path)`, the runner gets
  the function instead, and supplies them. The other parameters are fixtures.

Further arguments of the marker are passed on to the runner. Tests that use `quorate_cluster` are
left to quorate's own plugin.
"""

import inspect
from functools import partial

import pytest

from tests.scenarios import run_scenario


def pytest_pyfunc_call(pyfuncitem):
    test, fixtures = pyfuncitem.obj, pyfuncitem.funcargs
    if not inspect.iscoroutinefunction(test) or "quorate_cluster" in fixtures:
        return None
    marker = pyfuncitem.get_closest_marker("runner") or pytest.mark.runner(run=run_scenario)
    options = dict(marker.kwargs)
    run = fixtures[options.pop("fixture")].run if "fixture" in options else options.pop("run")
    supplied = test.__code__.co_posonlyargcount
    parameters = list(inspect.signature(test).parameters)[supplied:]
    scenario = partial(test, **{name: fixtures[name] for name in parameters if name in fixtures})
    run(scenario if supplied else scenario(), *marker.args, **options)
    return True
