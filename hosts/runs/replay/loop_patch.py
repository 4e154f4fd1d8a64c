"""Shadows methods of an event loop for a moment, and holds the callbacks taken from it."""

import asyncio
from collections.abc import Callable
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from typing import Any

from quorate.hosts.runs.replay import asyncio_patch

Callback = Callable[..., object]


class ReadyCallback:
    """A queued callback. It is a lighter `asyncio.Handle`."""

    __slots__ = ("args", "callback", "context")

    def __init__(self, callback: Callback, args: tuple[Any, ...], context: Context | None) -> None:
        self.callback: Callback | None = callback
        self.args = args
        self.context = copy_context() if context is None else context

    def cancel(self) -> None:
        self.callback = None

    def cancelled(self) -> bool:
        return self.callback is None

    def run(self) -> None:
        try:
            if self.callback is not None:
                self.context.run(self.callback, *self.args)
        except (Exception, asyncio.CancelledError) as error:
            about = {"message": f"Exception in callback {self.callback!r}", "exception": error}
            asyncio.get_running_loop().call_exception_handler(about)


@dataclass(eq=False, repr=False)
class LoopPatch:
    """Methods and a task factory that can replace those of a loop, along with `asyncio_patch`.

    Args:
        loop: The application's loop.
        methods: By name.
        create_task: The task factory.
    """

    _loop: asyncio.AbstractEventLoop
    _methods: dict[str, Any]
    _create_task: Any
    _shadowed: dict[str, Any] = field(default_factory=dict)
    installed: bool = False
    factory: Any = None
    """The task factory that the loop had before."""

    def install(self) -> None:
        attributes = vars(self._loop)
        self._shadowed = {name: attributes[name] for name in self._methods if name in attributes}
        self.factory = self._loop.get_task_factory()
        self.installed = True
        attributes.update(self._methods)
        self._loop.set_task_factory(self._create_task)
        asyncio_patch.install(self)

    def remove(self) -> None:
        """Restore the loop, but leave what other code has installed there meanwhile."""
        if not self.installed:
            return
        attributes = vars(self._loop)
        self.installed = False
        if self._loop.get_task_factory() is self._create_task:
            self._loop.set_task_factory(self.factory)
        for name, method in self._methods.items():
            if attributes.get(name) is method:
                del attributes[name]
        attributes.update(self._shadowed)
        asyncio_patch.remove(self)

    def plain(self, name: str) -> Any:
        """Return the method that the loop has without these hooks."""
        return self._shadowed.get(name) or getattr(type(self._loop), name).__get__(self._loop)
