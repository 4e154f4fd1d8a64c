"""Reads and writes result files, which are JSON documents with a versioned schema.

A file with another schema version is rejected. Writes are atomic. JSON has no nan, so a missing
value is null in the file and nan in memory.
"""

import json
import math
from pathlib import Path
from typing import Any, cast

from quorate.core.storage.atomic_files import write_atomically

SCHEMA = "quorate-bench/1"
KEYS = ("plan", "machine", "systems", "results", "failed")
"""The keys that every result has."""


class WrongResult(Exception):
    """Not a result file, or one of another version."""


class NotWritten(Exception):
    """A file could not be written. The message names the file and the reason."""


def write(path: Path, result: dict[str, Any]) -> None:
    """Write `result` (which must name the schema). Raises `NotWritten`."""
    put_in_place(path, as_json(result) + "\n")


def as_json(result: dict[str, Any]) -> str:
    """Return `result` as it is written to a file."""
    return _one_line_lists(json.dumps(_without_nan(result), indent=1, allow_nan=False))


def put_in_place(path: Path, content: str | bytes) -> None:
    """Replace a file atomically. Raises `NotWritten` and keeps the old file on failure."""
    data = content.encode() if isinstance(content, str) else content
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, data, is_report=True)
    except OSError as error:
        raise NotWritten(f"{path} could not be written: {error.strerror}") from error


def read_document(path: Path, schema: str, remedy: str) -> dict[str, Any]:
    """Read a JSON object with this schema. Raises `WrongResult`, which names the `remedy`."""
    try:
        found: Any = json.loads(path.read_bytes())
    except OSError as error:
        raise WrongResult(f"{path}: {error.strerror}: {remedy}") from error
    except (ValueError, RecursionError) as error:
        raise WrongResult(f"{path} is not a JSON document ({error}): {remedy}") from error
    its = cast(dict[str, Any], found).get("schema") if isinstance(found, dict) else None
    if its != schema:
        raise WrongResult(f"{path} has the schema {its!r}, this version reads {schema!r}: {remedy}")
    return cast(dict[str, Any], found)


def read(path: Path) -> dict[str, Any]:
    """Read a result file. Raises `WrongResult`."""
    document = read_document(path, SCHEMA, "measure again")
    missing = [key for key in KEYS if not isinstance(document.get(key), dict)]
    if missing:
        raise WrongResult(f"{path} is not a whole result: it has no {', '.join(missing)}")
    return {**document, "results": _with_nan(document.get("results"))}


def _with_nan(value: Any) -> Any:
    if value is None:
        return math.nan
    if isinstance(value, dict):
        return {k: _with_nan(v) for k, v in cast(dict[str, Any], value).items()}
    if isinstance(value, list):
        return [_with_nan(each) for each in cast(list[Any], value)]
    return value


def _without_nan(value: Any) -> Any:
    if isinstance(value, float) and not math.isfinite(value):
        return None
    if isinstance(value, dict):
        return {str(k): _without_nan(v) for k, v in cast(dict[Any, Any], value).items()}
    if isinstance(value, list | tuple):
        return [_without_nan(each) for each in cast(list[Any], value)]
    return value


def _one_line_lists(text: str) -> str:
    """Lists of numbers on one line: a histogram must not be two thousand lines."""
    lines: list[str] = []
    depth = 0
    for line in text.splitlines():
        bare = line.strip()
        if depth and lines:
            lines[-1] += bare if bare[0] in "[]" or lines[-1][-1] == "[" else " " + bare
        else:
            lines.append(line)
        depth += (bare.endswith("[")) - (bare.rstrip(",") == "]")
        depth = max(depth, 0)
    return "\n".join(lines)
