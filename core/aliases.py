"""Keeps documented module paths and pickled classes working after their modules have moved.

An old path can be imported, and run with `python -m`. Both give the module at its current path.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Final

ALIASES: Final = {
    "quorate.bench.agent_profile": "quorate.bench.tools.agent_profile",
    "quorate.bench.backup": "quorate.bench.tools.backup",
    "quorate.bench.front_page": "quorate.bench.report.publish",
    "quorate.bench.page": "quorate.bench.report.publish",
    "quorate.bench.profile": "quorate.bench.tools.profile",
    "quorate.bench.report.page": "quorate.bench.report.publish",
    "quorate.bench.store_profile": "quorate.bench.tools.store_profile",
    "quorate.bench.tools.step_cost": "quorate.bench.tools.commits",
    "quorate.chaos.lab.client": "quorate.chaos.live.cluster.client",
    "quorate.chaos.lab.worker": "quorate.chaos.live.cluster.worker",
    "quorate.chaos.live.running.storm": "quorate.chaos.live.runner.storm",
    "quorate.chaos.plants.catalogue": "quorate.chaos.mutants.catalogue",
    "quorate.chaos.plants.find": "quorate.chaos.mutants.find",
    "quorate.chaos.plants.probes": "quorate.chaos.mutants.probes",
    "quorate.chaos.running.options": "quorate.chaos.live.runner.options",
    "quorate.chaos.running.storm": "quorate.chaos.live.runner.storm",
    "quorate.hosts.config": "quorate.hosts.settings.config",
    # A pickle names the module that defined its class in the release that wrote it.
    "quorate.consistency.layers.cached": "quorate.consistency.cache.cache",
    "quorate.consistency.layers.records": "quorate.consistency.cache.records",
    "quorate.consistency.store.merging": "quorate.consistency.store.merge_functions",
    "quorate.core.group.followed": "quorate.core.group.mirror",
    "quorate.core.group.kv_answers": "quorate.core.group.kv_results",
    "quorate.core.group.registry": "quorate.core.group.name_registry",
    "quorate.core.group.sequences": "quorate.core.group.id_sequences",
    "quorate.core.misuse": "quorate.core.context_manager_errors",
    "quorate.core.pages": "quorate.core.pagination",
    "quorate.hosts.agents.api.pages": "quorate.hosts.agents.api.listing",
    "quorate.hosts.agents.health.backups": "quorate.hosts.agents.health.state_copies",
    "quorate.hosts.agents.ownership.monitors": "quorate.hosts.agents.ownership.program_monitors",
    "quorate.hosts.agents.runs.following": "quorate.hosts.agents.runs.watch",
    "quorate.hosts.agents.state.reports": "quorate.hosts.agents.state.failover_report",
    "quorate.hosts.ai.stand_in": "quorate.hosts.ai.fake_provider",
    "quorate.hosts.cluster": "quorate.hosts.testing.cluster",
    "quorate.hosts.health.answer": "quorate.hosts.health.diagnosis",
    "quorate.hosts.model.own_errors": "quorate.hosts.user_code.remote_errors",
    "quorate.hosts.model.published": "quorate.hosts.model.topic_messages",
    "quorate.hosts.model.remote_errors": "quorate.hosts.user_code.remote_errors",
    "quorate.hosts.model.timing": "quorate.hosts.model.method_latency",
    "quorate.hosts.queues.working": "quorate.hosts.queues.handler_runner",
    "quorate.hosts.sync.roots": "quorate.hosts.sync.client_and_host",
}
"""The current path of each module, by a path that a release documented or pickled."""


class _Importer:
    """A finder and loader for the old paths, and for the packages that contained them."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name in ALIASES:
            return ModuleSpec(name, self)  # pyright: ignore[reportArgumentType]
        if "." in name and any(old.startswith(f"{name}.") for old in ALIASES):
            return ModuleSpec(name, None, is_package=True)
        return None

    def get_code(self, name: str) -> CodeType:
        """Return what `python -m` runs."""
        call = f"runpy.run_module({ALIASES[name]!r}, run_name='__main__', alter_sys=True)"
        return compile(f"import runpy; {call}", f"<alias {name}>", "exec")

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(ALIASES[module.__name__])


def install() -> None:
    """Make the old paths importable. Python asks for them only if it finds no such file."""
    sys.meta_path.append(_Importer())
