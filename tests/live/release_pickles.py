"""Run by an earlier release: pickles its public classes and values into the given file.

The file holds `{label: (pickle, description)}`. The current release must load each pickle, and
`describe` must give the same description.
"""

import asyncio
import dataclasses
import pickle  # tidy-ok: programs pickle quorate's results
import sys
import tempfile
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import quorate

MODULES = ("", ".ai", ".sync", ".celery", ".key_value", ".langgraph", ".openai_agents")
UNEXPORTED = {
    "AgentInfo": ("hosts.agents.api.pages", "hosts.agents.api.listing"),
    "Exit": ("hosts.agents.ownership.monitors", "hosts.agents.ownership.program_monitors"),
    "RecoveryReport": ("hosts.agents.state.reports", "hosts.agents.state.failover_report"),
    "RestoreReport": ("hosts.agents.health.backups", "hosts.agents.health.state_copies"),
    "MergeFailed": ("consistency.store.merging", "consistency.store.merge_functions"),
    "WrongStatement": ("core.misuse", "core.context_manager_errors"),
}
"""Classes that public calls return or raise, with their modules in 0.1.0 and since 0.2.0."""


def attribute_names(value):
    if dataclasses.is_dataclass(value):
        return [field.name for field in dataclasses.fields(value)]
    names = [*getattr(value, "_fields", ()), *getattr(value, "__dict__", ())]
    slots = (name for cls in type(value).__mro__ for name in vars(cls).get("__slots__", ()))
    return names + [name for name in slots if hasattr(value, name) and not name.startswith("__")]


def describe(value):
    """Return plain data that shows a value's class and attributes, also those of its parts."""
    if isinstance(value, type):
        return value.__name__
    description = {}
    if isinstance(value, dict):
        description["items"] = {key: describe(item) for key, item in value.items()}
    elif isinstance(value, list | tuple):
        description["items"] = dict(enumerate(map(describe, value)))
    elif isinstance(value, BaseException):
        description["text"] = str(value)
    if type(value).__module__.startswith("quorate"):
        description["class"] = type(value).__name__
        description |= {name: describe(getattr(value, name)) for name in attribute_names(value)}
    return description or repr(value)


def public_classes():
    for module in (import_module(f"quorate{name}") for name in MODULES):
        for name in module.__all__:
            if isinstance(cls := getattr(module, name), type):
                yield f"{module.__name__}.{name}", cls
    for name, modules in UNEXPORTED.items():
        module = modules[quorate.__version__ != "0.1.0"]
        yield name, getattr(import_module(f"quorate.{module}"), name)


def example_of(cls):
    """Return an instance whose fields hold their own names, or None if the class is not data."""
    if cls is quorate.Settings:
        return cls(cluster="shop", timeout_s=7.0, labels={"zone": "eu"}, tune_interpreter=True)
    if issubclass(cls, BaseException):
        return cls("type", "text") if cls is quorate.ComputationFailed else cls("text")
    if hasattr(cls, "_fields"):
        return cls(*cls._fields)
    if dataclasses.is_dataclass(cls):
        instance = object.__new__(cls)
        for field in dataclasses.fields(cls):
            object.__setattr__(instance, field.name, field.name)
        return instance
    return None


async def results_of_a_host(folder):
    async with quorate.Host("a", data=folder, timeout_s=60) as host:
        await host.ready(60)
        condition = quorate.If(quorate.exists("key"), quorate.version("key") > 0)
        branches = quorate.Then(quorate.get("key")), quorate.Else(quorate.put("key", 2))
        return {
            "put": await host.kv.put("key", 1),
            "range": await host.kv.range(""),
            "transaction": (condition, *branches),
            "transaction result": await host.kv.txn(condition, *branches),
            "delete": await host.kv.delete("key"),
            "health": await host.health(),
            "settings": host.settings,
            "retry": quorate.Retry(3, delay=0.5, on=OSError),
            "bounded": quorate.bounded(ms=100),
        }


def main():
    # 0.2.0 refuses to import its adapters with newer frameworks, which pickling does not use.
    with suppress(ModuleNotFoundError):
        import_module("quorate.hosts.adapters.versions").require_version = lambda *_: None
    with tempfile.TemporaryDirectory() as folder:
        values = asyncio.run(results_of_a_host(folder))
    for label, cls in public_classes():
        values[f"class {label}"] = cls
        if (example := example_of(cls)) is not None:
            values[label] = example
    pickles = {label: (pickle.dumps(value), describe(value)) for label, value in values.items()}
    Path(sys.argv[1]).write_bytes(pickle.dumps(pickles))


if __name__ == "__main__":
    main()
