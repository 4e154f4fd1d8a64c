"""The rule that the name of a limit includes its unit, and the list of accepted units."""

import ast

from tests.tidy.source import Finding, Source

LIMIT_WORDS = {"max", "min", "limit", "timeout", "interval", "ttl", "delay", "period", "budget"}
UNITS = {"ms", "s", "us", "ns", "depth", "percent", "ratio", "factor", "version"}
PUBLIC_WORDS = {"timeout", "ttl", "delay", "delay_max", "limit"}
"""Names from the public API, which mean seconds or a number of listed items."""


def limits_name_their_unit(source: Source) -> list[Finding]:
    """A limit's name includes its unit: `_ms`, `_bytes`, or what it counts."""
    findings: list[Finding] = []
    for name, line, parameter in _numbers(source):
        words = name.lower().strip("_").split("_")
        named = any(word in UNITS or (word.endswith("s") and len(word) > 2) for word in words)
        if LIMIT_WORDS & set(words) and not named and not (parameter and name in PUBLIC_WORDS):
            findings += source.find(line, f"{name}: end the name in its unit")
    return findings


def _numbers(source: Source) -> list[tuple[str, int, bool]]:
    """(name, line, is a parameter) of all constants, fields and parameters that hold a number."""
    found: list[tuple[str, int, bool]] = []
    scopes = [source.tree, *(node for node in source.nodes if isinstance(node, ast.ClassDef))]
    for scope in scopes:
        for node in scope.body:
            if isinstance(node, ast.AnnAssign) and isinstance(node.target, ast.Name):
                found += [(node.target.id, node.lineno, False)] if _is_number(node.value) else []
            elif isinstance(node, ast.Assign) and _is_number(node.value):
                found += [
                    (t.id, node.lineno, False) for t in node.targets if isinstance(t, ast.Name)
                ]
    for node in source.nodes:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            found += _number_parameters(node.args)
    return found


def _number_parameters(arguments: ast.arguments) -> list[tuple[str, int, bool]]:
    positional = arguments.posonlyargs + arguments.args
    pairs = list(zip(reversed(positional), reversed(arguments.defaults), strict=False))
    pairs += [(a, d) for a, d in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True) if d]
    return [(one.arg, one.lineno, True) for one, default in pairs if _is_number(default)]


def _is_number(node: ast.expr | None) -> bool:
    if isinstance(node, ast.Constant):
        return isinstance(node.value, int | float) and not isinstance(node.value, bool)
    if isinstance(node, ast.BinOp):
        return _is_number(node.left) and _is_number(node.right)
    return False
