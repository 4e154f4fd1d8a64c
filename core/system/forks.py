"""Keeps a forked child from holding the descriptors and stores of its parent's hosts.

A fork copies every descriptor, and a lock, port or connection is released only when the last copy
is closed. The workers of a process pool would therefore hold them for a dead host. Immediately
after a fork, the child redirects each such descriptor to /dev/null. It must not close them: objects
inherited from the parent would later close, or remove from the shared epoll, whatever has reused
the number.

The child also gets its own epoll. Otherwise its shutdown would unregister the parent's sockets.

A program started with `subprocess` inherits nothing, because Python closes descriptors at exec.
"""

import asyncio
import os
import selectors
from collections.abc import Callable
from types import MethodType
from typing import Any, Protocol
from weakref import WeakKeyDictionary, WeakSet

from quorate.core.system import platform


class File(Protocol):
    """A socket, or another object with one file descriptor."""

    def fileno(self) -> int:
        """Return the descriptor, or -1 once it is closed."""
        ...


class _Parent:
    """Weak references to everything that a forked child must give up."""

    def __init__(self) -> None:
        self.files: WeakSet[File] = WeakSet()
        self.owners: WeakKeyDictionary[Any, Callable[[Any], None]] = WeakKeyDictionary()
        """The objects to notify, each with the function of its method."""
        self.selectors: WeakSet[selectors.BaseSelector] = WeakSet()
        self.null = -1
        """/dev/null, opened in advance because a child may have no descriptor left."""


_parent = _Parent()


def keep_from_children(file: File) -> None:
    """Make future forked children release `file`."""
    if _parent.null < 0:
        _parent.null = os.open(os.devnull, os.O_RDWR)
    _parent.files.add(file)


def tell_children(on_forked: Callable[[], None]) -> None:
    """Make future forked children call a bound method first, for as long as its object exists.

    The method must reject all further calls, without touching anything that the parent uses.
    """
    assert isinstance(on_forked, MethodType)
    _parent.owners[on_forked.__self__] = on_forked.__func__


def keep_loop_from_children(loop: asyncio.AbstractEventLoop) -> None:
    """Give future forked children their own copy of the loop's selector, as uvloop does itself."""
    selector = getattr(loop, "_selector", None)  # no public name; see `test_private_names.py`
    if selector is not None and platform.is_shared_by_fork(selector):
        _parent.selectors.add(selector)


def _on_forked() -> None:
    for file in list(_parent.files):
        descriptor = file.fileno()
        if descriptor >= 0:
            os.dup2(_parent.null, descriptor, inheritable=False)
    _parent.files.clear()
    for selector in list(_parent.selectors):
        platform.unshare_selector(selector)
    for owner, on_forked in list(_parent.owners.items()):
        on_forked(owner)
    _parent.owners.clear()


platform.after_fork(_on_forked)
