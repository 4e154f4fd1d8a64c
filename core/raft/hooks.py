"""What a member needs of the host around it, and what it tells that host."""

from __future__ import annotations

from typing import Protocol

from quorate.core.raft.engine import MalformedMessage
from quorate.core.raft.members import Configuration
from quorate.core.raft.outbox import Message
from quorate.core.raft.state import Results


class Net(Protocol):
    """How messages leave. Losing one is allowed; changing or misdelivering it is not."""

    def flush(self) -> None:
        """Write what was sent at once: the followers' disks then work beside this one."""

    def send(self, peer: str, message: Message, *, bulk: bool = False) -> bool:
        """Queue `message` for `peer`; False when there is no link or no room."""
        ...


class Hooks:
    """What the driver tells its host. Override what is wanted; none of it may raise."""

    def on_applied(self, index: int, term: int, results: Results) -> None: ...
    def on_leader(self, leader: str | None, term: int) -> None: ...
    def on_configuration(self, configuration: Configuration) -> None: ...
    def on_snapshot_installed(self, index: int) -> None: ...
    def on_notice(self, text: str) -> None: ...
    def on_fatal(self, error: BaseException) -> None: ...
    def on_malformed(self, peer: str, error: MalformedMessage) -> None: ...
