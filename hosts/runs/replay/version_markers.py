"""Answers `quorate.patched` from the journal.

An execution records its answers before it starts new work. So if a run has reached a call that has
no answer, either older code has gone past it and may have started a step, or the same code was
interrupted first. The row `~begun` tells the two apart: it describes the code that last started
work. Without proof that this code had the call, the run keeps the old branch, which repeats a
started step under the same idempotency key.
"""

import inspect
from collections.abc import Mapping
from functools import lru_cache
from types import CodeType
from typing import Any, Final

from quorate.core.errors import LimitExceeded
from quorate.core.values import codec
from quorate.hosts.runs.replay.history import History
from quorate.hosts.runs.replay.tasks import digest, simple_text
from quorate.hosts.runs.rows import BEGUN, PATCH, StepRow

PATCHES_MAX: Final = 1000
KNOWN_NAMES_MAX: Final = 100


@lru_cache(maxsize=1024)
def _code_digest(code: CodeType | None) -> int:
    """Identify a function as it was loaded. Its file may have been replaced since."""
    if code is None:
        return 0
    return digest(f"{code.co_code.hex()} {code.co_names} {simple_text(code.co_consts)}")


def first_row(method: Any, epoch: int, now_ms: int) -> StepRow:
    """Return the `~begun` row that a start writes, to save the first execution a commit."""
    described = [_code_digest(getattr(inspect.unwrap(method), "__code__", None))]
    return StepRow(1, now_ms, 0, "", codec.encode_value(described), place=epoch)


class Patches:
    """The patches of one execution.

    Args:
        rows: All rows of the run.
        history: The execution's position in them.
        method: The durable method, or None if it no longer exists.
        known: The names that this host has seen the method pass to `patched`. It is updated.
    """

    def __init__(
        self, rows: Mapping[str, StepRow], history: History, method: Any, known: set[str]
    ) -> None:
        self._history = history
        self._known = known
        self._code: CodeType | None = getattr(inspect.unwrap(method), "__code__", None)
        self._answers = {
            name.removeprefix(PATCH): bool(codec.decode_value(row.value))
            for name, row in rows.items()
            if name.startswith(PATCH)
        }
        begun = rows.get(BEGUN)
        is_current = begun is not None and begun.value and begun.number > history.retried
        self._earlier: list[Any] = codec.decode_value(begun.value) if begun and is_current else [0]
        """The digest of the method that last started work, and the names that its host knew."""

    def answer(self, name: str, caller: CodeType, marks: dict[str, bytes | None]) -> bool:
        """Return whether the run takes the new branch.

        Args:
            name: The name of the patch.
            caller: The function that calls `patched`.
            marks: Receives the row of a new answer.

        Raises:
            LimitExceeded: The run uses too many names.
        """
        if len(self._known) < KNOWN_NAMES_MAX:
            self._known.add(name)
        if name not in self._answers:
            if len(self._answers) >= PATCHES_MAX:
                raise LimitExceeded(f"a run can use at most {PATCHES_MAX} names in patched()")
            is_same = caller is self._code and self._earlier[0] == _code_digest(caller)
            had_call = is_same or name in self._earlier
            self._answers[name] = not self._history.has_passed(had_call=had_call)
            marks[PATCH + name] = codec.encode_value(self._answers[name])
        return self._answers[name]

    def begin(self, marks: dict[str, bytes | None]) -> None:
        """Add the row `~begun` to `marks`, unless the journal describes this code already."""
        described = [_code_digest(self._code), *sorted(self._known)]
        if described != self._earlier:
            marks[BEGUN] = codec.encode_value(described)
