"""Keys for arbitrary names, and access to a namespace that outlasts a change of leader."""

import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from random import random
from typing import Any
from urllib.parse import quote

import quorate
from quorate import UsageError
from quorate.core.calls.retry import OutcomeTracker  # tidy-ok: one mechanism decides every outcome

TIMEOUT_S = 30.0
"""The default time for one request to the cluster, including its retries."""
TTL_S_MIN = 0.5
TTL_S_MAX = 100 * 365 * 24 * 3600
SEGMENT_BYTES_MAX = 200
"""Two segments fit into a key."""
TXN_WRITES_MAX = 128
TXN_BYTES_MAX = 1 << 20
RETRY = quorate.Retry(10_000, delay=0.05, delay_max=1)
"""The timeout ends the retries."""


def segment(name: str) -> str:
    """Return a part of a key that stands for `name` alone, and contains no slash."""
    text = quote(name, safe="", errors="surrogatepass")
    if len(text) <= SEGMENT_BYTES_MAX:
        return text
    digest = hashlib.sha256(text.encode()).hexdigest()
    return f"{text[: SEGMENT_BYTES_MAX - len(digest) - 1]}#{digest}"


def check_ttl(ttl: object, unit_s: int = 1, unit: str = "seconds") -> None:
    """Raise `UsageError` unless `ttl` is None or a duration that `kv` accepts."""
    is_number = isinstance(ttl, int | float) and not isinstance(ttl, bool)
    if ttl is not None and not (is_number and TTL_S_MIN <= ttl * unit_s <= TTL_S_MAX):  # pyright: ignore
        raise UsageError(f"ttl must be from 0.5 s to 100 years, as a number of {unit}, not {ttl!r}")


def after_writes(has_written: object = True) -> OutcomeTracker:
    """Keep an error from saying that nothing changed, if the operation has made a write."""
    return OutcomeTracker(may_be_applied=bool(has_written))


def transactions[T](
    rows: Iterable[T],
    size_bytes: Callable[[T], int],
    rows_max: int = TXN_WRITES_MAX,
    bytes_max: int = TXN_BYTES_MAX,
) -> Iterator[list[T]]:
    """Split rows into groups that one transaction can write. A large row is a group of its own."""
    group: list[T] = []
    total = 0
    for row in rows:
        if group and (len(group) == rows_max or total + size_bytes(row) > bytes_max):
            yield group
            group = []
            total = 0
        group.append(row)
        total += size_bytes(row)
    if group:
        yield group


class Rows:
    """A namespace whose reads are retried, and whose writes are retried under a request ID."""

    def __init__(
        self, cluster: quorate.Host | quorate.Client, namespace: str, timeout: float
    ) -> None:
        if not namespace:
            raise UsageError("the namespace must not be empty: it is the adapter's own")
        kv: object = getattr(cluster, "kv", None)
        if not isinstance(kv, quorate.KV):
            raise UsageError(
                f"expected a quorate.Host or the result of quorate.connect, not {cluster!r:.60}; "
                "the objects of quorate.sync cannot be used here"
            )
        self._kv = kv.namespace(namespace)
        self._timeout = timeout

    async def _read[T](self, method: Callable[..., Awaitable[T]], key: object, **options: Any) -> T:
        def attempt(left_s: float) -> Awaitable[T]:
            return method(key, timeout=left_s, **options)

        return await RETRY.request(attempt, request_id="", timeout_s=self._timeout, chance=random)

    async def record(self, key: str) -> quorate.Record | None:
        """Read one record."""
        return await self._read(self._kv.get_record, key)

    async def values(self, keys: list[str]) -> dict[str, Any]:
        """Read any number of keys, in as few requests as the limits allow."""
        try:
            return await self._read(self._kv.get_many, keys)
        except quorate.LimitExceeded:
            if len(keys) == 1:
                raise
        half = len(keys) // 2
        return await self.values(keys[:half]) | await self.values(keys[half:])

    async def page(
        self, prefix: str, after: str, limit: int, *, reverse: bool = False
    ) -> quorate.Page[quorate.Record]:
        """Read one page of `KV.range`."""
        return await self._read(self._kv.range, prefix, after=after, limit=limit, reverse=reverse)

    async def scan(self, prefix: str, step: int = 1000) -> AsyncIterator[quorate.Record]:
        """Yield every record with a prefix, reading `step` at a time."""
        after: str | None = ""
        while after is not None:
            page = await self.page(prefix, after, step)
            for record in page:
                yield record
            after = page.after

    async def folders(self, prefix: str) -> AsyncIterator[tuple[str, quorate.Record]]:
        """Yield each segment that follows `prefix` in a key, with its first record."""
        after = ""
        while page := await self.page(prefix, after, 1):
            name = page[0].key.removeprefix(prefix).partition("/")[0]
            yield name, page[0]
            after = f"{prefix}{name}/\x7f"  # segments are printable ASCII

    async def txn(self, *parts: quorate.If | quorate.Then) -> quorate.TxnResult:
        """Run a transaction once."""
        return await self._kv.txn(*parts, timeout=self._timeout, retry=RETRY)

    async def delete_prefix(self, prefix: str) -> int:
        """Delete the keys with a prefix, and return their number."""
        return (await self._kv.delete_prefix(prefix, timeout=self._timeout, retry=RETRY)).deleted
