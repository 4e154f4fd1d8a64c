"""Both type checkers reject the mistakes in `typed/`, and accept the correct programs."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.readme.pages import PAGES, blocks
from tests.tidy.source import ROOT

pytestmark = pytest.mark.slow

PROGRAMS = Path(__file__).with_name("typed")
FILES = ("mistakes.py", "correct.py")
# Analysing the dependencies would take several times as long.
MYPY_CONFIG = f"""\
[mypy]
mypy_path = {ROOT}
no_site_packages = True
follow_imports = silent
cache_dir = /dev/null
"""


def run(folder, *command):
    command = [sys.executable, "-m", *command]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
    assert done.returncode in (0, 1) and done.stdout, done.stdout + done.stderr
    return done.stdout


def pyright(folder):
    config = {"typeCheckingMode": "standard", "extraPaths": [str(ROOT)]}
    (folder / "pyrightconfig.json").write_text(json.dumps(config), encoding="utf-8")
    output = run(folder, "basedpyright", "--outputjson", "--pythonpath", sys.executable, *FILES)
    for error in json.loads(output)["generalDiagnostics"]:
        if error["severity"] == "error":
            yield Path(error["file"]).name, error["range"]["start"]["line"] + 1, error["message"]


def mypy(folder, arguments=FILES):
    (folder / "mypy.ini").write_text(MYPY_CONFIG, encoding="utf-8")
    output = run(folder, "mypy", *arguments)
    for file, line, message in re.findall(r"(?m)^(.+?):(\d+): error: (.*)", output):
        yield file, int(line), message


@pytest.mark.parametrize("checker", [pyright, mypy])
def test_a_type_checker_reports_exactly_the_mistakes(checker, tmp_path):
    shutil.copytree(PROGRAMS, tmp_path, dirs_exist_ok=True)
    errors = {}
    for file, line, message in checker(tmp_path):
        errors[file, line] = errors.get((file, line), "") + message
    missed = []
    lines = (PROGRAMS / "mistakes.py").read_text(encoding="utf-8").splitlines()
    for number, line in enumerate(lines, 1):
        if word := line.partition("  # ")[2]:
            message = errors.pop(("mistakes.py", number), "")
            if word not in message:
                missed.append((line, message))
    assert not missed and not errors, f"missed: {missed}\nunexpected: {errors}"


def test_mypy_accepts_the_examples_of_the_guides(tmp_path):
    for page in PAGES:
        for block in blocks(page, "python") if page.parent.name == "guide" else ():
            path = tmp_path / f"{page.stem.replace('-', '_')}_{block.line}.py"
            path.write_text(block.text, encoding="utf-8")
    errors = list(mypy(tmp_path, ["--ignore-missing-imports", "--check-untyped-defs", "."]))
    assert not errors, "\n".join(map(str, errors))
