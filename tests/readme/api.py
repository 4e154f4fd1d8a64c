"""Finds the public API: the objects that the docstring test checks and the API reference shows.

The API is every name that `quorate`, `quorate.ai` and `quorate.sync` export, plus every class that
a public method returns or a public attribute holds.
"""

import ast
import inspect
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from typing import Any, NamedTuple

from quorate.core.calls.public_api import internal_names

MODULES = ("quorate", "quorate.ai", "quorate.sync")
DOCUMENTED_PATHS = (("quorate.hosts.agents.messaging.proxy", "AgentProxy"),)
"""Public classes that no annotation leads to."""
INTERNAL = {
    "*": "to_command to_commands to_json minting past",
    "AgentTools": "bound",
    "Specialist": "bound proxy",
    "AppendReceipt": "make_token",
    "Child": "words",
    "FailedMessage": "encoded",
    "Pages": "send throw close",
    "Put": "encoded",
    "Stage": "read",
}
"""The internal members of value classes (`*`: any class). Others declare `_quorate_hidden`."""

Function = ast.FunctionDef | ast.AsyncFunctionDef


class Member(NamedTuple):
    """A public method, property or attribute."""

    name: str
    owner: type
    """The class that defines it, which may be a base class."""
    node: Function | ast.AnnAssign | ast.Assign


@cache
def tree_of(module: str) -> ast.Module:
    """Return the parsed source of a module."""
    return ast.parse(inspect.getsource(import_module(module)))


def is_ours(thing: Any) -> bool:
    """Whether the object is a class or function that quorate defines."""
    defined = inspect.isclass(thing) or inspect.isfunction(thing)
    return defined and thing.__module__.startswith("quorate.")


def node_of(thing: Any) -> Any:
    """Return the definition of a class or function. For overloads, return the implementation."""
    body = tree_of(thing.__module__).body
    return [node for node in body if getattr(node, "name", None) == thing.__name__][-1]


@cache
def resolve(module: str, name: str) -> Any:
    """Look a name up in a module, including names that are imported only for type checkers."""
    if hasattr(import_module(module), name):
        return getattr(import_module(module), name)
    for node in ast.walk(tree_of(module)):
        for alias in node.names if isinstance(node, ast.ImportFrom) else ():
            if (alias.asname or alias.name) == name and node.module.startswith("quorate"):
                return resolve(node.module, alias.name)
    return None


def definitions(body: list[ast.stmt]) -> Iterator[tuple[str, Any]]:
    """Yield the methods and fields of a class body, and the attributes that `__init__` sets."""
    for statement in body:
        if isinstance(statement, ast.If):
            yield from definitions(statement.body + statement.orelse)
        elif isinstance(statement, ast.AnnAssign):
            yield ast.unparse(statement.target), statement
        elif isinstance(statement, Function):
            if not any(ast.unparse(mark).endswith(".setter") for mark in statement.decorator_list):
                yield statement.name, statement
            for line in statement.body if statement.name == "__init__" else ():
                target = getattr(line, "target", None) or getattr(line, "targets", [None])[0]
                if isinstance(target, ast.Attribute) and ast.unparse(target.value) == "self":
                    yield target.attr, line


@cache
def members(cls: type) -> list[Member]:
    """Return the public members of a class, including those inherited from quorate's classes."""
    parts = [part for part in cls.__mro__ if is_ours(part)]
    names = ("*", *(part.__name__ for part in parts))
    internal = " ".join(INTERNAL.get(name, "") for name in names).split()
    internal += internal_names(cls)
    found: dict[str, Member] = {}
    for part in parts:
        for name, node in dict(definitions(node_of(part).body)).items():
            if not name.startswith("_") and name not in internal:
                found.setdefault(name, Member(name, part, node))
    return list(found.values())


def classes_in(module: str, annotation: ast.expr | None) -> Iterator[type]:
    """Yield quorate's classes that an annotation names."""
    for node in ast.walk(annotation) if annotation else ():
        found = None
        if isinstance(node, ast.Name):
            found = resolve(module, node.id)
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            found = getattr(resolve(module, node.value.id), node.attr, None)
        if inspect.isclass(found) and is_ours(found) and not found.__name__.startswith("_"):
            yield found


def classes_reached(module: str, node: Any) -> Iterator[type]:
    """Yield the classes that a definition returns, holds or takes as `**keywords`."""
    if isinstance(node, Function):
        yield from classes_in(module, node.returns)
        yield from classes_in(module, node.args.kwarg and node.args.kwarg.annotation)
    elif isinstance(node, ast.AnnAssign):
        yield from classes_in(module, node.annotation)


@cache
def exported() -> dict[Any, str]:
    """Return each exported class and function with its public name, such as `quorate.Host`."""
    found: dict[Any, str] = {}
    for module in map(import_module, MODULES):
        for name in module.__all__:
            if is_ours(thing := getattr(module, name)):
                found.setdefault(thing, f"{module.__name__}.{name}")
    return found


@cache
def public() -> list[Any]:
    """Return all public classes and functions, the exported ones first."""
    found = [*exported(), *(resolve(*path) for path in DOCUMENTED_PATHS)]
    for thing in found:  # grows during the loop
        if inspect.isclass(thing):
            sources = [(member.owner.__module__, member.node) for member in members(thing)]
        else:
            sources = [(thing.__module__, node_of(thing))]
        for module, node in sources:
            found += [
                cls for cls in dict.fromkeys(classes_reached(module, node)) if cls not in found
            ]
    return found
