"""Installs each Python peer once, in its own virtual environment in the user's cache.

The current environment is never changed. A folder is named after its contents, so each version gets
its own. An incomplete environment is rebuilt. If a requirement is unavailable, `Missing` says how
to get it.
"""

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from quorate.bench.systems.base import Missing

INSTALL_TIMEOUT_S = 900.0
ASK_TIMEOUT_S = 20.0
READY = "ready"


@dataclass(frozen=True, slots=True)
class Peer:
    """A peer's pip requirements and its Python versions, most preferred first."""

    name: str
    packages: tuple[str, ...]
    pythons: tuple[str, ...]


def cache_folder() -> Path:
    """Where things that are built once are kept."""
    return Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache").expanduser() / "quorate-bench"


def locate(peer: Peer) -> tuple[Path, bool]:
    """Return the peer's interpreter and whether the peer is installed, without installing it.

    If it is not installed, the interpreter is the base for its environment. Raises `Missing`.
    """
    base = _found(peer)
    folder = _folder_of(peer, base)
    ready = (folder / READY).exists()
    return (folder / "bin" / "python" if ready else base), ready


def _folder_of(peer: Peer, base: Path) -> Path:
    text = "\n".join((*peer.packages, _asked(base, "import sys; print(sys.version)")))
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    return cache_folder() / "peers" / f"{peer.name}-{digest}"


def interpreter(peer: Peer) -> Path:
    """The peer's own interpreter, with the peer installed. Raises `Missing`."""
    base = _found(peer)
    folder = _folder_of(peer, base)
    python = folder / "bin" / "python"
    if not (folder / READY).exists():
        shutil.rmtree(folder, ignore_errors=True)
        folder.parent.mkdir(parents=True, exist_ok=True)
        _run([str(base), "-m", "venv", str(folder)], peer, "make an environment")
        pip = [str(python), "-m", "pip", "install", "-q", "--disable-pip-version-check"]
        _run([*pip, *peer.packages], peer, f"pip install {' '.join(peer.packages)}")
        (folder / READY).touch()
    return python


def installed_version(python: Path, package: str) -> str:
    """The version of `package` in that environment."""
    return _asked(python, f"from importlib.metadata import version; print(version({package!r}))")


def versions(peer: Peer) -> str:
    """Return the versions of the peer and of its Python, for a report."""
    python = interpreter(peer)
    return f"{installed_version(python, peer.name)}, {python_version(python)}"


def python_version(python: Path) -> str:
    return _asked(python, "import platform; print('CPython', platform.python_version())")


def _found(peer: Peer) -> Path:
    """Find a suitable Python. Prefer the current one, since another build would skew results."""
    own = "{}.{}".format(*sys.version_info)
    for wanted in sorted(peer.pythons, key=lambda version: version != own):
        for candidate in _candidates(wanted):
            if _asked(candidate, "import sys; print('%d.%d' % sys.version_info[:2])") == wanted:
                return candidate
    wanted = " or ".join(peer.pythons)
    raise Missing(
        f"{peer.name} needs Python {wanted}, which is not on PATH: install one, and the next run "
        f"installs {peer.packages[0]} for it by itself"
    )


def _candidates(wanted: str) -> Iterator[Path]:
    """Interpreters that may have that version: our own, those on PATH, those pyenv keeps."""
    yield Path(sys.executable)
    name = f"python{wanted}"
    for folder in os.get_exec_path():
        if (path := Path(folder) / name).is_file():
            yield path
    pyenv = shutil.which("pyenv")
    root = os.environ.get("PYENV_ROOT") or (Path(pyenv).parent.parent if pyenv else None)
    if root is not None:
        yield from sorted(Path(root).glob(f"versions/{wanted}.*/bin/{name}"))


def _asked(python: Path, code: str) -> str:
    """Run `code` in that Python and return its output, or "" if it fails."""
    try:
        done = subprocess.run(
            [str(python), "-c", code], capture_output=True, text=True, timeout=ASK_TIMEOUT_S
        )
    except OSError, subprocess.TimeoutExpired:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


def _run(command: list[str], peer: Peer, what: str) -> None:
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=INSTALL_TIMEOUT_S)
    except subprocess.TimeoutExpired as error:
        raise Missing(
            f"{peer.name}: could not {what} within {INSTALL_TIMEOUT_S:g} s: is a package index "
            "reachable?"
        ) from error
    if done.returncode:
        raise Missing(f"{peer.name}: could not {what} (exit code {done.returncode})")
