"""Reads and validates a backup file, one part at a time.

Parts are yielded decoded and in order. A reader that reaches the end without an error has seen the
complete backup.
"""

import os
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Final, cast

from quorate.consistency.replica.import_export import carried_conflict, carried_state
from quorate.consistency.ring.placement import bucket_of, point
from quorate.core.errors import Unavailable, UsageError
from quorate.core.machine.commands import COMMAND_VERSION
from quorate.core.machine.store import KV, TABLES
from quorate.core.machine.write_batch import STORE_PREFIX
from quorate.hosts.node.backup.format import Part, damaged, parts_of
from quorate.hosts.node.backup.info import BackupInfo, made_at
from quorate.hosts.settings.value_checks import checked_path

COUNTED: Final = {"table": "records", "states": "keys", "conflicts": "conflicts"}

Progress = Callable[[int, int], object]
"""Called with the bytes read so far and the size of the file."""


class BackupFile:
    """A backup file. `facts` is set after the first part is read, and `info` after the last."""

    def __init__(
        self, path: str | Path, progress: Progress | None = None, *, name: str = ""
    ) -> None:
        """Create a reader. `name` is used in messages, and defaults to the path."""
        self.path = Path(checked_path(path, "the backup file"))
        self.name = name or str(path)
        self._progress: Progress = progress or (lambda read_bytes, size_bytes: None)
        self.facts: dict[str, Any] = {}
        self.ending: dict[str, Any] = {}
        """The "end" part, with `applied` ({actor: sequence}) and `actors` ({actor: host})."""
        self.info: BackupInfo | None = None
        self._stores: dict[str, int] = {}
        self._strong_keys = Counter[bytes]()
        """By namespace."""
        self._counts = dict.fromkeys(COUNTED.values(), 0)
        self._last: tuple[Any, ...] = ()
        """The sort key of the previous row."""

    def parts(self) -> Iterator[Part]:
        """Yield every part except the first and the last, with states and conflicts decoded.

        Raises:
            UsageError: The file cannot be read or is not a backup.
            CorruptStorage: The file is damaged. The message gives the offset.
            Unavailable: The backup was not finished.
        """
        name = self.name
        try:
            with self._open() as file:
                size_bytes = file.seek(0, os.SEEK_END)
                file.seek(0)
                for at, part in parts_of(file, size_bytes, name):
                    self._progress(at, size_bytes)
                    try:
                        checked_at = self._check_part(part)
                    except (TypeError, ValueError, KeyError, IndexError, AttributeError) as error:
                        raise damaged(name, at, f"its content is invalid: {error}") from error
                    if part[0] == "about":
                        self._check_release()
                    elif checked_at is not None:
                        yield checked_at
                self._progress(size_bytes, size_bytes)
        except OSError as error:
            raise UsageError(f"the backup {name} cannot be read: {error.strerror}") from error
        self.info = self._info(size_bytes)

    def _open(self) -> BinaryIO:
        return self.path.open("rb")

    def check(self) -> BackupInfo:
        """Verify the whole file. Raises the same errors as `parts`."""
        for _ in self.parts():
            pass
        assert self.info is not None
        return self.info

    # --- validating the parts ---------------------------------------------------------------------

    def _check_part(self, part: Part) -> Part | None:
        kind = part[0]
        if (kind == "about") == bool(self.facts):
            raise ValueError("the 'about' part must come first, and only once")
        if kind == "about":
            self.facts = {**part[1], "command_version": int(part[1]["command_version"])}
        elif kind == "failed":
            raise Unavailable(
                f"the backup {self.name} was not finished: {part[1]}. Make another one"
            )
        elif kind == "end":
            self._end(part[1])
        elif kind == "store":
            if part[1] in self._stores or type(part[2]["replicas"]) is not int:
                raise ValueError(f"store {part[1]!r} begins twice, or without its replicas")
            self._stores[part[1]] = self._strong_keys[(STORE_PREFIX + part[1]).encode()]
            self._last = ()
            return part
        else:
            self._counts[COUNTED[kind]] += len(part[2])
            return self._rows(kind, part[1], part[2])
        return None

    def _check_release(self) -> None:
        version = self.facts["command_version"]
        if version > COMMAND_VERSION:
            raise UsageError(
                f"the backup {self.name} was made by a later release (commands of version "
                f"{version}, this one knows {COMMAND_VERSION}): restore it with that release"
            )

    def _rows(self, kind: str, of: str, rows: list[Any]) -> Part:
        if kind == "table":
            if self._stores:
                raise ValueError("the tables must come before the stores")
            for key, value in rows:
                self._comes_after((TABLES.index(of), bytes(key)))
                bytes(value)
            if of == KV:
                self._strong_keys.update(bytes(key).partition(b"\0")[0] for key, _ in rows)
            return [kind, of, rows]
        if not self._stores or of != next(reversed(self._stores)):
            raise ValueError(f"keys of store {of!r} appear outside that store's section")
        if kind == "conflicts":
            return [kind, of, [carried_conflict(of, body) for body in rows]]
        found: list[Any] = []
        for key, body in rows:
            data = cast(str, key).encode()
            self._comes_after((bucket_of(point(of, data)), data))
            found.append((key, carried_state(body)))
        self._stores[of] += len(rows)
        return [kind, of, found]

    def _comes_after(self, key: tuple[Any, ...]) -> None:
        if key <= self._last:
            raise ValueError("keys are not in order, or a key is repeated")
        self._last = key

    def _end(self, ending: Any) -> None:
        counts = {name: ending[name] for name in self._counts}
        if counts != self._counts:
            raise ValueError(f"it declares {counts}, but holds {self._counts}")
        self.ending = ending

    def _info(self, size_bytes: int) -> BackupInfo:
        facts = self.facts
        return BackupInfo(
            path=self.name,
            size_bytes=size_bytes,
            made_at=made_at(facts["made_at"]),
            cluster=facts["cluster"],
            host=facts["host"],
            members=tuple(facts["members"]),
            index=facts["index"],
            term=facts["term"],
            records=self._counts["records"],
            stores=dict(self._stores),
            conflicts=self._counts["conflicts"],
            missing=tuple(facts["missing"]),
        )
