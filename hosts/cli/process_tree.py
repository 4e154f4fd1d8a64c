"""Finds, signals and kills the processes that a command has started."""

import os
import signal
import time
from collections import defaultdict
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

from quorate.core.system import platform

POLL_S: Final = 0.005
POLL_MAX_S: Final = 0.5


class ProcessTree:
    """The descendants of this process, except those that it has already.

    Where this process cannot adopt orphans, it cannot find them either. The command must then lead
    a process group, which stands for the tree.
    """

    def __init__(self) -> None:
        self.is_complete = platform.adopt_orphans()
        self.command = 0
        """The command's process ID, once it has one."""
        self._strangers: Collection[int] = ()
        if platform.has_children():  # as after `exec quorate lock ... > >(tee log)`
            self._strangers = {process.id for process in self.processes()}

    def processes(self) -> list[platform.Process]:
        """Return the living processes, parents first, or none unless the tree `is_complete`."""
        if not self.is_complete or not platform.has_children():
            return []
        children = defaultdict[int, list[platform.Process]](list)
        for process in platform.processes():
            if process.id not in self._strangers:
                children[process.parent].append(process)
        tree = children.pop(os.getpid(), [])
        for process in tree:
            tree.extend(children.pop(process.id, ()))
        return [process for process in tree if not process.has_ended]

    def send(self, number: int, where: Callable[[platform.Process], bool] = lambda _: True) -> bool:
        """Send a signal to the chosen processes, and return whether there were any."""
        if not self.is_complete:
            with suppress(ProcessLookupError, PermissionError):  # macOS: only zombies are left
                if self.command:
                    os.killpg(self.command, number)
                    return True
            return False
        chosen = [process for process in self.processes() if where(process)]
        for process in chosen:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(process.id, number)
        return bool(chosen)

    def kill(self, where: Callable[[platform.Process], bool] = lambda _: True) -> None:
        """Kill the chosen processes, and wait until they have ended, even those of another user."""
        if not self.is_complete:
            self.send(signal.SIGKILL)  # The kernel signals a group atomically.
            return
        pause_s = POLL_S
        # A scan misses a child that is forked behind it by a parent that exits, so it is repeated.
        while any(self.send(signal.SIGKILL, where) for _ in range(2)):
            time.sleep(pause_s)  # tidy-ok: real processes
            pause_s = min(2 * pause_s, POLL_MAX_S)
