"""Loads the agent classes and functions that an experiment names, and validates calls."""

import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from importlib import invalidate_caches
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from quorate.core.errors import UnknownClass, UsageError
from quorate.core.system.class_loader import load_class
from quorate.core.values.typed.type_hints import call_signature
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.classes import AgentBaseTypes, inspect_class
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.api.agent import Agent


def search_first(folder: Path) -> None:
    """Make imports look in `folder` first."""
    if str(folder) not in sys.path:
        sys.path.insert(0, str(folder))
    invalidate_caches()


def user_function(name: str, folder: Path) -> Callable[[Any], object]:
    """Import "module:function", looking in `folder` first.

    Raises:
        UsageError: It cannot be imported, or cannot be called with one argument.
    """
    search_first(folder)
    try:
        function = resolve_name(name)
        call_signature(function).bind(None)
    except (Exception, SystemExit) as error:
        raise UsageError(
            f'{name!r} must name a function of one argument, as "module:function" '
            f"({type(error).__name__}: {error})"
        ) from error
    return function


def agent_class(name: str, folder: Path) -> type[Agent]:
    """Import "module:Class", looking in `folder` first. The folder stays on `sys.path`.

    Raises:
        UnknownClass: The class cannot be imported, or is not an agent class.
        UsageError: The class definition is invalid.
    """
    search_first(folder)
    try:
        cls = load_class(name, Agent, "quorate.Agent")
    except UnknownClass as error:
        module, cause = name.partition(":")[0], error.__cause__
        loaded, own = sys.modules.get(module), folder / f"{module}.py"
        if module.endswith(".py"):
            raise UnknownClass(f"write the module {module!r} without .py") from error
        if loaded and own.exists() and getattr(loaded, "__file__", None) != str(own):
            text = f"rename {own.name}, because another module is already called {module!r}"
            raise UnknownClass(text) from error
        if isinstance(cause, ModuleNotFoundError) and cause.name == module:
            file = module.replace(".", "/") + ".py"
            text = f"the class {name!r} cannot be loaded: there is no {file} in {folder}"
            raise UnknownClass(text) from error
        frames = traceback.extract_tb((cause or error).__traceback__)
        if lines := [frame.lineno for frame in frames if frame.filename == str(own)]:
            raise UnknownClass(f"{error} ({own.name}, line {lines[-1]})") from error
        raise
    inspect_class(cls, AgentBaseTypes(Agent, AgentProxy))
    return cls


def check_call(cls: type[Agent], name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
    """Raise `UsageError` unless agents of `cls` can be called with this method and arguments."""
    method = inspect_class(cls, AgentBaseTypes(Agent, AgentProxy)).method(name)
    what = f"{cls.__name__}.{name}"
    if method.streams:
        raise UsageError(f"{what} streams its result: call a method that returns one")
    try:
        call_signature(method.durable or method.function).bind(None, *args, **kwargs)
    except TypeError as error:
        raise UsageError(f"`args` and `kwargs` do not fit {what}: {error}") from error
    encode_call(tuple(args), dict(kwargs), what)
