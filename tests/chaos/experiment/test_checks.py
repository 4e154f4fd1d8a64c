"""The checks of an experiment's history, on histories written by hand."""

from itertools import count
from typing import Any

import pytest

from quorate.chaos.experiment.checks import check
from quorate.consistency.check.history import Recorder


class Story:
    """Sequential operations on one key, a second apart."""

    def __init__(self, store: str) -> None:
        self.store, self.key = store, f"{store}/k"
        self.recorder = Recorder(count().__next__)

    def write(self, value: str, rank: int, outcome: str = "ok", **more: Any) -> None:
        self.recorder.invoke("p", "write", self.key, value, level=self.store, host="a", **more)
        if outcome == "ok":
            self.recorder.ok("p", witness=(0, rank))
        else:
            getattr(self.recorder, outcome)("p", "Unavailable")

    def read(self, level: str, value: str | None, rank: int | None, **more: Any) -> None:
        bound = {"ms": 100} if level == "bounded" else None
        self.recorder.invoke("p", "read", self.key, bound, level=level, **more)
        self.recorder.ok("p", value, witness=None if rank is None else (0, rank))

    def final(self, host: str, value: Any, rank: int, *, whole: bool = True) -> None:
        pages = [] if value is None else [{self.key: [value, rank]}]
        for page in pages + ([{}] if whole else []):
            self.recorder.invoke("p", "final", self.store, host=host)
            self.recorder.ok("p", page)

    def found(self, hosts: str = "a") -> set[str]:
        verdicts = check(self.recorder.history(), list(hosts), [self.store])
        kinds = {kind for verdict in verdicts for kind in verdict.kinds}
        return kinds or {verdict.verdict for verdict in verdicts}


@pytest.mark.parametrize("store", ["strong", "session", "eventual"])
@pytest.mark.parametrize(
    ("value", "rank", "found"),
    [("new", 2, "held"), ("old", 1, "lost-write"), (None, 0, "lost-write")],
)
def test_the_last_write_must_remain(store: str, value: str | None, rank: int, found: str) -> None:
    story = Story(store)
    story.write("old", 1)
    story.write("new", 2)
    story.final("a", value, rank)
    assert story.found() == {found}


@pytest.mark.parametrize("store", ["strong", "eventual"])
@pytest.mark.parametrize(("outcome", "found"), [("unknown", "held"), ("fail", "phantom-value")])
def test_only_a_write_that_may_have_happened_replaces_another(
    store: str, outcome: str, found: str
) -> None:
    story = Story(store)
    story.write("first", 1)
    story.write("second", 2, outcome)
    story.final("a", "second", 2)
    assert story.found() == {found}


def test_every_host_must_have_every_element_of_a_set() -> None:
    story = Story("crdt")
    story.write("x", 1)
    story.write("y", 2)
    story.final("a", ["x", "y"], 2)
    story.final("b", ["y"], 2)
    assert story.found("ab") == {"lost-write", "diverged"}


def test_unfinished_final_reads_are_neither_a_pass_nor_a_loss() -> None:
    story = Story("eventual")
    story.write("x", 1)
    story.final("a", "x", 1)
    story.final("b", None, 0, whole=False)
    assert story.found("ab") == {"unknown"}


@pytest.mark.parametrize(
    ("store", "level", "rank", "stale"),
    [
        ("strong", "linearizable", 1, True),
        ("session", "session", 1, True),
        ("eventual", "bounded", 1, True),
        ("eventual", "bounded", None, False),  # degraded
        ("eventual", "local", 1, False),
    ],
)
def test_a_stale_read_is_checked_by_its_level(
    store: str, level: str, rank: int | None, stale: bool
) -> None:
    story, more = Story(store), {"session": "s"} if level == "session" else {}
    story.write("old", 1, **more)
    story.write("new", 2, **more)
    story.read(level, "old", rank, **more)
    story.final("a", "new", 2)
    found = story.found()
    assert "unknown" not in found
    assert (found != {"held"}) == stale
