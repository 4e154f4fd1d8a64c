"""Warns a caller whose `args` an existing agent does not use, if the agent's class can tell.

A class takes part with a method `unused_args(args)`, which returns the names of those it does not
use, and a class attribute `_args_advice`.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import Context
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import AgentNotFound, QuorateError, Unavailable
from quorate.core.system.tasks import start_task
from quorate.core.values import codec

if TYPE_CHECKING:
    from quorate.core.group.loop_guard import LoopGuard
    from quorate.hosts.agents.model.classes import AgentClass

CHECKS_KEPT: Final = 10_000
log = logging.getLogger("quorate.agents")


class IgnoredArgsCheck:
    """Checks each combination of an agent and `args` once, in the background."""

    def __init__(self, own_loop: LoopGuard, proxy_of: Callable[[str], Any]) -> None:
        self._own_loop = own_loop
        self._proxy_of = proxy_of
        self._checked: set[tuple[str, int]] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def check(self, cls: AgentClass | None, name: str, args: Mapping[str, Any] | None) -> None:
        advice: str = "" if cls is None else getattr(cls.cls, "_args_advice", "")
        if not advice or not args:
            return
        # Invalid args are reported by the start. Without a running loop, no call can follow.
        with suppress(QuorateError, RuntimeError):
            key = name, hash(codec.encode_value(args))
            if key not in self._checked:
                if len(self._checked) >= CHECKS_KEPT:
                    self._checked.clear()
                self._own_loop.call(lambda: self._begin(key, args, advice))
                self._checked.add(key)

    def _begin(self, key: tuple[str, int], args: Mapping[str, Any], advice: str) -> None:
        # An empty context keeps the call out of the caller's turn or run.
        loop = asyncio.get_running_loop()
        task = Context().run(lambda: start_task(loop, self._ask(key, args, advice)))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _ask(self, key: tuple[str, int], args: Mapping[str, Any], advice: str) -> None:
        try:
            unused = await self._proxy_of(key[0]).unused_args(args)
        except AgentNotFound, Unavailable:
            self._checked.discard(key)  # another caller may still start it with other args
            return
        except QuorateError:
            return  # the agent has failed, or has another class
        if unused:
            log.warning(
                "agent %r already exists, so these args were not applied: %s; %s",
                key[0],
                ", ".join(unused),
                advice,
            )
