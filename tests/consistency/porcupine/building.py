"""Builds the Go program next to this file, once per machine and version of its source.

The machine's Go toolchain builds it into our cache. Its name is derived from the source, so a
change causes a rebuild. The flags are the same as for Toxiproxy, so the standard library is
compiled once for both. If Go is missing, the error says so.
"""

import hashlib
import os
import shutil
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
SOURCES = ("main.go", "go.mod", "go.sum")
BUILD_S = 240


class NoGoError(Exception):
    """Why the program cannot be built here."""


def program() -> Path:
    """The program, built if it is not there yet. Raises `NoGoError`."""
    digest = hashlib.sha256(b"".join((HERE / name).read_bytes() for name in SOURCES)).hexdigest()
    target = cache() / f"porcupine-{digest[:16]}"
    if target.exists():
        return target
    go = shutil.which("go")
    if go is None:
        raise NoGoError("there is no `go` on the PATH to build tests/consistency/porcupine with")
    target.parent.mkdir(parents=True, exist_ok=True)
    fresh = target.with_name(f"{target.name}.{os.getpid()}")
    try:
        completed = subprocess.run(
            [go, "build", "-mod=readonly", "-o", str(fresh), "."],
            cwd=HERE,
            env={**os.environ, "CGO_ENABLED": "0"},
            capture_output=True,
            text=True,
            timeout=BUILD_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise NoGoError(f"go build took more than {BUILD_S} s") from None
    if completed.returncode:
        raise NoGoError(f"go build failed: {completed.stderr.strip()[-600:]}")
    # a concurrent build by another worker replaces it with an equivalent file
    fresh.replace(target)
    return target


def cache() -> Path:
    """Where built programs are kept."""
    own = os.environ.get("QUORATE_CACHE")
    return Path(own) if own else Path.home() / ".cache" / "quorate" / "bin"
