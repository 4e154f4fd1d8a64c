"""The journal's record formats, and its recovery at startup.

Each entry stores the term of the previous one, and the entries must form a chain. A break above
every stored commit index is an unacknowledged write, and is truncated. A break at or below one is
corruption, and the host refuses to start.
"""

import struct
from dataclasses import dataclass
from typing import Any

from quorate.core.errors import CorruptStorage
from quorate.core.raft.members import Configuration
from quorate.core.storage.engine import LogEngine
from quorate.core.storage.file_errors import KEEP_FOLDER
from quorate.core.values import codec

TABLES = ("log", "meta", "terms", "config")
BASE_INDEX = 1
"""PySyncObj's first entry has index 1 and term 0: the empty log's base."""

HEAD = struct.Struct(">QQQ")
"""An entry's header: its term, the previous entry's term, and the durable commit index."""
KEY = struct.Struct(">Q")
REPLACE = f"this host must not vote with it. {KEEP_FOLDER}"

_VERIFY_TAIL_ENTRIES = 512


@dataclass(slots=True)
class RecoveredJournal:
    """The recovered state. `chained_to` is the last entry before a break, or else `last_index`."""

    base: tuple[int, int, str]
    term: int
    vote: str | None
    commit: int
    term_starts: list[int]
    terms: list[int]
    configurations: dict[int, Configuration]
    last_index: int
    chained_to: int
    doubt: str
    mark: str
    is_new: bool
    is_found: bool
    ticket: str


def recover(engine: LogEngine) -> RecoveredJournal:
    """Read everything but the entries' bodies. Raises `CorruptStorage`."""
    base, hard = engine.get("meta", b"base"), engine.get("meta", b"hard")
    doubt, mark = engine.get("meta", b"doubt"), engine.get("meta", b"mark")
    index, base_term, generation = (BASE_INDEX, 0, "") if base is None else _load(base, 3)
    term, vote, commit = (0, None, 0) if hard is None else _load(hard, 3)
    runs = [(KEY.unpack(k)[0], KEY.unpack(v)[0]) for k, v in engine.scan("terms", b"", None)]
    newest = engine.last("log")
    recovered = RecoveredJournal(
        base=(index, base_term, generation),
        term=term,
        vote=vote,
        commit=commit,
        term_starts=[start for start, _ in runs],
        terms=[run_term for _, run_term in runs],
        configurations={
            KEY.unpack(key)[0]: Configuration.from_wire(codec.loads(value))
            for key, value in engine.scan("config", b"", None)
        },
        last_index=max(index, KEY.unpack(newest[0])[0] if newest else 0),
        chained_to=index,
        doubt="" if doubt is None else str(codec.loads(doubt)),
        mark="" if mark is None else str(codec.loads(mark)),
        is_new=engine.get("meta", b"new") == codec.dumps(True),
        is_found=engine.get("meta", b"found") == codec.dumps(True),
        ticket=str(codec.loads(engine.get("meta", b"ticket") or codec.dumps(""))),
    )
    _follow_chain(engine, recovered, dict(runs))
    return recovered


def _follow_chain(engine: LogEngine, recovered: RecoveredJournal, starts: dict[int, int]) -> None:
    """Verify the chain of the newest entries, and record any break and the highest commit index."""
    base_index, base_term, _ = recovered.base
    first = max(base_index + 1, recovered.last_index - _VERIFY_TAIL_ENTRIES + 1)
    expected, previous = first, base_term if first == base_index + 1 else None
    chained = True
    for key, value in engine.scan("log", KEY.pack(first), None):
        index, (term, before, commit) = KEY.unpack(key)[0], HEAD.unpack_from(value)
        recovered.commit = max(recovered.commit, commit)
        chained = chained and index == expected and previous in (None, before) and term >= before
        chained = chained and starts.get(index, before) == term
        if chained:
            expected, previous = index + 1, term
    recovered.chained_to = expected - 1
    if recovered.chained_to < min(recovered.last_index, recovered.commit):
        raise CorruptStorage(
            f"the journal breaks at entry {expected}, yet entries up to {recovered.commit} were "
            f"committed on this disk: {REPLACE}"
        )


def _load(data: bytes, length: int) -> Any:
    row: Any = codec.loads(data)
    if not isinstance(row, list) or len(row) != length:  # pyright: ignore[reportUnknownArgumentType]
        raise CorruptStorage(f"a record of the journal's meta table is malformed: {REPLACE}")
    return row  # pyright: ignore[reportUnknownVariableType]
