"""The links between hosts: one per ordered pair, each with its current condition.

A host sends everything for a peer over one connection, so each link controls one direction. `Links`
connects the hosts directly, `ProxyLinks` through Toxiproxy, and `relay.RelayLinks` through this
process.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import product
from types import MappingProxyType
from typing import Final, Literal

from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.toxiproxy.api import Proxy, Toxic, ToxiproxyError, ToxiproxyHung
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from quorate.core.errors import UsageError
from quorate.core.system.tasks import shield

Kind = Literal[
    "open",
    "black_hole",
    "refused",
    "reset",
    "slow",
    "stalled",
    "narrow",
    "congested",
    "sliced",
    "limited",
]
BREAKING: Final = frozenset({"black_hole", "refused", "reset", "limited"})
"""Conditions that lose bytes. Removing one also closes the link's connections."""
CUTTING: Final = frozenset({"refused", "reset"})
"""Conditions that start by closing all connections. A black hole does not, so both sides must
detect the silence themselves.
"""
STALL_MS: Final = 365 * 24 * 3600 * 1000
CHANGES_AT_ONCE: Final = 8
TRIES_MAX: Final = 3


@dataclass(frozen=True, slots=True)
class Condition:
    """The fault on a link. `Condition()` is a healthy link. Each field applies to one kind.

    A `congested` link is both `slow` and `narrow`.
    """

    kind: Kind = "open"
    latency_ms: int = 100
    """For `slow`: the delay of each chunk, plus or minus `jitter_ms`."""
    jitter_ms: int = 0
    rate_kb_s: int = 8
    """For `narrow`: the bandwidth, in kilobytes per second."""
    size_bytes: int = 64
    """For `sliced`: the average chunk size."""
    delay_us: int = 0
    """For `sliced`: the delay between chunks."""
    limit_bytes: int = 16_384
    """For `limited`: the bytes after which each connection closes."""
    after_ms: int = 0
    """For `reset`: the time from a connection's first byte to its reset."""

    def toxics(self) -> tuple[Toxic, ...]:
        """Return the toxics for the proxy. Only a black hole also affects acknowledgements."""
        match self.kind:
            case "open" | "refused":
                return ()
            case "black_hole":
                hole = Toxic("timeout", {"timeout": 0})
                return (hole, replace(hole, stream="downstream"))
            case "reset":
                return (Toxic("reset_peer", {"timeout": self.after_ms}),)
            case "slow":
                numbers = {"latency": self.latency_ms, "jitter": self.jitter_ms}
                return (Toxic("latency", numbers),)
            case "stalled":
                # Removing a delay releases its data. A rate of 0 passes all data in Toxiproxy 2.13.
                return (Toxic("latency", {"latency": STALL_MS}),)
            case "narrow":
                return (Toxic("bandwidth", {"rate": self.rate_kb_s}),)
            case "congested":
                return replace(self, kind="narrow").toxics() + replace(self, kind="slow").toxics()
            case "sliced":
                numbers = {
                    "average_size": self.size_bytes,
                    "size_variation": self.size_bytes // 2,
                    "delay": self.delay_us,
                }
                return (Toxic("slicer", numbers),)
            case "limited":
                return (Toxic("limit_data", {"bytes": self.limit_bytes}),)

    @property
    def cuts(self) -> bool:
        """Whether no message arrives while it lasts."""
        return self.kind in ("black_hole", "refused", "reset", "stalled")


OPEN: Final = Condition()


def proxy_name(pair: Pair) -> str:
    """Return `a~b`, which is unambiguous because host IDs contain no tilde."""
    return f"{pair[0]}~{pair[1]}"


class Links:
    """Direct connections, which support no faults. Subclasses put something in between."""

    def __init__(self, addresses: Mapping[str, str]) -> None:
        self._addresses = addresses
        self.pairs: tuple[Pair, ...] = tuple((a, b) for a in addresses for b in addresses if a != b)
        self._state: dict[Pair, Condition] = dict.fromkeys(self.pairs, OPEN)
        self._changing = asyncio.Lock()
        self._changes: set[asyncio.Future[None]] = set()
        self.on_change: Callable[[Mapping[Pair, Condition]], object] = lambda _: None
        """Called with the new conditions once they are in effect."""

    @property
    def dialled(self) -> Mapping[Pair, str]:
        """The address that the sender of each link connects to."""
        return {pair: self._addresses[pair[1]] for pair in self.pairs}

    def dial(self, host: str) -> dict[str, str]:
        """Return a host's `dial` setting: the address to connect to for each other host."""
        return {there: address for (here, there), address in self.dialled.items() if here == host}

    @property
    def state(self) -> Mapping[Pair, Condition]:
        """The most recently requested condition of each link."""
        return MappingProxyType(self._state)

    @property
    def affected(self) -> dict[Pair, Condition]:
        """The links that have a fault."""
        return {pair: one for pair, one in self._state.items() if one != OPEN}

    async def open(self) -> None:
        """Make the links ready for connections."""

    async def close(self) -> None:
        """Release whatever `open` has set up."""

    async def apply(self, changes: Mapping[Pair, Condition]) -> None:
        """Set the conditions of the given links, and wait until they are in effect.

        If the caller is cancelled, the change still completes, and the next one waits for it.
        Raises `UsageError` for an unknown pair, or `ToxiproxyError`.
        """
        unknown = [pair for pair in changes if pair not in self._state]
        if unknown:
            raise UsageError(f"there is no link {unknown[0]!r}")
        change = asyncio.ensure_future(self._apply(changes))
        self._changes.add(change)
        change.add_done_callback(self._changes.discard)
        await shield(change)

    async def _apply(self, changes: Mapping[Pair, Condition]) -> None:
        async with self._changing:
            limit = asyncio.Semaphore(CHANGES_AT_ONCE)

            async def one(pair: Pair, wanted: Condition) -> None:
                async with limit:
                    await self._become(pair, wanted)

            wanted = {pair: new for pair, new in changes.items() if self._state[pair] != new}
            await asyncio.gather(*(one(pair, new) for pair, new in wanted.items()))
            self.on_change(wanted)

    async def partition(self, side: Collection[str]) -> None:
        """Stall all links between the hosts in `side` and the others, in both directions."""
        crossing = [(a, b) for a, b in self.pairs if (a in side) != (b in side)]
        await self.apply(dict.fromkeys(crossing, Condition("stalled")))

    async def heal(self, pairs: Iterable[Pair] | None = None) -> None:
        """Restore the given links, or all links by default."""
        await self.apply(dict.fromkeys(self._state if pairs is None else pairs, OPEN))

    async def _become(self, pair: Pair, wanted: Condition) -> None:
        """Record the condition of one link, and put it into effect."""
        raise UsageError(f"{type(self).__name__} does not support the condition {wanted.kind!r}")


class ProxyLinks(Links):
    """One Toxiproxy proxy per link. Supports every condition.

    A link's intended state is recorded before the proxy is changed, so that a hung server can be
    replaced and reconfigured.

    A condition that loses bytes is removed while the link is disabled, for two reasons. Changing
    toxics under a stalled reader hangs the server, and a stream with a gap must not continue.

    Each of the `clients` has links to and from the `admins` address of every host. One connection
    carries both, so it passes through two proxies, and the second affects only the replies.
    """

    def __init__(
        self,
        server: ToxiproxyServer,
        addresses: Mapping[str, str],
        ports: Iterable[int],
        clients: Collection[str] = (),
        admins: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        super().__init__(addresses)
        self._server = server
        taken = iter(ports)
        self._proxies = {
            pair: Proxy(proxy_name(pair), f"127.0.0.1:{next(taken)}", addresses[pair[1]])
            for pair in self.pairs
        }
        self._clients = clients
        for client, host in product(clients, admins):
            upstream = admins[host]
            for pair in (host, client), (client, host):
                self._proxies[pair] = Proxy(proxy_name(pair), f"127.0.0.1:{next(taken)}", upstream)
                self._state[pair] = OPEN
                upstream = self._proxies[pair].listen

    @property
    def dialled(self) -> Mapping[Pair, str]:
        return {
            pair: proxy.listen
            for pair, proxy in self._proxies.items()
            if pair[1] not in self._clients
        }

    async def open(self) -> None:
        """Create the proxies. Raises `ToxiproxyError`, for example if a port is taken."""
        for proxy in self._proxies.values():
            self._server.remember(proxy)
        await self._server.api.populate(list(self._proxies.values()))

    async def close(self) -> None:
        """Delete the proxies, ignoring errors from the server."""
        for proxy in self._proxies.values():
            self._server.forget(proxy.name)
            try:
                await self._server.api.update_proxy(proxy.name, enabled=False)
                await self._server.api.delete_proxy(proxy.name)
            except ToxiproxyHung:
                await self._server.revive()
            except ToxiproxyError:
                continue

    async def _become(self, pair: Pair, wanted: Condition) -> None:
        before, proxy = self._state[pair], self._proxies[pair]
        self._state[pair] = wanted
        toxics = wanted.toxics()
        if pair[1] in self._clients and wanted.kind != "black_hole":
            toxics = tuple(replace(toxic, stream="downstream") for toxic in toxics)
        self._server.remember(replace(proxy, enabled=wanted.kind != "refused", toxics=toxics))
        for attempt in range(TRIES_MAX):
            revivals = self._server.revivals
            try:
                await self._change(proxy.name, before, wanted, toxics)
                return
            except ToxiproxyHung:
                if attempt == TRIES_MAX - 1:
                    raise
                if self._server.revivals == revivals:
                    await self._server.revive()  # also applies this link's recorded state
                return
            except ToxiproxyError as error:
                # Another task may have restarted the server during this change.
                if error.status not in (404, 409) or self._server.revivals == revivals:
                    raise

    async def _change(
        self, name: str, before: Condition, wanted: Condition, toxics: Iterable[Toxic]
    ) -> None:
        """Replace the toxics. Disable the link meanwhile if bytes are being lost anyway."""
        api = self._server.api
        cut = before.kind in BREAKING or wanted.kind in CUTTING
        if cut:
            await api.update_proxy(name, enabled=False)
        for toxic in (await api.proxy(name)).toxics:
            await api.remove_toxic(name, toxic.name)
        for toxic in toxics:
            await api.add_toxic(name, toxic)
        if cut and wanted.kind != "refused":
            await api.update_proxy(name, enabled=True)
