"""Every injected bug for live chaos runs can be applied and fully removed, and a single host still
starts and works with it.

Chaos runs show that each bug is detected: see chaos/selftest/mutants/README.md.
"""

import asyncio
import inspect
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from quorate.chaos.live.runner.options import RunOptions
from quorate.chaos.patches import changed, changes_of
from quorate.chaos.selftest.catalogue import SUBJECTS
from quorate.chaos.selftest.mutants import catalogue
from quorate.chaos.selftest.mutants.catalogue import (
    LIVE_MUTANTS,
    PROGRAM_MUTANTS,
    live_mutant,
    virtual_mutants,
)
from quorate.core.errors import UsageError
from quorate.hosts.node.host import Host

pytestmark = pytest.mark.slow

START_S = 10.0
QUICK = {"heartbeat_s": 0.03, "election_min_s": 0.2, "election_max_s": 0.3}
"""A group of one need not wait for anybody."""


@pytest.mark.parametrize("name", sorted(LIVE_MUTANTS))
def test_a_mutant_changes_the_product_and_nothing_stays(name: str) -> None:
    mutant, _ = LIVE_MUTANTS[name]
    assert mutant.changes
    before = [vars(owner).get(at) for owner, at, _ in mutant.changes]
    with mutant.injected():
        for (owner, at, replacement), own in zip(mutant.changes, before, strict=True):
            assert getattr(owner, at) is not own
            if inspect.isclass(replacement) and inspect.isclass(own):
                assert issubclass(replacement, own), "a mutant is a subclass of what it replaces"
                assert _overrides(replacement, own)
    assert [vars(owner).get(at) for owner, at, _ in mutant.changes] == before


def test_a_patch_of_a_missing_attribute_fails_and_undoes_the_others() -> None:
    with pytest.raises(AttributeError), changed([(Host, "ready", None), (Host, "missing", None)]):
        pass
    assert Host.ready is not None


def _overrides(made: type, own: type) -> bool:
    """Some class between the two defines a method that the product's class has (or an
    attribute)."""
    between = made.__mro__[: made.__mro__.index(own)]
    implicit = ("__module__", "__doc__", "__slots__", "__qualname__")
    implicit += ("__abstractmethods__", "_abc_impl")
    return any(name in dir(own) and name not in implicit for cls in between for name in vars(cls))


@pytest.mark.parametrize("name", sorted(LIVE_MUTANTS))
def test_a_host_starts_with_it(name: str, tmp_path: Path) -> None:
    mutant, test = LIVE_MUTANTS[name]
    with mutant.injected():
        asyncio.run(_work(tmp_path, test.settings))


async def _work(folder: Path, settings: Mapping[str, Any]) -> None:
    more = {**QUICK, **settings, "session_lease_s": 2.0, "agent_lease_s": 2.0}
    async with Host("a", data=folder / "a", listen="127.0.0.1:0", **more) as host:
        await host.ready(START_S)
        await host.kv.put("x", 1)
        assert await host.kv.get("x") == 1


def test_the_catalogue_is_complete() -> None:
    assert len(LIVE_MUTANTS) >= 39
    for name, (_, test) in LIVE_MUTANTS.items():
        assert test.description and test.workload and test.nemesis and test.finds, name
    virtual = virtual_mutants()
    assert len({mutant.name for mutant in virtual}) == len(virtual)
    assert {mutant.subject for mutant in virtual} == set(SUBJECTS)
    for mutant in (*virtual, *PROGRAM_MUTANTS.values()):
        assert all(hasattr(owner, at) for owner, at, _ in mutant.changes), mutant.name


def test_a_live_worker_keeps_its_bug_and_does_not_import_the_simulator() -> None:
    program = """
import gc, sys
from quorate.chaos.patches import inject
from quorate.chaos.selftest.mutants import catalogue, machine, probes
inject(catalogue.live_path("cas-does-not-compare"))
gc.collect()
assert sys.modules["quorate.core.machine.machine"].KvSpace is machine.UnconditionalSwap
assert "quorate.chaos.virtual" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


def test_an_unknown_mutant_is_named() -> None:
    with pytest.raises(UsageError, match="choose one of acknowledges-before-fsync"):
        live_mutant("nothing-of-the-kind")


def test_a_bug_is_found_by_its_path_and_shown_by_its_name() -> None:
    options = RunOptions(plant=catalogue.live_path("cas-does-not-compare"))
    assert changes_of(options.plant) == live_mutant("cas-does-not-compare")[0].changes
    assert options.command().endswith(" --plant cas-does-not-compare")


@pytest.mark.parametrize("bug", ["cas-does-not-compare", "no_such_module:bug", "json:bug"])
def test_a_path_that_names_no_bug_is_refused(bug: str) -> None:
    with pytest.raises(UsageError, match=bug):
        changes_of(bug)
