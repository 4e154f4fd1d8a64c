"""A fold's snapshots are keyed by the code that it refers to, and by nothing that varies."""

from __future__ import annotations

import pytest

from quorate.consistency.events import snapshot_policy

PROGRAMS = [
    "def net(e): return e * {}\ndef fold(s, e): return s + net(e)",
    "def rate(): return {}\ndef net(e): return net(e) * rate()\nfold = lambda s, e: net(e)",
    "RATE = {}\ndef fold(s, e): return [RATE for _ in e]",
    "def net(e, rate={}): return rate\ndef fold(s, e): return net(e)",
    "TABLE = dict(a=lambda: {})\ndef fold(s, e): return TABLE[e]()",
    "import functools\n@functools.cache\ndef net(): return {}\ndef fold(s, e): return net()",
    "class A:\n @staticmethod\n def net(): return {}\nclass B(A): pass\nfold = lambda s, e: B()",
    "import types\nm = types.ModuleType('m')\nm.net = lambda: {}\nfold = lambda s, e: m.net()",
    "import enum\nclass K(enum.Enum):\n A = 1\n def net(k): return {}\nfold = lambda s, e: K(e)",
]


def identity(program: str, rate: int) -> str | None:
    space = {"__name__": "shop"}
    exec(program.format(rate), space)  # tidy-ok: two versions of one program
    return snapshot_policy.fold_id(space["fold"], b"", name=None, version=0, view="")


@pytest.mark.parametrize("program", PROGRAMS)
def test_only_a_change_of_code_changes_the_identity(program):
    assert identity(program, 1) == identity(program, 1) != identity(program, 2)


@pytest.mark.parametrize(
    "program",
    [
        "seen = {}\ndef fold(s, e):\n global seen\n seen += 1",
        "class Calls:\n seen = {}\ndef fold(s, e):\n Calls.seen += 1",
    ],
)
def test_a_counter_does_not_change_the_identity(program):
    assert identity(program, 1) == identity(program, 2)


def test_the_modules_of_an_installed_program_count(monkeypatch):
    monkeypatch.setattr(snapshot_policy, "is_library", lambda module: True)
    program = PROGRAMS[7].replace("'m'", "'shop.prices'")
    assert identity(program, 1) != identity(program, 2)


def test_ignoring_globals_is_caught(monkeypatch):
    monkeypatch.setattr(snapshot_policy, "_globals_of", lambda *_: [])
    assert identity(PROGRAMS[0], 1) == identity(PROGRAMS[0], 2)
