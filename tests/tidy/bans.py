"""Bans that name the replacement."""

import ast

from tests.tidy.source import LAYERS, Finding, Source

BANNED_IMPORTS = {
    "pickle": "core.values.codec",
    "marshal": "core.values.codec",
    "shelve": "core.storage",
    "dill": "core.values.codec",
    "cloudpickle": "core.values.codec",
}
BANNED_CALLS = {"eval": "parse it", "exec": "write a function", "__import__": "import it"}
MATCHING_METHODS = ("startswith", "endswith", "find", "search", "match", "fullmatch")
MATCH_ERROR_TEXT = {
    "hosts/server/rpc/runs.py": "compares two errors",
    "hosts/api/pool.py": "looks for the worker's name, not for the wording",
    "hosts/ai/budget.py": "an error of this process",
    "hosts/ai/stream_errors.py": "errors of model providers",
    "hosts/ai/events.py": "compares two errors",
    "hosts/user_code/call_user_code.py": "an error of asyncio",
    "hosts/sync/client_and_host.py": "an error of this process",
}
"""The files that may match the text of an error, each with the reason."""


def bans(source: Source) -> list[Finding]:
    """Nothing that turns bytes into running code."""
    findings: list[Finding] = []
    for wanted in source.imports:
        top = wanted.module.split(".")[0]
        if top in BANNED_IMPORTS:
            findings += source.find(
                wanted.line, f"{top} runs code it reads: use {BANNED_IMPORTS[top]}"
            )
    for node in source.nodes:
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            name = node.func.id
            if name in BANNED_CALLS:
                findings += source.find(node.lineno, f"{name}() is banned: {BANNED_CALLS[name]}")
        is_shield = isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "shield"
        if is_shield and source.layer in LAYERS:
            text = "asyncio.shield logs handled errors: use core.system.tasks"
            findings += source.find(node.lineno, text)
    return findings


def no_matching_of_error_text(source: Source) -> list[Finding]:
    """A decision rests on an error's class, so that a later release can reword the message."""
    if source.layer not in ("core", "consistency", "hosts") or source.path in MATCH_ERROR_TEXT:
        return []
    errors = {"error", *(one.name for one in source.nodes if isinstance(one, ast.ExceptHandler))}
    texts = {form.format(name) for name in errors for form in ("str({})", "{}.args[0]")}
    findings: list[Finding] = []
    for node in source.nodes:
        operands: list[ast.expr] = []
        if isinstance(node, ast.Compare):
            operands = [node.left, *node.comparators]
        elif isinstance(node, ast.Call) and getattr(node.func, "attr", "") in MATCHING_METHODS:
            operands = [node.func.value, *node.args]
        if any(ast.unparse(one).removesuffix(".lower()") in texts for one in operands):
            text = "do not match an error's text: catch its class, such as Unsupported"
            findings += source.find(node.lineno, text)
    return findings


def absolute_imports(source: Source) -> list[Finding]:
    """Our code is `quorate.core…`, never `.x` nor a bare `core`: two names make two modules."""
    findings: list[Finding] = []
    for wanted in source.imports:
        if wanted.level:
            findings += source.find(wanted.line, "relative import: write quorate.<layer>.<module>")
        elif wanted.module.split(".")[0] in LAYERS:
            findings += source.find(wanted.line, f"write quorate.{wanted.module}")
    return findings
