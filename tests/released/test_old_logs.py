"""A log of an earlier command version has the effect that it had on its own release.

No digest would notice a difference, because all hosts apply such a log alike after a crash.
"""

import ast
import inspect
import tarfile
import textwrap
from importlib import import_module

import pytest

from quorate.core.values import codec
from tests.released.apply_log import outcome_of
from tests.released.support import LOGS
from tests.tidy.source import ROOT

pytestmark = pytest.mark.slow

with tarfile.open(LOGS) as archive:
    STORED = {member.name: codec.loads(archive.extractfile(member).read()) for member in archive}


@pytest.mark.parametrize("name", STORED)
def test_an_old_log_has_the_effect_that_it_had_on_its_release(name):
    entries, outcome = STORED[name]
    assert outcome_of(entries) == outcome


def version_branches():
    """Yield (module, class, method, position of the constant) for each comparison of a version."""
    for path in sorted((ROOT / "core" / "machine").rglob("*.py")):
        module = ".".join(("quorate", *path.relative_to(ROOT).with_suffix("").parts))
        for owner in ast.parse(path.read_text(encoding="utf-8")).body:
            is_class = isinstance(owner, ast.ClassDef)
            for method in owner.body if is_class else [owner]:
                for number, constant in enumerate(compared_versions(method)):
                    label = f"{owner.name}.{method.name}-{constant.id}"
                    yield pytest.param(
                        module, is_class and owner.name, method.name, number, id=label
                    )


def compared_versions(method):
    comparisons = [node for node in ast.walk(method) if isinstance(node, ast.Compare)]
    names = [node for one in comparisons for node in ast.walk(one) if isinstance(node, ast.Name)]
    return [name for name in names if name.id.endswith("_VERSION") and name.id != "COMMAND_VERSION"]


# Saving a state applies no command. `tests/live/test_rollback.py` checks the format that it writes.
BRANCHES = [branch for branch in version_branches() if branch.values[2] != "before_flush"]


@pytest.mark.parametrize(("module", "owner", "name", "number"), BRANCHES)
def test_injected_bug_a_version_branch_is_deleted(monkeypatch, module, owner, name, number):
    cls = getattr(import_module(module), owner) if owner else import_module(module)
    method, edited = getattr(cls, name), {}
    tree = ast.parse(textwrap.dedent(inspect.getsource(method)))
    compared_versions(tree)[number].id = "0"
    exec(ast.unparse(tree), method.__globals__, edited)  # tidy-ok: the project's own method
    monkeypatch.setattr(method, "__code__", edited[name].__code__)
    assert any(outcome_of(entries) != outcome for entries, outcome in STORED.values())


def test_the_branches_are_found():
    assert len(BRANCHES) >= 15
