"""Sends the clients of a host to other hosts before it leaves the cluster or is removed.

clients.leave [seconds] -> None, when the clients have left or the seconds have passed
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from quorate.core.errors import QuorateError, UsageError
from quorate.core.group.rpc import Reply, answer
from quorate.core.group.task_set import TaskSet
from quorate.hosts.node.runtime.runtime import Runtime

LEAVE: Final = "clients.leave"
ADMIN_NAMESPACE: Final = "quorate.admin"
"""Each host stores the address of its admin API here, under its ID."""
WILDCARD_SUFFIX: Final = "/wildcard"
"""Added to the key by a host that listens on all interfaces, and so only infers its address."""
AVOIDED_S: Final = 15.0
"""How long clients keep avoiding a host whose removal was announced and then did not happen."""
ANSWER_S: Final = 0.5


def admin_address(runtime: Runtime, host_id: str) -> bytes | None:
    """Return the encoded address at which clients reach a host, if it has announced one."""
    get = runtime.group.machine.kv_get
    row = get(host_id, ADMIN_NAMESPACE) or get(host_id + WILDCARD_SUFFIX, ADMIN_NAMESPACE)
    return None if row is None else row.value


class ClientRedirector:
    """Redirects this host's clients, and asks other hosts to redirect theirs."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._avoided_until = float("-inf")
        self._tasks = TaskSet(runtime.group.own_loop, "disconnect clients")
        self.redirect: Callable[[float], Awaitable[None]] | None = None
        """Set by the admin server: sends its clients away, within the given seconds."""
        runtime.group.requests.handle(LEAVE, self._on_asked)

    @property
    def is_leaving(self) -> bool:
        """Whether clients should prefer any other host."""
        return self._runtime.clock.monotonic() < self._avoided_until

    async def send_clients_away(self, timeout_s: float, avoided_s: float = AVOIDED_S) -> None:
        """Return when this host's clients have left, or after `timeout_s` or `client_grace_s`."""
        if self.redirect is not None:
            grace_s = min(timeout_s, self._runtime.settings.client_grace_s)
            until = self._runtime.clock.monotonic() + grace_s + avoided_s
            self._avoided_until = max(self._avoided_until, until)
            await self.redirect(grace_s)

    def stay(self) -> None:
        """Accept clients again after the departure was abandoned."""
        self._avoided_until = float("-inf")

    async def before_removing(self, host_id: str, timeout_s: float) -> None:
        """Ask a host to send its clients away. A host that is down or too old is skipped."""
        if admin_address(self._runtime, host_id) is not None:
            with suppress(QuorateError):
                requests = self._runtime.group.requests
                await requests.ask(host_id, LEAVE, [max(0.0, timeout_s - ANSWER_S)], timeout_s)

    def _on_asked(self, peer: str, args: list[Any], reply: Reply) -> None:
        if not args or type(args[0]) is not float or not args[0] >= 0:
            reply(UsageError(f"{LEAVE} takes a number of seconds, not {args!r:.60}"))
            return
        self._tasks.spawn(answer(self.send_clients_away(args[0]), reply))
