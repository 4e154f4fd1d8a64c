"""Generates the pages of the API reference, which mkdocstrings then fills from the docstrings."""

import inspect
from collections.abc import Iterator
from typing import Any

import quorate
from tests.readme import api
from tests.readme.test_docstrings import CONSTRUCTED, MAIN

ESSENTIALS = {
    "Start or connect": ("Host", "run", "connect", "Client", "Cluster"),
    "Store data and coordinate": ("KV", "Store", "Lock", "Election"),
    "Write actors and workflows": ("Agent", "durable", "step", "sleep", "Run"),
    "Send jobs and messages": ("Queue", "Topic"),
    "Handle failures": ("Retry", "QuorateError", "NotCommitted", "OutcomeUnknown"),
}
"""The names that most programs need, with which the reference begins."""
LOCK_MODULES = ("locks", "holders", "elections", "barriers", "id_sequences")
AGENT_MODULES = ("agent", "listing", "supervisor")
NODE_MODULES = ("membership", "health", "partition", "backup")
REFERENCE = {
    "errors": ("Errors", ()),
    "sync": ("quorate.sync", ("hosts.sync",)),
    "ai": ("quorate.ai", ("hosts.ai",)),
    "runs": ("Runs", ("hosts.runs", "hosts.agents.model.durable")),
    "queues": ("Queues", ("hosts.queues", "hosts.api.pool")),
    "topics": ("Topics", ("hosts.topics",)),
    "agents": ("Agents", ("hosts.agents", *(f"hosts.api.{name}" for name in AGENT_MODULES))),
    "crdts": ("CRDTs", ("consistency.store.crdt",)),
    "stores": ("Stores, caches and event logs", ("consistency",)),
    "locks": ("Locks and elections", tuple(f"core.coordination.{name}" for name in LOCK_MODULES)),
    "rate-limits": ("Rate limits and circuit breakers", ("core.coordination.guards",)),
    "kv": ("Key-value store", ("core.coordination", "core.group", "core.calls.pagination")),
    "tracing": ("Tracing", ("core.telemetry.tracing",)),
    "operations": (
        "Members, health and backups",
        (
            "core.raft",
            "hosts.api.health",
            "hosts.api.partition_view",
            *(f"hosts.node.{name}" for name in NODE_MODULES),
        ),
    ),
    "hosts": ("Hosts and clients", ("",)),
}
"""The pages of the API reference, with their module prefixes. The first match wins."""


def overview() -> str:
    """Return the first page, which has a summary of each essential name."""
    lines = ["# Python API", "", "Most programs need only these names."]
    for task, names in ESSENTIALS.items():
        lines += ["", f"## {task}", "", "| Name | Summary |", "| --- | --- |"]
        for name in names:
            thing = getattr(quorate, name)
            summary = " ".join(thing.__doc__.partition("\n\n")[0].split())
            lines.append(f"| [`quorate.{name}`][{thing.__module__}.{name}] | {summary} |")
    lines += ["", "## All names, by feature", ""]
    lines += [f"- [{title}]({name}.md)" for name, (title, _) in reversed(REFERENCE.items())]
    return "\n".join(lines)


def reference_page(thing: Any) -> str:
    """Return the name of the page that documents a class or function."""
    if inspect.isclass(thing) and issubclass(thing, BaseException):
        return "errors"
    module = thing.__module__.removeprefix("quorate.")
    return next(name for name, (_, prefixes) in REFERENCE.items() if module.startswith(prefixes))


def directive(thing: Any) -> str:
    """Return the mkdocstrings directive for a class or function."""
    name = api.exported().get(thing, thing.__name__)
    options: dict[str, object] = {"heading": name, "toc_label": name}
    if inspect.isclass(thing):
        # A member that a public base class defines is documented there.
        shown = [
            member.name
            for member in api.members(thing)
            if member.owner is thing or member.owner not in api.public()
        ]
        constructed = thing.__name__ in CONSTRUCTED and thing in api.exported()
        options |= {"members": shown, "inherited_members": shown}
        options |= {"merge_init_into_class": constructed}
    lines = [f"      {option}: {value}" for option, value in options.items()]
    return "\n".join([f"::: {thing.__module__}.{thing.__name__}", "    options:", *lines])


def position(thing: Any) -> tuple[int, bool, bool, str]:
    """Sort the essential names first, then the main classes, then the other exported names."""
    name, essentials = thing.__name__, [name for row in ESSENTIALS.values() for name in row]
    return [*essentials, name].index(name), name not in MAIN, thing not in api.exported(), name


def reference() -> Iterator[tuple[str, str]]:
    """Yield the path and the Markdown of each page of the API reference."""
    yield "api/index.md", overview()
    for name, (title, _) in REFERENCE.items():
        things = [thing for thing in api.public() if reference_page(thing) == name]
        things.sort(key=position)
        note = "Names without the prefix `quorate` are types that calls return or accept."
        yield f"api/{name}.md", "\n\n".join([f"# API: {title}", note, *map(directive, things)])
