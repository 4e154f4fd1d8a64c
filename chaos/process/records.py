"""The records of the user's program: `chaos.record` appends them to a file, and checks read them.

All processes share the file and the machine's monotonic clock. A record is one unbuffered append,
so a kill cannot lose it.
"""

import json
import os
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from quorate.core.errors import UsageError

FILE: Final = "records.jsonl"
FILE_BYTES_MAX: Final = 128 << 20
FILE_VARIABLE: Final = "QUORATE_RECORDS"
PROCESS_VARIABLE: Final = "QUORATE_PROCESS"


@dataclass
class Record:
    """One record, as the user's function sees it. `time` is in seconds of the timeline."""

    name: str
    process: str
    time: float
    fields: dict[str, Any]
    is_examined: bool = field(default=False, repr=False)
    """Whether more than `name` was read. A filter that matches no record must not pass."""

    def __getattribute__(self, name: str) -> Any:
        if name in ("process", "time", "fields"):
            self.is_examined = True
        return super().__getattribute__(name)


def origin() -> tuple[str, str, float]:
    """Return the file, the process and the time of a new record. The simulator replaces this."""
    return os.environ.get(FILE_VARIABLE, ""), os.environ.get(PROCESS_VARIABLE, ""), time.monotonic()


def append(name: str, fields: dict[str, Any]) -> None:
    """Implement `chaos.record`."""
    path, process, now_s = origin()
    if not path:
        return
    if type(name) is not str:
        raise UsageError(f"the name of a record must be a string, not {name!r}")
    try:
        line = json.dumps([name, process, now_s, fields])
    except (TypeError, ValueError) as error:
        raise UsageError(f"the fields of the record {name!r} must be JSON: {error}") from error
    with open(path, "ab", buffering=0) as file:
        if file.tell() <= FILE_BYTES_MAX:
            file.write(f"{line}\n".encode())


def read_records(folder: Path, zero_s: float) -> list[Record]:
    """Return the records of a run in order of time, timed from `zero_s`.

    Raises:
        ValueError: Some records are missing or damaged.
    """
    path = folder / FILE
    if not path.exists():
        return []
    if path.stat().st_size > FILE_BYTES_MAX:
        raise ValueError(f"they exceed {FILE_BYTES_MAX >> 20} MiB")
    rows = [json.loads(line) for line in path.read_bytes().split(b"\n")[:-1]]
    rows.sort(key=lambda row: row[2])
    return [Record(name, process, at_s - zero_s, fields) for name, process, at_s, fields in rows]
