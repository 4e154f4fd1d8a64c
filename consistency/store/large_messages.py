"""Transfers store requests and responses that exceed the message size limit.

The sender keeps the encoded bytes, and the receiver fetches them in chunks. The bytes are dropped
after the last chunk is fetched, or after `KEPT_S`.
"""

from collections.abc import Awaitable, Callable
from itertools import count
from typing import Any, Final, cast

from quorate.consistency.store.context import StoreContext
from quorate.core.errors import NotCommitted, UsageError
from quorate.core.structures.type_guards import are_all, is_int
from quorate.core.values import codec

REST: Final = "store.rest"
LONG_BYTES: Final = 8 << 20
PART_BYTES: Final = 1 << 20
KEPT_S: Final = 60.0
DEPTH: Final = 48
Ask = Callable[[str, str, list[Any], float], Awaitable[Any]]


class LargeMessages:
    """Both ends of chunked transfers. `ask(peer, method, args, timeout_s)` sends one request."""

    def __init__(self, plane: StoreContext, ask: Ask) -> None:
        self._plane = plane
        self._ask = ask
        self._kept: dict[int, bytes] = {}
        self._numbers = count(1)

    def keep(self, value: Any) -> list[int]:
        """Keep a value for a peer to fetch, and return its reference, `[id, size]`."""
        number = next(self._numbers)
        self._kept[number] = data = codec.dumps(value)
        self._plane.spawn(self._forget(number), "expire large response")
        return [number, len(data)]

    async def _forget(self, number: int) -> None:
        plane = self._plane
        await plane.notification.until(lambda: number not in self._kept, plane.after(KEPT_S))
        self.drop(number)

    def drop(self, number: int) -> None:
        """Discard a kept value."""
        self._kept.pop(number, None)

    def part(self, args: list[Any]) -> bytes:
        """Return the chunk that a peer requests with `[id, offset]`."""
        number, at = args
        data = self._kept.get(number)
        if data is None or not is_int(at, 0, len(data) - 1):
            raise NotCommitted("the requested chunk of a large message has expired")
        if at + PART_BYTES >= len(data):
            self.drop(number)
        return data[at : at + PART_BYTES]

    async def fetch(self, peer: str, reference: list[Any], until: float) -> Any:
        """Fetch and decode the value that `peer` keeps under `reference`. Raises `Unavailable`."""
        number, size = reference
        if not are_all(int, reference):
            raise UsageError("a reference to a large message must be two integers")
        found = bytearray()
        while len(found) < size:
            asked = [number, len(found)]
            part = await self._ask(peer, REST, asked, self._plane.left(until))
            if not isinstance(part, bytes) or not part:
                raise NotCommitted(f"host {peer!r} sent an invalid response to {REST}")
            found += part
        return codec.loads(bytes(found), depth_max=DEPTH)


def is_long(answer: Any) -> bool:
    """Estimate from its outer levels whether a response is too large for one message."""
    left = LONG_BYTES
    waiting = [(answer, 0)]
    while waiting and left > 0:
        one, level = waiting.pop()
        if isinstance(one, bytes | str):
            left -= len(one)
        elif isinstance(one, list | tuple):
            rows = cast("list[Any]", one)
            left -= len(rows)
            if level < 8:
                waiting += [(row, level + 1) for row in rows]
    return left <= 0
