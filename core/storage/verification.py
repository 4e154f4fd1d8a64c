"""Verifies a whole data file while its host keeps serving.

A large file is verified by a child process. A thread would compete with the event loop for the GIL
at every page, which slows both.
"""

import json
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from threading import Event

from quorate.core.errors import Stopped
from quorate.core.storage import pages

THREAD_BYTES_MAX = 1 << 20
"""Up to this size, starting a process costs more than the verification."""
POLL_S = 0.05


def find_damage(handle: int, meta: bytes, cancelled: Event) -> pages.Verdict:
    """Return the result of `Pages.verify`. This blocks. Raises `Stopped` once `cancelled`."""

    def check_cancelled() -> None:
        if cancelled.is_set():
            raise Stopped("the store was closed while it was verified")

    # In a frozen or embedded interpreter, `sys.executable` would start the application again.
    is_python = Path(sys.executable or "").name.lower().startswith("python")
    if is_python and os.fstat(handle).st_size > THREAD_BYTES_MAX:
        command = [sys.executable, "-I", "-S", pages.__file__, meta.hex()]
        with (
            suppress(OSError, ValueError),  # a child that fails says nothing about the file
            subprocess.Popen(
                command, stdin=handle, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
            ) as child,
        ):
            while not cancelled.is_set():
                with suppress(subprocess.TimeoutExpired):
                    return json.loads(child.communicate(timeout=POLL_S)[0])
            child.kill()
    return pages.Pages(handle, meta, check_cancelled).verify()
