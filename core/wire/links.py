"""The interface of a host's connections, implemented by `Mesh` and by the simulator."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from quorate.core.clock import Clock
from quorate.core.wire.about import About
from quorate.core.wire.auth import Auth
from quorate.core.wire.limits import Lane


class Links(Protocol):
    """Delivers each message at most once, whole and in lane order. See `Mesh` for the methods."""

    @property
    def address(self) -> str | None: ...
    @property
    def peers(self) -> dict[str, str]: ...

    async def start(self) -> None: ...
    async def close(self) -> None: ...

    def add_peer(self, peer: str, address: str) -> None: ...
    def drop_peer(self, peer: str) -> None: ...
    async def who_is_at(self, address: str) -> str: ...

    def send(self, peer: str, message: dict[str, Any], lane: Lane = Lane.NORMAL) -> bool: ...
    def flush(self) -> None: ...
    def queued_bytes(self, peer: str, lane: Lane) -> int: ...

    def about(self, peer: str) -> About: ...
    def is_up(self, peer: str) -> bool: ...
    def silent_s(self, peer: str) -> float: ...
    def delay_s(self, peer: str) -> float: ...
    def rtt(self, peer: str) -> float | None: ...
    def reachability(self) -> dict[str, dict[str, object]]: ...
    def statistics(self) -> dict[str, object]: ...
    def certificates(self) -> dict[str, Any] | None: ...


class OpenLinks(Protocol):
    """A factory for `Links`. See `Mesh` for the arguments."""

    def __call__(
        self,
        *,
        host_id: str,
        cluster_id: str,
        listen: str,
        peers: Mapping[str, str],
        on_message: Callable[[str, dict[str, Any]], object],
        about: Callable[[], About],
        on_peer_about: Callable[[str, About], object],
        why_not: Callable[[str, About], str],
        on_stranger: Callable[[str, About], object] | None,
        on_peer_up: Callable[[str], object],
        on_peer_down: Callable[[str], object],
        on_fatal: Callable[[Exception], object],
        clock: Clock,
        auth: Auth,
        dial_overrides: Mapping[str, str],
    ) -> Links: ...
