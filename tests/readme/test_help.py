"""Completion and `help()` show the public API only, and internal members keep working."""

import dataclasses
import pydoc
import re
import rlcompleter
import runpy
from typing import Protocol
from unittest.mock import Mock, create_autospec

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.calls.public_api import PublicApi, internal_names
from tests.readme.api import members, public
from tests.scenarios import FAST

CLASSES = [cls for cls in public() if isinstance(cls, type) and issubclass(cls, PublicApi)]


def help_of(thing):
    return pydoc.render_doc(thing, renderer=pydoc.plaintext)


def test_the_help_of_the_package_is_an_overview():
    text = help_of(quorate)
    assert "Cluster.local" in text and len(text.splitlines()) < 80
    assert set(dir(quorate)) == set(quorate.__all__)
    assert all(hasattr(quorate, name) for name in quorate.__all__)


@pytest.mark.parametrize("cls", CLASSES)
def test_the_help_of_a_class_omits_only_its_internal_members(cls):
    shown = set(re.findall(r"(?m)^ \|  (?:async )?(\w+)(?:\(| = |$)", help_of(cls)))
    assert not shown & internal_names(cls)
    assert shown >= {member.name for member in members(cls) if hasattr(cls, member.name)}


def test_the_help_of_the_settings_describes_every_field():
    attributes = help_of(quorate.Settings).partition("Attributes:")[2].partition("Method res")[0]
    described = re.findall(r"(?m)^ \| {6}(\w+): \w", attributes)
    assert described == [field.name for field in dataclasses.fields(quorate.Settings)]


async def test_completion_offers_exactly_the_documented_members():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        parts = host.kv, host.leases, host.agents, host.runs, host.members, host.partition
        for thing in (host, *parts, host.store("s"), host.session(), host.kv.watch()):
            matches = rlcompleter.Completer({"it": thing}).attr_matches("it.")
            offered = {match[3:].rstrip("()") for match in matches}
            assert offered == {name for name in dir(thing) if not name.startswith("_")}
            assert offered == {member.name for member in members(type(thing))}


def test_a_programs_own_module_named_mock_sees_the_public_members(tmp_path):
    module = tmp_path / "mock.py"
    module.write_text("import quorate\nnames = dir(quorate.Cluster.local(1))")
    assert "prepare" not in runpy.run_path(str(module))["names"]


def test_a_mock_of_a_class_keeps_the_internal_members():
    assert create_autospec(quorate.Cluster).prepare
    assert Mock(spec=quorate.Cluster.local(1)).prepare


@pytest.mark.parametrize("cls", [quorate.Host, quorate.Cluster, quorate.Pool])
def test_a_subclass_may_have_a_protocol_and_private_names_of_its_own(cls):
    class Named(Protocol):
        def label(self) -> str: ...

    class Subclass(cls, Named):
        def _internal(self):
            pass

    instance = object.__new__(Subclass)
    assert "label" in dir(instance)
    assert isinstance(instance, cls)
