"""The output folder of one test.

    history.jsonl   the events in time order; history.edn for Jepsen's tools
    faults.jsonl    the injected faults
    effects.jsonl   the effects that the external resource accepted
    run.json        options, versions, verdicts and statistics
    hosts/*.log     the hosts' logs
    data/           the hosts' data, kept unless the test passed
    report.html     the report

Events are written immediately, so that a killed test keeps its history, and sorted at the end. The
link `latest` beside the folder points to the newest one.
"""

import json
import os
import re
import shutil
import time
from pathlib import Path
from typing import IO, Any

from quorate.chaos.live.runner.edn import edn_lines
from quorate.chaos.process.lab_state import STATE
from quorate.consistency.check.history import Event, History, Process, merge, pair
from quorate.consistency.check.jsonl import dump, read
from quorate.core.storage.atomic_files import write_atomically

UNSAFE = re.compile(r"[^A-Za-z0-9.,+-]+")


class RunFolder:
    """A run folder whose files are open while the test runs."""

    def __init__(self, root: Path, name: str) -> None:
        self.path = root / UNSAFE.sub("_", name)
        self.path.mkdir(parents=True)
        (self.path / "hosts").mkdir()
        self._history = self._open("history.jsonl")
        self._faults = self._open("faults.jsonl")
        self._effects = self._open("effects.jsonl")
        self.closed = False
        _point(root / "latest", self.path)

    @classmethod
    def make(cls, root: Path, workload: str, nemesis: str, seed: int) -> RunFolder:
        """Create `<time>-<workload>-<nemesis>-<seed>`, with a numeric suffix if it exists."""
        stamp = time.strftime("%Y%m%d-%H%M%S")
        name = f"{stamp}-{workload}-{nemesis}-{seed}"
        for number in range(1, 1000):
            try:
                return cls(root, name if number == 1 else f"{name}-{number}")
            except FileExistsError:
                continue
        raise FileExistsError(name)

    def _open(self, name: str) -> IO[str]:
        return (self.path / name).open("w", encoding="utf-8", buffering=1)

    def event(self, body: dict[str, Any]) -> None:
        """Append a worker's event to the history."""
        self._line(self._history, body)

    def fault(self, body: dict[str, Any]) -> None:
        self._line(self._faults, body)

    def effect(self, body: dict[str, Any]) -> None:
        self._line(self._effects, body)

    def _line(self, file: IO[str], body: dict[str, Any]) -> None:
        if not self.closed:
            file.write(json.dumps(body, ensure_ascii=False) + "\n")

    def state(self, body: dict[str, Any] | None) -> None:
        """Record the running cluster's addresses for `quorate chaos partition`. None removes
        them.
        """
        path = self.path / STATE
        if body is None:
            path.unlink(missing_ok=True)
        else:
            _write(path, json.dumps(body, indent=1))

    def history(self) -> History:
        """Return the history so far, in time order."""
        history = pair(self._ordered(notes := []))
        history.notes += notes
        return history

    def _ordered(self, notes: list[str]) -> list[Event]:
        recordings: dict[Process, list[Event]] = {}
        with (self.path / "history.jsonl").open(encoding="utf-8") as file:
            for event in read(file, notes):
                recordings.setdefault(event.process, []).append(event)
        return merge(*recordings.values())

    def close_files(self) -> None:
        """Close the files as they are. Later events are dropped."""
        self.closed = True
        for file in (self._history, self._faults, self._effects):
            file.close()

    def close(self) -> History:
        """Close the files, sort the history, export it as EDN, and return it."""
        notes: list[str] = []
        self.close_files()
        events = self._ordered(notes)
        _write(self.path / "history.jsonl", "".join(map(dump, events)))
        _write(self.path / "history.edn", "".join(edn_lines(events)))
        with (self.path / "history.jsonl").open(encoding="utf-8") as file:
            history = pair(read(file, notes))  # reread to get the final line numbers
        history.notes += notes
        return history

    def result(self, body: dict[str, Any]) -> None:
        """Write `run.json`."""
        _write(self.path / "run.json", json.dumps(body, indent=1, ensure_ascii=False, default=str))

    def drop_data(self) -> None:
        """Delete the hosts' data, which is not needed after a pass."""
        shutil.rmtree(self.path / "data", ignore_errors=True)


def _write(path: Path, text: str) -> None:
    write_atomically(path, text.encode(), is_report=True)


def _point(link: Path, target: Path) -> None:
    beside = link.with_name(f"latest.{os.getpid()}")  # the runs of a suite share the folder
    beside.unlink(missing_ok=True)
    beside.symlink_to(target.name)
    os.replace(beside, link)
