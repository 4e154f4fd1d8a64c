"""Follows each walkthrough as a reader would: saves the files, types the commands.

Only the port numbers differ from the page, so that the test can run beside other clusters.
"""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from quorate.core.wire.port_allocator import free_addresses
from tests.live.examples_support import assert_no_usage_warning
from tests.readme.pages import WALKTHROUGHS, blocks, page_id

pytestmark = pytest.mark.processes

PORT = re.compile(r"\b(?:(?:7[45]|80)0[123]|4318)\b")
TIMEOUT_S = 300


def with_any_survivor(text: str) -> str:
    """The tutorial says that either b or c may take the agent over."""
    return text.replace("by host c", "by host b")


@pytest.mark.parametrize("page", WALKTHROUGHS, ids=page_id)
def test_a_walkthrough_works_as_printed(page: Path, tmp_path: Path) -> None:
    printed = sorted(set(PORT.findall(page.read_text(encoding="utf-8"))))
    free = [address.rpartition(":")[2] for address in free_addresses(len(printed))]
    ports = dict(zip(printed, free, strict=True))

    def on_free_ports(text: str) -> str:
        return PORT.sub(lambda found: ports[found[0]], text)

    for block in blocks(page, "python"):
        assert block.file_name is not None
        (tmp_path / block.file_name).write_text(on_free_ports(block.text), encoding="utf-8")
    script = on_free_ports("".join(block.text for block in blocks(page, "sh")))
    path = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))
    output = tmp_path / "output"
    with output.open("w") as file:
        shell = subprocess.Popen(
            ["bash", "-e", "-c", script],
            cwd=tmp_path,
            env={**os.environ, "PATH": path},
            stdout=file,
            stderr=file,
            start_new_session=True,
        )
    try:
        code = shell.wait(TIMEOUT_S)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()

    shown = output.read_text(encoding="utf-8")
    logs = "".join(log.read_text(encoding="utf-8") for log in tmp_path.glob("*.log"))
    assert code == 0, shown + logs
    results = re.findall(r"^(?:order|visit)[ -].*\n", with_any_survivor(shown), flags=re.MULTILINE)
    assert "".join(results) == "".join(block.text for block in blocks(page, "text")), shown
    if page.stem == "tutorial":
        assert re.search(r"\bleader a\b", shown), "the host that is killed must be the leader"
    assert "Traceback" not in shown + logs
    assert_no_usage_warning(shown + logs)
