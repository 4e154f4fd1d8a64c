"""The interfaces between a Raft member and its host."""

from typing import Protocol

from quorate.core.raft.members import Configuration
from quorate.core.raft.messages import MalformedMessage, Message
from quorate.core.raft.state import Results


class Net(Protocol):
    """Sends Raft messages. It may lose a message, but must not change or misdeliver one."""

    def cork(self) -> None:
        """Collect the messages until `uncork`."""

    def uncork(self) -> None:
        """Write the messages now, so that the followers' disk writes overlap with this host's."""

    def send(self, peer: str, message: Message, *, bulk: bool = False) -> bool:
        """Queue `message` for `peer`. Return False if there is no link or no room."""
        ...


class Hooks:
    """The driver's callbacks to its host. Override any of them. They must not raise."""

    def on_applied(self, index: int, term: int, results: Results) -> None: ...
    def on_leader(self, leader: str | None, term: int) -> None: ...
    def on_configuration(self, configuration: Configuration) -> None: ...
    def on_snapshot_installed(self, index: int) -> None: ...
    def on_notice(self, text: str) -> None: ...
    def on_stalled(self, why: str) -> None: ...
    def on_fatal(self, error: BaseException) -> None: ...
    def on_malformed(self, peer: str, error: MalformedMessage) -> None: ...

    def has_waiters(self) -> bool:
        """Return whether anything on this host waits for the writes of other hosts."""
        return False
