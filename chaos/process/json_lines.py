"""The protocol between a worker and its parent: one JSON object per line. No I/O.

The worker writes events to its standard output. `k` is the kind, and a worker may add its own:

    ready    pid: the worker accepts commands
    answer   id, began (monotonic seconds), took_ms, and either ok: true and result,
             or ok: false, error (a class name), text and outcome
    error    text: quoted by the parent if the worker exits

The parent writes commands `{"do", "id", ...}` to the worker's standard input. Commands may overlap
and are never retried. Each gets one answer, except `stop`. The end of input means `stop`, so no
worker outlives its parent.
"""

import json
from typing import Any, cast

LINE_BYTES_MAX = 16 << 20


def encode(kind: str, **fields: Any) -> bytes:
    """Encode an event for the parent."""
    return json.dumps({"k": kind, **fields}, separators=(",", ":")).encode() + b"\n"


def command(do: str, **fields: Any) -> bytes:
    """Encode a command for a worker."""
    return json.dumps({"do": do, **fields}, separators=(",", ":")).encode() + b"\n"


def decode(line: bytes | str) -> dict[str, Any] | None:
    """Decode a line. Return None if it was truncated by a kill or is not a JSON object."""
    try:
        value = json.loads(line)
    except ValueError:
        return None
    return cast("dict[str, Any]", value) if isinstance(value, dict) else None
