"""Checks that the public API has complete Google-style docstrings.

`python -m tests.readme.test_docstrings [PATH_PREFIX...]` lists what is missing, by source file.
`api.py` decides which objects are public. The rules:

- Every class, function, method and property has a summary.
- `Args` names exactly the parameters, with `*args` and `**options` spelled with their stars. For
  a class in `CONSTRUCTED`, `Args` is in the docstring of the class or of `__init__`. A field of a
  dataclass may have a docstring of its own instead.
- `Returns` or `Yields` is present unless the call returns None. A property needs only its summary.
- `Raises` is present if the call is asynchronous, takes a timeout or has a `raise` statement. If
  such a call raises nothing, its docstring says "does not raise". `on_...` hooks are exempt.
- Each class in `MAIN` has an `Example` section with a fenced Python block that parses.
"""

import ast
import inspect
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from textwrap import dedent

from tests.readme.api import INTERNAL, Function, exported, is_ours, members, node_of, public
from tests.tidy.source import ROOT

MAIN = {
    *("Agent", "AgentState", "Agents", "Barrier", "Breaker", "Cache", "Chat", "Client", "Cluster"),
    *("Election", "EventLog", "Host", "Job", "KV", "Lease", "Limit", "Lock", "Pool", "Queue"),
    *("Registry", "Retry", "Run", "Runs", "Session", "Store", "Supervisor", "Topic", "Watch"),
}
"""Classes that need an example."""
CONSTRUCTED = {
    *("Child", "Cluster", "Else", "Goal", "Host", "If", "Retry", "Settings", "Stage", "StandIn"),
    *("Then", "TlsFiles"),
}
"""Classes whose constructor users call. Instances of the others come from a host or a client."""
SECTION = re.compile(r"^([A-Z][a-z]+):\n((?:(?: .*)?(?:\n|\Z))+)", re.MULTILINE)


def sections(docstring: str) -> dict[str, str]:
    """Return the body of each non-empty section by its title."""
    return {title: dedent(body) for title, body in SECTION.findall(docstring) if body.strip()}


def parameters(node: Function) -> list[str]:
    """Return the parameter names, without `self` and `cls`."""
    args = node.args
    names = [arg.arg for arg in args.posonlyargs + args.args + args.kwonlyargs]
    names += [stars + arg.arg for stars, arg in (("*", args.vararg), ("**", args.kwarg)) if arg]
    return [name for name in names if name not in ("self", "cls")]


def described(section: str) -> list[str]:
    """Return the names that an `Args` or `Attributes` section describes."""
    return re.findall(r"^(\*{0,2}\w+):\s+\S", section, flags=re.MULTILINE)


def check_summary(docstring: str) -> Iterator[str]:
    if not docstring or SECTION.match(docstring):
        yield "no summary"


def check_args(names: list[str], docstring: str) -> Iterator[str]:
    found = described(sections(docstring).get("Args", ""))
    if missing := [name for name in names if name not in found]:
        yield f"Args lacks {', '.join(missing)}"
    takes_any = any(name.startswith("**") for name in names)
    allowed = [*names, "cls"]  # a plain function may have a parameter with that name
    if not takes_any and (unknown := [name for name in found if name not in allowed]):
        yield f"Args has unknown {', '.join(unknown)}"


def may_raise(node: Function) -> bool:
    """Whether the function needs a `Raises` section."""
    raised = [ast.unparse(one) for one in ast.walk(node) if isinstance(one, ast.Raise)]
    if any("NotImplementedError" not in statement for statement in raised):
        return True
    returns = ast.unparse(node.returns) if node.returns else ""
    return not node.name.startswith("on_") and (
        isinstance(node, ast.AsyncFunctionDef)
        or "timeout" in parameters(node)
        or re.match(r"(asyncio\.)?(Awaitable|Coroutine|Future|Pages)\b", returns) is not None
    )


def check_function(node: Function) -> Iterator[str]:
    docstring = ast.get_docstring(node) or ""
    found = sections(docstring)
    yield from check_summary(docstring)
    yield from check_args(parameters(node), docstring)
    is_property = any("property" in ast.unparse(mark) for mark in node.decorator_list)
    returns = ast.unparse(node.returns) if node.returns else "None"
    if not (is_property or returns in ("None", "NoReturn") or {"Returns", "Yields"} & {*found}):
        yield "no Returns"
    raises_nothing = "does not raise" in " ".join(docstring.lower().split())
    if may_raise(node) and "Raises" not in found and not raises_nothing:
        yield "no Raises"


def check_constructor(node: ast.ClassDef) -> Iterator[str]:
    docstring = ast.get_docstring(node) or ""
    for init in node.body:
        if isinstance(init, Function) and init.name == "__init__":
            both = f"{docstring}\n{ast.get_docstring(init) or ''}"
            yield from check_args(parameters(init), both)
            if may_raise(init) and "Raises" not in sections(both):
                yield "no Raises"
            return
    found = sections(docstring)
    named = described(found.get("Args", "") + "\n" + found.get("Attributes", ""))
    for field, following in zip(node.body, [*node.body[1:], None], strict=True):
        if isinstance(field, ast.AnnAssign) and not isinstance(following, ast.Expr):
            name = ast.unparse(field.target)
            if name not in named and not name.startswith("_"):
                yield f"Args lacks {name}"


def check_example(docstring: str) -> Iterator[str]:
    found = sections(docstring)
    section = found.get("Example") or found.get("Examples") or ""
    code = re.findall(r"^```python\n(.*?)^```", section, flags=re.MULTILINE | re.DOTALL)
    if not code:
        yield "no Example with a ```python block"
    for text in code:
        try:
            ast.parse(text)
        except SyntaxError as error:
            yield f"Example does not parse: {error.msg}"


def check_class(cls: type) -> Iterator[str]:
    node = node_of(cls)
    docstring = ast.get_docstring(node) or ""
    yield from check_summary(docstring)
    if cls.__name__ in CONSTRUCTED and cls in exported():
        yield from check_constructor(node)
    if cls.__name__ in MAIN:
        yield from check_example(docstring)


def missing() -> list[str]:
    """Return one line for each incomplete docstring, sorted by file and line."""
    found: dict[tuple[Path, int, str], list[str]] = {}

    def note(thing: type, node: ast.stmt, name: str, problems: Iterator[str]) -> None:
        file = Path(inspect.getfile(sys.modules[thing.__module__])).resolve().relative_to(ROOT)
        found[file, node.lineno, name] = list(problems)

    for thing in public():
        if not inspect.isclass(thing):
            note(thing, node_of(thing), thing.__name__, check_function(node_of(thing)))
            continue
        note(thing, node_of(thing), thing.__name__, check_class(thing))
        for name, owner, node in members(thing):
            if isinstance(node, Function):
                note(owner, node, f"{owner.__name__}.{name}", check_function(node))
    return [
        f"{file}:{line}: {name}: {'; '.join(problems)}"
        for (file, line, name), problems in sorted(found.items())
        if problems
    ]


def test_every_public_docstring_is_complete() -> None:
    lines = missing()
    assert not lines, "\n".join(lines)


def test_the_lists_name_public_classes() -> None:
    classes = [thing for thing in public() if inspect.isclass(thing)]
    names = {part.__name__ for cls in classes for part in cls.__mro__ if is_ours(part)}
    assert {*MAIN, *CONSTRUCTED, *INTERNAL} - names == {"*"}


def test_an_incomplete_docstring_is_reported() -> None:
    source = 'async def f(a, *, b) -> int:\n """Add.\n\n Args:\n     a: One.\n     c: Two.\n """'
    problems = list(check_function(ast.parse(source).body[0]))
    assert problems == ["Args lacks b", "Args has unknown c", "no Returns", "no Raises"]


if __name__ == "__main__":
    selected = [line for line in missing() if line.startswith(tuple(sys.argv[1:]) or "")]
    print("\n".join([*selected, f"{len(selected)} incomplete docstrings"]))
    sys.exit(bool(selected))
