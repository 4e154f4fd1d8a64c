"""Fault injection hooks around a storage commit, for chaos tests. They run on the storage
thread.
"""

import errno
import threading


class StorageFaults:
    """Hooks around every commit that has something to write. This base class does nothing."""

    def before_commit(self) -> None:
        """Called before any write. May block, or raise `OSError`: ENOSPC is full, others are
        failures.
        """

    def after_commit(self) -> None:
        """Called after the pages are written. An `OSError` here simulates a failed fsync."""


NO_FAULTS = StorageFaults()


class SwitchedFaults(StorageFaults):
    """Faults that a test can switch on and off from any thread."""

    def __init__(self) -> None:
        self.full = False
        """Every commit fails with ENOSPC while set."""
        self.fsync_fails = False
        """Every commit fails with EIO after its pages were written while set."""
        self.delay_s = 0.0
        """Every commit takes this much longer."""
        self._never = threading.Event()
        self._gate = threading.Event()
        self._gate.set()

    def stall(self) -> None:
        """Block all commits until `resume`."""
        self._gate.clear()

    def resume(self) -> None:
        self._gate.set()

    def before_commit(self) -> None:
        self._gate.wait()
        if self.delay_s > 0:
            self._never.wait(self.delay_s)
        if self.full:
            raise OSError(errno.ENOSPC, "no space left on device (injected fault)")

    def after_commit(self) -> None:
        if self.fsync_fails:
            raise OSError(errno.EIO, "fsync failed (injected fault)")
