"""The shell commands of a page work as described when run in order against real hosts."""

import io
import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.certificates import dev_certificates
from tests.readme.pages import PAGES, commands, page_id
from tests.readme.terminal import Terminal
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

TYPED = [page for page in PAGES if any(map(Terminal.runs, commands(page)))]
FOUNDED = next(one for one in commands(ROOT / "docs/reference/hosts.md") if "quorate host" in one)
"""For a page that begins with hosts that run."""
SECRET = "known-to-every-reader"
CART = """
import quorate

class Cart(quorate.Agent):
    async def add(self, sku: str, qty: int = 1) -> int:
        return qty
"""
HISTORY = (
    {"type": "invoke", "process": "ann", "f": "write", "key": "x", "value": 7},
    {"type": "ok", "process": "ann"},
    {"type": "invoke", "process": "bob", "f": "read", "key": "x"},
    {"type": "ok", "process": "bob", "value": 7},
)


UNKNOWN = 3
"""The exit code of a verdict."""


class Yes(io.StringIO):
    """A user who confirms every prompt."""

    def isatty(self) -> bool:
        return True

    def readline(self, *_: object) -> str:
        return "yes\n"


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Where a reader would be: with the files that the pages name."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setattr(sys, "stdin", Yes())
    for name in ("QUORATE_ADMIN", "QUORATE_TOKEN"):
        monkeypatch.setenv(name, SECRET)
    monkeypatch.setenv("QUORATE_CA", "")  # counts as unset, and undoes a page's `export`
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "carts.py").write_text(CART)
    for file in ("cluster.secret", "admin.token"):
        (tmp_path / file).touch(mode=0o600)
        (tmp_path / file).write_text(SECRET)
    for host in dev_certificates(tmp_path, ["a", "b", "c", "admin"]).values():
        for name in ("cluster.pem", "authority.pem"):
            (tmp_path / name).write_bytes(Path(host.ca).read_bytes())
    events = "".join(json.dumps({"time": at, **event}) + "\n" for at, event in enumerate(HISTORY))
    (tmp_path / "runs" / "latest").mkdir(parents=True)
    for place in (tmp_path, tmp_path / "runs" / "latest"):
        (place / "history.jsonl").write_text(events)
    yield tmp_path
    for name in ("shop", "shop.carts"):
        sys.modules.pop(name, None)


@pytest.mark.parametrize("page", TYPED, ids=page_id)
@pytest.mark.usefixtures("folder")
def test_the_commands_of_a_page_do_what_it_says(page: Path) -> None:
    lines = [line for line in commands(page) if Terminal.runs(line)]
    with Terminal() as terminal:
        if not lines[0].startswith(("quorate host ", "quorate check ", "quorate certs ")):
            terminal.type(FOUNDED)
        for line in lines:
            evaluated = line.startswith("quorate check ")
            assert terminal.type(line) in ((0, UNKNOWN) if evaluated else (0,)), line
