"""Caches with one injected bug each. The scenario for each guarantee must detect its bug."""

from collections.abc import Callable
from typing import Any

import pytest

from quorate.consistency.cache import cache_commands
from quorate.consistency.cache.cache_commands import CacheCommands
from quorate.consistency.cache.cache_compute import CacheComputations
from quorate.consistency.cache.cache_lookup import CacheReader
from quorate.consistency.cache.index import Index
from quorate.core.machine import commands
from tests.async_tests import run_test
from tests.consistency.cache import test_cache as scenarios
from tests.consistency.cache import test_cache_expiry

Patch = pytest.MonkeyPatch


def always(answer: Any) -> Callable[..., Any]:
    def call(*_: Any) -> Any:
        return answer

    return call


def two_computations(patch: Patch) -> None:
    """A computation begins whatever the group holds."""

    async def take_off(self: Any, key: str, flight: Any, lease: Any, **seen: Any) -> Any:
        encoded = cache_commands.encode_flight(flight)
        put = commands.put("?" + key, encoded, lease.id, self._ns)
        return await self._do([], [put], len(encoded))

    patch.setattr(CacheCommands, "take_off", take_off)


def lost_invalidation(patch: Patch) -> None:
    """Only the entry is removed, so a computation in flight still stores its result."""

    async def invalidate(self: Any, key: str, timeout: float | None) -> Any:
        return await self._do([], [commands.delete("=" + key, self._ns)], 0, timeout)

    patch.setattr(CacheCommands, "invalidate", invalidate)


def served_from_here(patch: Patch) -> None:
    """An invalidation removes nothing: every host looks at what it knows."""

    async def invalidate(self: Any, key: str, timeout: float | None) -> Any:
        return await self._do([], [commands.delete("?" + key, self._ns)], 0, timeout)

    patch.setattr(CacheCommands, "invalidate", invalidate)


def never_handed_over(patch: Patch) -> None:
    def release_soon(self: Any, key: str, flight: Any) -> None:
        return None

    patch.setattr(CacheCommands, "release_soon", release_soon)


def lease_ignored(patch: Patch) -> None:
    """The function goes on though the lease is lost."""

    async def run(self: Any, fn: Any, lease: Any) -> Any:
        return await fn()

    patch.setattr(CacheComputations, "_run", run)


def dependencies_ignored(patch: Patch) -> None:
    patch.setattr(CacheReader, "is_unmoved", always(True))


def moved_while_computing_ignored(patch: Patch) -> None:
    """Dependencies are read when the computation ends instead of when it begins."""
    patch.setattr(cache_commands, "_unmoved", always([]))
    patch.setattr(CacheReader, "is_unmoved", always(True))


def never_too_old(patch: Patch) -> None:
    patch.setattr(CacheReader, "age_s", always(0.0))


def first_in_first_out(patch: Patch) -> None:
    patch.setattr(Index, "touch", always(None))


Mutant = Callable[[Patch], None]
CAUGHT: list[tuple[Mutant, Callable[..., object]]] = [
    (two_computations, scenarios.test_hundred_callers_on_three_hosts_share_one_computation),
    (lost_invalidation, scenarios.test_a_computation_that_began_before_an_invalidation_is_not_kept),
    (lost_invalidation, scenarios.test_a_waiter_computes_the_value_itself_after_an_invalidation),
    (served_from_here, scenarios.test_after_invalidate_returned_no_host_serves_the_old_value),
    (never_handed_over, scenarios.test_a_caller_that_is_cancelled_hands_over),
    (
        lease_ignored,
        scenarios.test_a_host_that_is_cut_off_is_replaced_and_two_never_compute_at_once,
    ),
    (dependencies_ignored, scenarios.test_a_value_depends_on_keys),
    (
        moved_while_computing_ignored,
        scenarios.test_a_value_whose_dependency_changed_during_its_computation_is_not_cached,
    ),
    (never_too_old, test_cache_expiry.test_an_old_entry_found_at_the_start_is_not_taken_for_new),
    (first_in_first_out, test_cache_expiry.test_a_full_cache_gives_up_what_nobody_asked_for),
]


@pytest.mark.parametrize(
    ("plant", "scenario"), CAUGHT, ids=[f"{p.__name__}-{s.__name__[5:30]}" for p, s in CAUGHT]
)
def test_an_injected_bug_fails_its_scenario(
    plant: Mutant, scenario: Callable[..., object], monkeypatch: pytest.MonkeyPatch
) -> None:
    run_test(scenario)
    plant(monkeypatch)
    with pytest.raises((AssertionError, Exception)):
        run_test(scenario)
