"""Generates `quorate/sync.pyi` from the asynchronous API: `make stub`.

It starts with `connect` and `Host`, and includes every public class that their annotations lead to.
"""

import ast
import builtins
import copy
import inspect
import subprocess
import sys
from collections.abc import Mapping
from functools import cache
from importlib import import_module
from typing import is_typeddict

import quorate
from quorate.core.calls.local_pages import LocalPages
from quorate.core.calls.public_api import internal_names
from quorate.hosts.sync.wrapping_rules import TAKE_WORK, is_facade
from tests.tidy.source import ROOT

PATH = ROOT / "quorate" / "sync.pyi"
HEAD = '''"""Generated from the async API by `make stub`. Do not edit."""

# pyright: reportIncompatibleMethodOverride=false, reportInvalidTypeVarUse=false
# mypy: disable-error-code="assignment"

import builtins
from collections.abc import Callable, Iterator
from typing import Any, Protocol, TypedDict, overload
'''
STREAM = """
class _Stream[T](Iterator[T], Protocol):
    def next(self, timeout: float | None = None) -> T: ...
"""
DUNDERS = {f"__a{name}__": f"__{name}__" for name in ("enter", "exit", "iter", "next")}
KEPT = {
    "quorate.hosts.agents.model.hooks.AgentHooks",
    "quorate.hosts.queues.handler_runner.Stage",
}
"""Types that are the same in the synchronous and the asynchronous API."""
HIDDEN = {"Pages": {"send", "throw", "close"}, "Budget": {"__await__"}}


@cache
def tree_of(module):
    return ast.parse(inspect.getsource(import_module(module)))


@cache
def origin(module, name):
    """(module, name there), also of what is imported for type checkers only."""
    for node in ast.walk(tree_of(module)) if module.startswith("quorate.") else ():
        for one in node.names if isinstance(node, ast.Import | ast.ImportFrom) else ():
            if (one.asname or one.name) == name:
                return origin(node.module, one.name) if hasattr(node, "module") else ("", name)
    return module, name


def node_of(thing):
    body = tree_of(thing.__module__).body
    return copy.deepcopy(next(one for one in body if getattr(one, "name", "") == thing.__name__))


def parsed(text):
    return ast.parse(text, mode="eval").body


class Stub(ast.NodeTransformer):
    def __init__(self):
        self.names, self.imports, self.classes = {}, set(), []
        self.inherited_value = None

    def named(self, module, name):
        free = name
        while self.names.setdefault(free, (module, name)) != (module, name):
            free += "_"
        return free

    def visit_Name(self, node):
        module, name = origin(self.module, node.id)
        if not module:
            self.imports.add(f"import {name}")
            return node
        found = getattr(import_module(module), name, None)
        if name in ("list", "set", "type"):  # methods have these names
            return parsed(f"builtins.{name}")
        if found is None and (hasattr(builtins, name) or len(name) == 1):  # or a type parameter
            return node
        if name in ("AsyncIterator", "AgentPages", "Work"):
            self.visit_type(LocalPages)
            self.imports.add("from quorate.hosts.api.listing import AgentInfo")
            other = {"AgentPages": "LocalPages[AgentInfo]", "Work": "Callable[[Any], Any]"}
            return parsed(other.get(name, "_Stream"))
        if module.startswith("quorate.") and isinstance(found, type):
            has_session = is_typeddict(found) and "session" in found.__annotations__
            if has_session or (is_facade(found) and f"{module}.{name}" not in KEPT):
                return parsed(self.visit_type(found))
        here = self.named(module, name)
        self.imports.add(f"from {module} import {name}" + (f" as {here}" if here != name else ""))
        return parsed(here)

    def visit_type(self, cls):
        if cls not in self.classes:
            self.classes.append(cls)
        return self.named(cls.__module__, cls.__name__)

    def visit_Attribute(self, node):
        module = ".".join(origin(self.module, ast.unparse(node.value)))
        if not module.startswith("quorate."):
            return self.generic_visit(node)
        outer, self.module = self.module, module
        found, self.module = self.visit(parsed(node.attr)), outer
        return found

    def visit_Subscript(self, node):
        if ast.unparse(node.value) == "AsyncGenerator":
            first = getattr(node.slice, "elts", [node.slice])[0]
            return parsed(f"Iterator[{ast.unparse(self.visit(first))}]")
        if ast.unparse(node.value) == "Coroutine":
            return self.visit(node.slice.elts[-1])
        if ast.unparse(node.value) in ("Awaitable", "MaybeAwaitable"):  # of work or an agent call
            return self.visit(node.slice) if self.takes_work else parsed("Any")
        return self.generic_visit(node)

    def type_parameters(self, node):
        names = ", ".join(ast.unparse(self.visit(one)) for one in node.type_params)
        return names and f"[{names}]"

    def function(self, node):
        self.takes_work = node.name in TAKE_WORK
        args, returns = node.args, node.returns
        if node.name == "__await__":
            node.name, returns = "result", returns.slice.elts[-1]
            args = ast.parse("def f(self, timeout: float | None = None): ...").body[0].args
        if ast.unparse(returns) == "A":  # an agent, whose methods no type can make synchronous
            returns = parsed("Any")
        for defaults in (args.defaults, args.kw_defaults):
            plain = (type(None), ast.Constant)
            defaults[:] = [one if isinstance(one, plain) else parsed("...") for one in defaults]
        marks = [ast.unparse(one) for one in node.decorator_list]
        hidden = "abstractmethod", "recorded", "resends_refusals", "unfenced", "write"
        marks = "".join(f"@{one}\n" for one in marks if one.partition("(")[0] not in hidden)
        gives = ast.unparse(self.visit(returns))
        if gives == "V" and self.inherited_value:
            gives = self.inherited_value
        name = DUNDERS.get(node.name, node.name)
        generic = self.type_parameters(node)
        text = f"{marks}def {name}{generic}({ast.unparse(self.visit(args))}) -> {gives}: ..."
        if name == "__next__":
            text += f"\ndef next(self, timeout: float | None = None) -> {gives}: ..."
        return text

    def members(self, node):
        """(name, its node) of a class, with what its constructor sets."""
        for one in node.body:
            if isinstance(one, ast.AnnAssign):
                yield one.target.id, one.annotation
            elif hasattr(one, "args"):
                yield one.name, one
                given = {arg.arg: arg.annotation for arg in one.args.args + one.args.kwonlyargs}
                for line in one.body if one.name == "__init__" else ():
                    target = getattr(line, "target", None) or getattr(line, "targets", [None])[0]
                    if isinstance(target, ast.Attribute) and ast.unparse(target.value) == "self":
                        kind = getattr(line, "annotation", None) or given.get(target.attr)
                        yield target.attr, copy.deepcopy(kind)

    def write(self, cls):
        lines, bases, seen = [], [], {*HIDDEN.get(cls.__name__, ()), *internal_names(cls)}
        special = {*DUNDERS, "__await__", *(["__init__"] if cls is quorate.Host else [])}
        if issubclass(cls, Mapping) and not is_typeddict(cls):
            special |= Mapping.__abstractmethods__
        parts = [one for one in cls.__mro__ if one.__module__.startswith("quorate.")]
        if cls is quorate.Host:
            parts, bases = [cls], ["Client"]
        # Inherited methods are copied, so they need the argument that the base class was given.
        slices = (one.slice for one in node_of(cls).bases if isinstance(one, ast.Subscript))
        given = (getattr(one, "elts", [one])[-1] for one in slices)
        is_generic = any(one.name == "V" for one in node_of(cls).type_params)
        self.inherited_value = next(map(ast.unparse, given), "V" if is_generic else "Any")
        for part in parts:
            self.module, node = part.__module__, node_of(part)
            if is_typeddict(cls):
                bases = [*(ast.unparse(self.visit(one)) for one in node.bases), "total=False"]
            elif part is cls:
                generic = (one for one in node.bases if ast.unparse(one).startswith("Mapping"))
                bases += [ast.unparse(self.visit(one)) for one in generic]
            members, overloaded = list(self.members(node)), set()
            for name, one in members:
                if name in seen or (
                    name.startswith(("_", "on_", "become_")) and name not in special | {"on_change"}
                ):
                    continue
                if not hasattr(one, "decorator_list"):
                    lines.append(f"{name}: {ast.unparse(self.visit(one)) if one else 'Any'}")
                elif "overload" in map(ast.unparse, one.decorator_list):
                    overloaded.add(name)
                    lines.append(self.function(one))
                elif name not in overloaded:
                    lines.append(self.function(one))
            seen |= {name for name, _ in members}
        body = "\n".join(lines or ["..."]).replace("\n", "\n    ")
        self.module = cls.__module__
        generic = self.type_parameters(node_of(cls))
        return f"class {self.visit_type(cls)}{generic}({', '.join(bases)}):\n    {body}"


def made():
    stub = Stub()
    for name in ("Event", "Receipt"):  # the public ones keep their names
        stub.named(getattr(quorate, name).__module__, name)
    stub.module = quorate.connect.__module__
    parts = [stub.function(node_of(quorate.connect))]
    stub.visit_type(quorate.Host)
    parts += [stub.write(cls) for cls in stub.classes]  # the list grows during the loop
    text = "\n".join([HEAD, *sorted(stub.imports), STREAM, *parts])
    for words in (["check", "--fix-only"], ["format"]):
        command = [sys.executable, "-m", "ruff", *words, "-q", "--stdin-filename", str(PATH)]
        text = subprocess.check_output(command, input=text, text=True, cwd=ROOT)
    return text


if __name__ == "__main__":
    PATH.write_text(made(), encoding="utf-8")
