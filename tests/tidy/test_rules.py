"""Each rule catches an example violation, and accepts similar valid code."""

from collections.abc import Callable

import pytest

from tests.tidy import rules
from tests.tidy.cycles import cycles, too_many
from tests.tidy.source import Finding, Source

Rule = Callable[[Source], list[Finding]]

DOCSTRING = '"""A docstring."""\n'
MUTANTS: list[tuple[Rule, str, str]] = [
    (rules.layers, "core/raft/engine.py", "from quorate.hosts.node.host import Host"),
    (rules.layers, "core/machine/kv.py", "import quorate.core.storage.state_store"),
    (rules.layers, "core/wire/mesh.py", "from quorate.core.raft.driver import RaftDriver"),
    (rules.layers, "core/raft/driver.py", "from quorate.core.group.proposer import Proposer"),
    (rules.layers, "core/group/group.py", "from quorate.core.raft.driver import RaftDriver"),
    (rules.layers, "core/new_package/x.py", "from quorate.core import errors"),
    (rules.layers, "hosts/agents/migration/source.py", "from quorate.hosts import runs"),
    (rules.layers, "hosts/node/stalls/monitor.py", "import quorate.hosts.node.runtime.wiring"),
    (rules.layers, "consistency/crdt.py", "from quorate.hosts import host"),
    (rules.layers, "hosts/node/host.py", "from quorate import chaos"),
    (rules.layers, "hosts/node/host.py", "import quorate"),
    (rules.layers, "chaos/virtual/world.py", "import quorate.bench.load.closed_loop"),
    (rules.layers, "chaos/experiment/live.py", "lazy import quorate.chaos.selftest.catalogue"),
    (rules.layers, "chaos/pytest_plugin.py", "from quorate.chaos.selftest import seeds"),
    (rules.layers, "consistency/events/log.py", "from quorate.consistency.store import options"),
    (rules.purity, "chaos/selftest/subjects/group/subject.py", "import time"),
    (rules.layers, "core/errors.py", "def late():\n    from quorate.core.wire import mesh"),
    (rules.layers, "hosts/node/host.py", "from quorate.hosts.adapters import requires_extra"),
    (rules.adapters_use_the_public_api, "hosts/adapters/x.py", "from quorate.core import codec"),
    (rules.adapters_use_the_public_api, "hosts/adapters/x.py", "from quorate import hosts"),
    (
        rules.adapters_use_the_public_api,
        "hosts/adapters/x/y.py",
        "quorate.core.values.codec.encode(1)",
    ),
    (rules.purity, "core/machine/leases.py", "import time"),
    (rules.purity, "core/raft/engine.py", "from asyncio import Future"),
    (rules.purity, "core/machine/kv.py", "import random\nx = random.random()"),
    (rules.purity, "consistency/clock.py", "from random import choice"),
    (rules.purity, "chaos/virtual/world.py", "import time"),
    (rules.homes, "core/raft/journal.py", "import lmdb"),
    (rules.homes, "core/storage/checksums.py", "from cbor2 import loads"),
    (rules.homes, "hosts/node/host.py", "import aiohttp"),
    (rules.tasks_start_lazily, "hosts/node/host.py", "loop.create_task(work(), name='work')"),
    (rules.homes, "hosts/node/host.py", "from pysyncobj import SyncObj"),
    (rules.homes, "core/group/group.py", "import prometheus_client"),
    (rules.no_matching_of_error_text, "hosts/client/queues.py", "old = 'no call' in str(error)"),
    (rules.no_matching_of_error_text, "core/group/large_values.py", "str(error).startswith(OLD)"),
    (
        rules.no_matching_of_error_text,
        "hosts/node/host.py",
        "try: ...\nexcept UsageError as why: OLD.search(str(why))",
    ),
    (rules.bans, "hosts/node/host.py", "import pickle"),
    (rules.bans, "hosts/node/host.py", "from marshal import loads"),
    (rules.bans, "core/values/codec.py", "value = eval('1')"),
    (rules.absolute_imports, "core/raft/engine.py", "from core.errors import UsageError"),
    (rules.absolute_imports, "hosts/node/host.py", "from . import cluster"),
    (rules.length, "core/raft/engine.py", "x = 1\n" * 800),
    (rules.no_machine_paths, "hosts/node/host.py", "path = '/" + "tmp/data'"),
    (rules.no_machine_paths, "README.md", "see /" + "root/notes"),
    (rules.no_machine_paths, "requirements.lock", "--index-url https://" + "pypi" + ".org/simple"),
    (rules.no_sleeps, "tests/core/wire/test_mesh.py", "await asyncio.sleep(0.1)"),
    (rules.no_sleeps, "core/storage/lmdb_engine.py", "time.sleep(1)"),
    (rules.limits_name_their_unit, "core/wire/frames.py", "FRAME_MAX = 1 << 20"),
    (rules.limits_name_their_unit, "core/wire/frames.py", "class C:\n    timeout: float = 0.5"),
    (rules.limits_name_their_unit, "core/wire/frames.py", "def f(*, retry_delay=5): ..."),
    (rules.self_keeps_its_type, "hosts/x.py", "class C:\n    def f(self):\n        me: Any = self"),
]
HONEST: list[tuple[Rule, str, str]] = [
    (rules.layers, "core/raft/engine.py", "from quorate.core.errors import UsageError"),
    (rules.layers, "core/coordination/kv.py", "from quorate.core.group.group import Group"),
    (rules.layers, "core/raft/journal.py", "from quorate.core.values import codec"),
    (rules.layers, "chaos/virtual/world.py", "from quorate.core.raft import driver"),
    (rules.layers, "bench/load/closed_loop.py", "import quorate"),
    (
        rules.layers,
        "bench/systems/links.py",
        "from quorate.chaos.live.toxiproxy.api import Toxic",
    ),
    (
        rules.layers,
        "chaos/live/toxiproxy/api.py",
        "from quorate.chaos.process.errors import LabError",
    ),
    (rules.layers, "tests/hosts/node/host/test_host.py", "import quorate"),
    (
        rules.purity,
        "core/machine/leases.py",
        "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import random",
    ),
    (rules.purity, "core/system/clock.py", "import time"),
    (rules.purity, "core/raft/driver.py", "import random\ndef f(rng: random.Random): ..."),
    (rules.purity, "hosts/node/host.py", "import asyncio"),
    (rules.tasks_start_lazily, "hosts/node/host.py", "own_loop.create_task(work(), 'work')"),
    (rules.homes, "core/storage/lmdb_engine.py", "import lmdb"),
    (rules.homes, "tests/core/raft/contracts/test_s1.py", "import pysyncobj"),
    (rules.no_matching_of_error_text, "hosts/ai/budget.py", "old = 'no call' in str(error)"),
    (rules.no_matching_of_error_text, "hosts/node/host.py", "log(str(error))"),
    (rules.bans, "core/values/codec.py", "import re\nre.compile('x')"),
    (rules.absolute_imports, "hosts/node/host.py", "from quorate.core import errors"),
    (rules.length, "core/raft/engine.py", "x = 1\n" * 399),
    (rules.no_machine_paths, "README.md", "GET /v1/kv/home/x and ./tmp/x"),
    (rules.no_sleeps, "tests/live/test_kill.py", "time.sleep(1)"),
    (rules.no_sleeps, "tests/core/wire/test_mesh.py", "await asyncio.sleep(0)"),
    (
        rules.no_sleeps,
        "tests/core/wire/test_mesh.py",
        "await asyncio.sleep(1)  # tidy-ok: shown here",
    ),
    (rules.limits_name_their_unit, "core/wire/frames.py", "FRAME_MAX_BYTES = 1 << 20"),
    (rules.limits_name_their_unit, "core/wire/frames.py", "inbox_messages_max = 10"),
    (rules.limits_name_their_unit, "core/values/codec.py", "def f(*, depth_max: int = 32): ..."),
    (
        rules.self_keeps_its_type,
        "hosts/x.py",
        "class C:\n    def f(self):\n        x: Any = self.x",
    ),
]


def _name(case: object) -> str:
    return getattr(case, "__name__", str(case)[:40])


@pytest.mark.parametrize(("rule", "path", "text"), MUTANTS, ids=_name)
def test_an_injected_violation_is_found(rule: Rule, path: str, text: str) -> None:
    assert rule(Source(path, DOCSTRING + text)), f"{rule.__name__} missed it in {path}"


@pytest.mark.parametrize(("rule", "path", "text"), HONEST, ids=_name)
def test_the_honest_neighbour_passes(rule: Rule, path: str, text: str) -> None:
    assert rule(Source(path, DOCSTRING + text)) == []


def test_a_file_without_a_docstring_is_found() -> None:
    assert rules.has_module_docstring(Source("core/x.py", "import re\n"))
    assert rules.has_module_docstring(Source("core/x.py", '""""""\n'))
    assert not rules.has_module_docstring(Source("core/x.py", DOCSTRING))


def test_every_rule_has_a_injected_violation() -> None:
    injected = {rule for rule, _, _ in MUTANTS} | {rules.has_module_docstring}
    assert injected == {*rules.PYTHON_RULES, *rules.TEXT_RULES}


def test_an_injected_circle_is_found() -> None:
    """Also one that only the type checker would walk, and one through a function."""
    typed = "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from quorate.hosts.c import C"
    circle = [
        Source("hosts/a.py", "from quorate.hosts import b"),
        Source("hosts/b.py", typed),
        Source("hosts/c.py", "def late():\n    import quorate.hosts.a"),
    ]
    beside = Source("hosts/d.py", "from quorate.hosts.a import A")
    found = cycles([*circle, beside])
    assert found == [("hosts/a.py", "hosts/b.py", "hosts/c.py")]
    assert too_many(found, {"hosts": 2})
    assert not too_many(found, {"hosts": 3})
    assert cycles([*circle[:2], beside]) == []
