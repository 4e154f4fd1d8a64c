"""The resources that all agent states on one host share: their store and their cache."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from quorate.consistency.cache.cache import Cache
from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.store import StoreComponents
from quorate.consistency.store.stores import HostStores
from quorate.core.errors import StaleReplica, UsageError
from quorate.core.values import codec
from quorate.hosts.agents.state.keys import STORE
from quorate.hosts.agents.state.progress import Progress

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

REPLICAS_HOSTS: Final = 3


class SharedState:
    """Opens the agents' store on first use, and tracks the states that are open on this host."""

    def __init__(self, context: AgentContext) -> None:
        self._context = context
        self._parts: StoreComponents | None = None
        self._request_handler: HostStores | None = None
        self._cache: Cache | None = None
        self._listeners: list[Callable[[StoreContext], None]] = []
        self.open_here: dict[str, Progress] = {}
        """The open states, by scope."""

    def when_opened(self, listener: Callable[[StoreContext], None]) -> None:
        """Have `listener(plane)` called when the store is opened."""
        self._listeners.append(listener)

    def _opened(self) -> tuple[HostStores, StoreComponents]:
        if self._parts is None or self._request_handler is None:
            self._request_handler = self._context.request_handler()
            self._request_handler.store(
                STORE, replicas=REPLICAS_HOSTS, resolver="lww", consistency="eventual"
            )
            self._parts = self._request_handler.parts(STORE)
            for listener in self._listeners:
                listener(self._request_handler.plane)
        return self._request_handler, self._parts

    @property
    def is_open(self) -> bool:
        """Whether the store has been used since this host started."""
        return self._parts is not None

    @property
    def request_handler(self) -> HostStores:
        return self._opened()[0]

    @property
    def core(self) -> Keyspace:
        return self._opened()[1].core

    async def ready(self, until: float) -> StoreComponents:
        """Return the store, once the Raft group has recorded it and the owners of its keys."""
        parts = self._opened()[1]
        if not parts.agreed:
            await parts.ready(until)
        return parts

    def cache(self) -> Cache:
        """Return the cache that all agents share. Raises `UsageError` if this host has no
        caches.
        """
        if self._cache is None:
            if self._context.cache is None:
                raise UsageError("this host has no caches")
            self._cache = self._context.cache(STORE)
        return self._cache

    async def cover(self, token: bytes, deadline: float) -> None:
        """Wait until this host has all the updates in a token that it should replicate.

        Raises `UsageError`, `StaleReplica`, `NotCommitted`.
        """
        past = past_of_token(token)
        core = (await self.ready(deadline)).core
        plane = core.plane
        if not await plane.notification.until(lambda: core.covers(past), deadline):
            plane.check()
            raise StaleReplica(
                f"host {plane.host_id!r} did not receive the agent's writes from its current host "
                "in time"
            )


def token_of(past: Past) -> bytes:
    """Encode the updates that a host needs before it takes over an agent, for `cover`."""
    flat = [number for pair in past.vector.items() for number in pair]
    return codec.dumps([flat, past.strong])


def past_of_token(token: bytes) -> Past:
    """Decode a token from `AgentState.token`. Raises `UsageError` if it is malformed."""
    try:
        flat, strong = codec.loads(token)
        vector = dict(zip(flat[::2], flat[1::2], strict=True))
    except (TypeError, ValueError) as error:
        raise UsageError("malformed token of an agent's state") from error
    return Past(vector, strong)
