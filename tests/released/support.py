"""Code that is shared by the tests of this folder."""

import tarfile
from pathlib import Path

ARCHIVES = sorted(Path(__file__).parent.glob("data-*.tar.xz"))
LOGS = Path(__file__).with_name("logs.tar.xz")


def unpack(archive: Path, folder: Path) -> None:
    with tarfile.open(archive) as tar:
        tar.extractall(folder)
