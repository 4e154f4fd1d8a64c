"""Renders a report as a PNG image with headless Chromium.

The browser gets a temporary profile and a deadline, and its processes are always stopped.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from quorate.chaos.report.page import page
from quorate.chaos.report.run_data import read_folder
from quorate.core.errors import ConfigError, Unavailable
from quorate.hosts.settings.value_checks import checked_path

PNG = "report.png"
BROWSERS = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chrome")
VARIABLE = "QUORATE_CHROMIUM"
TIMEOUT_S = 300.0
WIDTH_PIXELS = 1104
HEIGHT_PIXELS_MAX = 8_000
"""The page height. The image is `SCALE` times higher, and Chromium's limit is 16,384 pixels."""
SCALE = 2
HEIGHT = re.compile(r'data-height="(\d{1,6})"')


def find_browser() -> str | None:
    """Return the browser named by `$QUORATE_CHROMIUM`, or the first of `BROWSERS` on the path."""
    named = os.environ.get(VARIABLE)
    if named:
        return shutil.which(checked_path(named, VARIABLE))
    return next((found for name in BROWSERS if (found := shutil.which(name))), None)


def write_png(folder: Path, *, target: Path | None = None) -> Path:
    """Write `report.png` into the run folder, without the tables.

    Raises `ConfigError` if no browser is found, and `Unavailable` if it fails or hangs.
    """
    browser = find_browser()
    if browser is None:
        raise ConfigError(
            "Chromium is needed to render an image: install it (Debian: apt-get install "
            f"chromium), or set ${VARIABLE}; {folder}/report.html works without it"
        )
    text = page(read_folder(folder), scheme="light", paper=True)
    where = (target or folder / PNG).resolve()
    with tempfile.TemporaryDirectory(prefix="quorate-png-") as place:
        source = Path(place) / "page.html"
        source.write_text(text, encoding="utf-8", errors="replace")
        photograph(browser, source, where)
    return where


def photograph(browser: str, source: Path, target: Path, *, width_px: int = WIDTH_PIXELS) -> str:
    """Take a full-page screenshot, and return the document after its scripts have run.

    The browser runs twice, first to measure the page's height.
    """
    size = f"--window-size={width_px},900"
    narrow = f"<style>body {{ max-width: {width_px}px; }}</style>"  # windows are at least 500 wide
    measured = source.with_suffix(".measured.html")
    text = source.read_text(encoding="utf-8").replace("</head>", f"{narrow}</head>", 1)
    measured.write_text(text, encoding="utf-8")
    document = _browse(browser, (size, "--dump-dom", measured.as_uri()))
    found = HEIGHT.search(document)
    if not found:
        raise Unavailable(f"{browser} did not lay out {source}: it printed {document[:200]!r}")
    height = min(HEIGHT_PIXELS_MAX, int(found[1]))
    draft = source.with_suffix(".png")
    size = f"--window-size={width_px},{height}"
    _browse(browser, (size, f"--screenshot={draft}", source.as_uri()))
    if not draft.is_file() or draft.read_bytes()[:8] != b"\x89PNG\r\n\x1a\n":
        raise Unavailable(f"{browser} did not render an image of {source}")
    shutil.move(draft, target)
    return document


def _browse(browser: str, options: Sequence[str]) -> str:
    """Run the browser in its own process group, so that all its processes can be killed."""
    with tempfile.TemporaryDirectory(
        prefix="quorate-browser-", ignore_cleanup_errors=True
    ) as profile:
        command = [
            browser,
            "--headless",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--hide-scrollbars",
            "--no-first-run",
            "--disable-background-networking",
            f"--force-device-scale-factor={SCALE}",
            f"--user-data-dir={profile}",
            *(["--no-sandbox"] if os.geteuid() == 0 else []),
            *options,
        ]
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            env={**os.environ, "HOME": profile},
        )
        try:
            out, complaint = process.communicate(timeout=TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise Unavailable(
                f"{browser} did not render an image within {TIMEOUT_S:.0f} s"
            ) from None
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    if process.returncode:
        last = complaint.decode(errors="replace").strip().splitlines()[-1:]
        raise Unavailable(f"{browser} ended with {process.returncode}: {' '.join(last)}")
    return out.decode(errors="replace")
