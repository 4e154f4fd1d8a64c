"""Tools such as IPython, Sphinx and `mock.create_autospec` can inspect the whole public API."""

import inspect
from functools import cached_property
from importlib import import_module

import quorate
from quorate import chaos
from quorate.chaos.workloads.workload import Workload
from tests.readme.api import classes_reached, is_ours, members, node_of, public

ADAPTERS = ("celery", "key_value", "langgraph", "openai_agents")


def public_objects():
    """Return the public classes and functions, with every class that they lead to."""
    adapters = [import_module(f"quorate.{name}") for name in ADAPTERS]
    found = [getattr(module, name) for module in adapters for name in module.__all__]
    found += [import_module("quorate.tooz").QuorateDriver, chaos.record, chaos.run, Workload]
    found = list(filter(is_ours, found))
    for thing in found:  # grows during the loop
        if inspect.isclass(thing):
            sources = [(member.owner.__module__, member.node) for member in members(thing)]
        else:
            sources = [(thing.__module__, node_of(thing))]
        for module, node in sources:
            found += {*classes_reached(module, node)} - {*found}
    import_module("quorate.hosts.client.services")  # what a client returns in their place
    found = list({*found, *public()})
    for thing in found:
        if inspect.isclass(thing) and thing is not Workload:
            found += {*filter(is_ours, type.__subclasses__(thing))} - {*found}
    return found


def callables_of(thing):
    """Yield a function, or a class with its public methods and the getters of its properties."""
    if not (inspect.isclass(thing) and issubclass(thing, BaseException | dict)):
        yield thing.__qualname__, thing  # the constructors of those are built in
    for name in dir(thing) if inspect.isclass(thing) else ():
        member = inspect.getattr_static(thing, name, None)
        if isinstance(member, cached_property):
            member = member.func
        member = getattr(member, "fget", None) or getattr(member, "__func__", member)
        is_public = not name.startswith("_") or name.endswith("__")
        if is_public and is_ours(member) and not name.startswith("__annotate"):
            yield f"{thing.__qualname__}.{name}", member


def test_every_public_callable_has_a_signature():
    callables = [one for thing in public_objects() for one in callables_of(thing)]
    assert quorate.sync.Client.lock in [function for _, function in callables]
    failures = set()
    for name, function in callables:
        try:
            inspect.signature(function)
        except Exception as error:
            failures.add(f"{inspect.unwrap(function).__module__} {name}: {error}")
    assert not failures, "use `lazy import`, not TYPE_CHECKING:\n" + "\n".join(sorted(failures))
