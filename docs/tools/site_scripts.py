"""Downloads the JavaScript libraries that let the site work without a network or a web server."""

import logging
import subprocess
import tarfile
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from tests.tidy.source import ROOT

DOWNLOAD_S = 120
log = logging.getLogger("mkdocs.hooks")


class Script(NamedTuple):
    """One file of an npm package."""

    package: str
    member: str
    sha256: str

    @property
    def path(self) -> Path:
        """Where the downloaded file is kept."""
        return ROOT / ".bin" / f"{self.package.replace('@', '-')}.js"


MERMAID = Script(
    "mermaid@13.0.0",
    "package/dist/mermaid.min.js",
    "bf855332d909c8a5ec994c173e012110dea009ff1fc5d562cd736a76d4971bc5",
)
WORKER_SHIM = Script(
    "iframe-worker@1.0.4",
    "package/shim/index.js",
    "e8e412dbcfea9b7e31b5ffa288d7b6035915e714c542f4176a0cdbe262fc9609",
)
"""Runs the search when the site is opened from files, where browsers allow no web workers."""


def download(script: Script) -> bool:
    """Download a script with npm, unless that was done before.

    Args:
        script: The script.

    Returns:
        Whether the script is at its `path` now.

    Raises:
        ValueError: The downloaded file has another checksum.
    """
    if script.path.exists():
        return True
    with TemporaryDirectory() as folder:
        command = ["npm", "pack", "--fetch-retries=0", script.package]
        try:
            subprocess.run(command, cwd=folder, check=True, capture_output=True, timeout=DOWNLOAD_S)
        except (OSError, subprocess.SubprocessError) as error:
            log.info("The site will load %s from a CDN: %s", script.package, error)
            return False
        with tarfile.open(next(Path(folder).iterdir())) as archive:
            file = archive.extractfile(script.member)
            content = file.read() if file else b""
    if sha256(content).hexdigest() != script.sha256:
        raise ValueError(f"{script.member} of {script.package} has an unexpected checksum")
    script.path.parent.mkdir(exist_ok=True)
    script.path.write_bytes(content)
    return True
