"""Checks that the built wheel installs into an empty environment and runs the README's program."""

import subprocess
import sys
import tarfile
import venv
import zipfile
from importlib.metadata import distribution
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.readme.pages import blocks
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

NAME = "quorate-cluster"
WHEEL_BYTES_MAX = 4 << 20


def run(words, cwd, timeout=600):
    done = subprocess.run(
        list(map(str, words)), cwd=cwd, capture_output=True, text=True, timeout=timeout, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def build(source: Path, folder: Path, target: str) -> Path:
    run([sys.executable, "-m", "hatchling", "build", "-t", target, "-d", folder], source)
    (built,) = folder.glob("*.whl" if target == "wheel" else "*.tar.gz")
    return built


def needed(name: str, found: set[str]) -> set[str]:
    """Return the names of the distribution and of all its dependencies."""
    if name in found:
        return found
    found.add(name)
    for text in distribution(name).requires or ():
        requirement = Requirement(text)
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            needed(requirement.name, found)
    return found


def empty_environment(folder: Path) -> tuple[Path, Path]:
    """Create an environment with only the declared dependencies. Return its Python and site dir."""
    venv.create(folder, with_pip=False)
    (packages,) = folder.glob("lib/python3*/site-packages")
    for name in needed(NAME, set()) - {NAME}:
        files = distribution(name).files or []
        for top in {file.parts[0] for file in files} - {".."}:
            where = distribution(name).locate_file(top)
            if not (packages / top).exists() and Path(str(where)).exists():
                (packages / top).symlink_to(str(where))
    return folder / "bin" / "python", packages


def names_in(wheel: Path) -> list[str]:
    with zipfile.ZipFile(wheel) as archive:
        return sorted(archive.namelist())


def test_the_built_package_runs_the_first_program_in_an_empty_environment(tmp_path, monkeypatch):
    """Use the wheel built from the source archive, which must equal the one from the checkout."""
    monkeypatch.delenv("PYTHONPATH", raising=False)
    wheel = build(ROOT, tmp_path / "wheel", "wheel")
    with tarfile.open(build(ROOT, tmp_path / "sdist", "sdist")) as archive:
        archive.extractall(tmp_path, filter="data")
    (source,) = tmp_path.glob("quorate_cluster-*")
    again = build(source, tmp_path / "again", "wheel")
    assert names_in(again) == names_in(wheel)
    assert not [name for name in names_in(wheel) if name.endswith((".svg", ".png", ".md"))]
    for name in ("metric_descriptions", "openapi_examples"):
        assert f"quorate/hosts/server/{name}.toml" in names_in(wheel)
    assert wheel.stat().st_size < WHEEL_BYTES_MAX

    python, packages = empty_environment(tmp_path / "empty")
    pip = [sys.executable, "-m", "pip", "--python", python, "install", "-q", "--no-compile"]
    run([*pip, "--no-deps", "--no-index", again], tmp_path)
    first = tmp_path / "first.py"
    first.write_text(blocks(ROOT / "README.md", "python")[0].text)
    output = run([python, first], tmp_path)
    assert "{'age': 3}" in output
    assert str(packages) in run([python, "-c", "import quorate; print(quorate.__file__)"], tmp_path)
    assert "status" in run([tmp_path / "empty/bin/quorate", "--help"], tmp_path)
