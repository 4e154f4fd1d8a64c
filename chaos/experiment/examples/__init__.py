"""The example experiments, which `quorate chaos example` copies into the current folder."""

import shutil
import tomllib
from pathlib import Path
from typing import Final

from quorate.chaos.experiment.parse_values import choice
from quorate.core.errors import UsageError

FOLDER: Final = Path(__file__).parent
MODULES: Final = {"agent-failover": ("tally.py",)}
"""The files that an example needs besides its own."""


def examples() -> dict[str, str]:
    """Return the name and the description of each example."""
    return {
        file.stem: tomllib.loads(file.read_text(encoding="utf-8"))["description"]
        for file in sorted(FOLDER.glob("*.toml"))
    }


def copy_example(name: str, folder: Path) -> list[Path]:
    """Copy an example into `folder`, and return the copies, the experiment file first.

    Raises:
        UsageError: There is no such example, or a different file is in the way. Nothing is copied.
    """
    name = choice(name.removesuffix(".toml"), "example", examples())
    copies = [folder / file for file in (f"{name}.toml", *MODULES.get(name, ()))]
    for copy in copies:
        if copy.exists() and copy.read_bytes() != (FOLDER / copy.name).read_bytes():
            raise UsageError(f"{copy} exists and differs from the example: move it away first")
    for copy in copies:
        if not copy.exists():
            shutil.copyfile(FOLDER / copy.name, copy)
    return copies
