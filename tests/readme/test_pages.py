"""Checks that the Python of every page runs as written, and that its shell commands parse."""

import ast
import json
import os
import re
import runpy
import shlex
import subprocess
import sys
from argparse import ArgumentParser
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest

from quorate.chaos.cli import arguments as chaos_arguments
from quorate.hosts.cli.parser import build
from tests.live.examples_support import assert_no_usage_warning
from tests.readme import run_page
from tests.readme.pages import PAGES, WALKTHROUGHS, blocks, commands, page_id
from tests.readme.terminal import Terminal
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

MAKEFILE = (ROOT / "Makefile").read_text(encoding="utf-8")
TIMEOUT_S = 300
"""The limit for one page. A page normally takes a few seconds."""

RUNNING = [
    page
    for page in PAGES
    if page not in WALKTHROUGHS and any(not one.is_test for one in blocks(page, "python"))
]
TESTING = [page for page in PAGES if any(one.is_test for one in blocks(page, "python"))]
COMMANDS = [(page, one) for page in PAGES for one in commands(page) if not Terminal.runs(one)]
"""The commands that are only parsed. `test_commands.py` runs the others."""
INTENDED_FAILURES = {"guide-child-runs": 2, "guide-queues": 1, "guide-runs": 1, "guide-topics": 1}
INTENDED_FAILURES |= {"reference-runs": 1}


@pytest.mark.parametrize("page", RUNNING, ids=page_id)
def test_the_python_of_a_page_runs_as_written(
    tmp_path: Path,
    page: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, "__main__", sys.modules["__main__"])
    monkeypatch.setattr("quorate.core.telemetry.tracing._variables", {})
    run_page.main(page)
    shown = capsys.readouterr()
    assert shown.out or page.parent.name == "reference", "an example should show something"
    failures = [record for record in caplog.records if record.name == "quorate.failures"]
    assert len(failures) == INTENDED_FAILURES.get(page_id(page), 0)
    assert not [record.getMessage() for record in caplog.records if record.name == "quorate.usage"]
    others = (caplog.handler.format(record) for record in caplog.records if record not in failures)
    assert "Traceback" not in shown.err + "".join(others)


@pytest.mark.parametrize("page", [p for p in RUNNING if p.parent.name != "reference"], ids=page_id)
def test_the_first_example_is_a_complete_script(page: Path) -> None:
    """It must do something when it is run, not only define names."""
    first = blocks(page, "python")[0]
    statements = ast.parse(first.text).body
    assert first.is_test or any(isinstance(one, ast.Expr | ast.With | ast.If) for one in statements)


@pytest.mark.parametrize("page", TESTING, ids=page_id)
def test_the_tests_of_a_page_pass(tmp_path: Path, page: Path) -> None:
    """The page's other Python blocks become the module `my_shop`, which its tests import."""
    parts = blocks(page, "python")
    for block in parts:
        if block.is_test:
            (tmp_path / f"test_line_{block.line}.py").write_text(block.text, encoding="utf-8")
    shop = "".join(block.text for block in parts if not (block.is_test or block.is_program))
    (tmp_path / "my_shop.py").write_text(shop, encoding="utf-8")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-qrP", "-p", "no:cacheprovider", str(tmp_path)],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": os.pathsep.join((str(tmp_path), str(ROOT)))},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert_no_usage_warning(done.stdout)  # `-rP` shows the logs of the tests that pass


def test_every_block_of_the_manual_is_of_a_kind_that_runs() -> None:
    """JSON blocks must parse. Text blocks show the output of a command or a log.

    `tests/live/test_console_blocks.py` types the console blocks that need no deployment.
    """
    kinds = {"python", "sh", "console", "json", "toml", "text", "yaml", "mermaid", ""}
    for page in PAGES[1:]:
        fences = re.findall(r"^```(.*)$", page.read_text(encoding="utf-8"), flags=re.MULTILINE)
        assert set(fences[::2]) <= kinds, page
        assert all(json.loads(block.text) for block in blocks(page, "json"))


class Parsed(Exception):
    """Raised once a command has parsed its arguments."""


def parse_arguments(module: str, words: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Run one of our modules with these arguments, and stop it once it has parsed them."""
    whole = ArgumentParser.parse_args

    def parse(self: ArgumentParser, *arguments: Any, **more: Any) -> None:
        whole(self, *arguments, **more)
        raise Parsed

    monkeypatch.setattr(ArgumentParser, "parse_args", parse)
    monkeypatch.setattr(sys, "argv", [module, *words])
    found = find_spec(module)
    if found is not None and found.submodule_search_locations is not None:
        found = find_spec(f"{module}.__main__")
    assert found is not None
    assert found.origin is not None
    with pytest.raises(Parsed):
        runpy.run_path(found.origin, run_name="__main__")


@pytest.mark.parametrize(
    ("page", "line"), COMMANDS, ids=lambda one: page_id(one) if isinstance(one, Path) else one
)
def test_a_command_is_understood(page: Path, line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    words = shlex.split(line, comments=True)
    while re.match(r"[A-Z_]+=", words[0]):
        del words[0]
    match words:
        case ["quorate", "chaos", *more]:
            chaos_arguments.build().parse_args(more)
        case ["quorate", "bench", *more]:
            parse_arguments("quorate.bench", more, monkeypatch)
        case ["quorate", *more]:
            build().parse_args(more)
        case ["python", "-m", module, *more] if module.startswith("quorate."):
            parse_arguments(module, more, monkeypatch)
        case ["make", *targets]:
            for target in (word for word in targets if "=" not in word):
                assert re.search(rf"^{target}:", MAKEFILE, flags=re.MULTILINE), target
        case _:
            assert words[0] in ("pip", "pytest", "python", "git", "curl", "cd", "umask"), line
