"""The interface between an event log and its store. `store/log_storage.py` implements it."""

from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, Protocol

from quorate.consistency.events.event import Event
from quorate.core.group.group import Group
from quorate.core.group.submitter import Applied


class EventReceipt(NamedTuple):
    """The receipt of one event of a host's own strand."""

    durable: bool
    replicas: tuple[str, ...]
    token: Callable[[], bytes] | None
    """Makes the session token that covers it."""


class LogStorage(Protocol):
    """One store on one host."""

    @property
    def host(self) -> str: ...
    @property
    def actor(self) -> int: ...
    @property
    def store(self) -> str: ...
    @property
    def group(self) -> Group: ...

    async def wait_for_actor(self, timeout: float | None) -> None:
        """After a restart, wait briefly until `actor` is the one that this host had before."""
        ...

    def stamp(self, floor: int) -> int:
        """Return a stamp above `floor` and above all stamps that this host has seen."""
        ...

    def is_whole(self) -> bool:
        """Whether this host has every key of the store."""
        ...

    def has_weak_writes(self) -> bool:
        """Whether the store may have events outside the strong strand."""
        ...

    async def wait_for_strong(self, timeout: float | None) -> None:
        """Wait until this host has every acknowledged strong event."""
        ...

    def acks_locally(self) -> bool:
        """Whether an update without options is acknowledged from this host's disk, always."""
        ...

    async def wait_readable(self, level: Any, session: Any, timeout: float | None) -> None:
        """Wait until this host may answer at this level. Raises `StaleReplica`."""
        ...

    def peek(self, key: str) -> Any:
        """Return the value on this host, or None."""
        ...

    async def fetch(self, key: str, level: Any, session: Any, timeout: float | None) -> Any:
        """Read the value, from an owner if necessary."""
        ...

    def put_now(self, key: str, value: Any, timeout: float | None) -> Awaitable[EventReceipt]:
        """Write a value to memory immediately, and return an awaitable for its durability.

        If this call itself raises, nothing was written.
        """
        ...

    async def put(self, key: str, value: Any, options: dict[str, Any]) -> EventReceipt:
        """Write a value with the store's update options."""
        ...

    async def siblings(self, key: str, session: Any, timeout: float | None) -> list[Any]:
        """Return all concurrent values of a key, whatever the store's resolver is."""
        ...

    async def elements(self, key: str, session: Any, timeout: float | None) -> list[str]:
        """Return the elements of the grow-only set under `key`."""
        ...

    async def add(self, key: str, element: str, options: dict[str, Any]) -> None:
        """Add an element to the grow-only set under `key`, with the store's update options."""
        ...

    def saw(self, event: Event, session: Any) -> None:
        """Make later reads of `session` (None: no session) include a strong event that is here."""
        ...

    def on_problem(self, text: str) -> None:
        """Report a problem to the operator."""
        ...

    async def check_write(self, applied: Applied) -> None:
        """Raise `NotFound` if the command came after the store's deletion."""

    def on_change(self, prefix: str, listener: Callable[[str, str], None]) -> Callable[[], None]:
        """Call `listener(store, key)` on changes under `prefix`. Return how to unsubscribe."""
        ...
