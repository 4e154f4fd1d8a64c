"""A session of the OpenAI Agents SDK, stored in the key-value store.

A session has these rows:

- `ID/~` is the head. It names the current generation and counts its batches.
- `ID/GENERATION/NUMBER` is a batch: the items of one `add_items` call, as JSON.
- `ID/GENERATION/~` exists in a session with a TTL. See `_renew`.

Invariants:
    Every change is one transaction that compares the head's revision and writes the head.
    A generation that the head no longer names is never used again.
"""

import asyncio
import json
import uuid
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import asdict, dataclass, replace
from typing import Any

from agents.items import TResponseInputItem
from agents.memory import (
    SessionSettings,
    await_session_mutation,
    coerce_session_settings,
    resolve_session_limit,
)

import quorate
from quorate.hosts.adapters.kv_helpers import (
    TIMEOUT_S,
    TTL_S_MAX,
    Rows,
    after_writes,
    check_ttl,
    segment,
    transactions,
)

PAGE_BATCHES = 1000
RENEWAL_S_MIN = 60.0
"""The batches of a session with a TTL are rewritten at most this often."""
MARGIN_S = 600.0
"""How much longer than necessary batches are kept, which covers delays of requests."""


class _Conflict(Exception):
    """Another caller changed the session first."""


CONFLICTS = quorate.Retry(500, delay=0.002, delay_max=0.2, on=_Conflict)


@dataclass(frozen=True)
class _Head:
    generation: str
    ttl: float | None
    batches: int = 0
    pops: int = 0
    """Lets a reader of several pages notice that items were removed meanwhile."""

    @property
    def renewal_s(self) -> float:
        return max((self.ttl or 0) / 4, RENEWAL_S_MIN)

    @property
    def batch_ttl(self) -> float | None:
        return None if self.ttl is None else min(self.ttl + self.renewal_s + MARGIN_S, TTL_S_MAX)


def _encode(items: list[TResponseInputItem]) -> bytes:
    text = json.dumps(items, ensure_ascii=False, separators=(",", ":"))
    return text.encode(errors="surrogatepass")


class QuorateSession:
    """The history of one conversation, for `Runner.run(..., session=)`.

    Any number of processes can use a session at once. Each call is atomic, and takes effect once
    even if the leader changes. A call that the cluster does not confirm within `timeout` raises
    `Unavailable`, whose `outcome` says whether it happened.

    Args:
        session_id: Any string.
        cluster: A running host, or a connected client.
        ttl: Seconds after its last change at which the whole session expires. A session keeps the
            TTL with which its first item was added, until it is empty again.
        session_settings: The SDK's settings, such as the default `limit` of `get_items`.
        namespace: The namespace of the key-value store that holds the sessions.
        timeout: Seconds for each request to the cluster, including its retries.

    Raises:
        UsageError: An argument is invalid.

    Example:
        ```python
        session = QuorateSession("user-7", host, ttl=24 * 3600)
        result = await Runner.run(agent, "Hello", session=session)
        ```
    """

    def __init__(
        self,
        session_id: str,
        cluster: quorate.Host | quorate.Client,
        *,
        ttl: float | None = None,
        session_settings: SessionSettings | dict[str, Any] | None = None,
        namespace: str = "openai_agents",
        timeout: float = TIMEOUT_S,
    ) -> None:
        if not isinstance(session_id, str):  # pyright: ignore[reportUnnecessaryIsInstance]
            raise quorate.UsageError(f"session_id must be a string, not {session_id!r:.60}")
        check_ttl(ttl)
        self.session_id = session_id
        self.session_settings: SessionSettings | None = coerce_session_settings(
            session_settings or SessionSettings()
        )
        self._ttl = ttl
        self._rows = Rows(cluster, namespace, timeout)
        self._prefix = f"{segment(session_id)}/"
        self._head_key = f"{self._prefix}~"
        self._changing = asyncio.Lock()  # this object's calls queue instead of conflicting

    async def get_items(self, limit: int | None = None) -> list[TResponseInputItem]:
        """Read the history.

        Args:
            limit: Read only this many of the latest items. Defaults to the session's settings.

        Returns:
            The items, oldest first.
        """
        limit = resolve_session_limit(limit, self.session_settings)
        if limit is not None and limit <= 0:
            return []
        return await self._until_no_conflict(lambda: self._read(limit))

    async def add_items(self, items: list[TResponseInputItem]) -> None:
        """Append items. They appear together, with no other caller's items between them.

        Args:
            items: Any number of items, of up to 32 MiB together as JSON.

        Raises:
            LimitExceeded: The items are too large. None was added.
            TypeError: An item cannot be written as JSON. None was added.
        """
        if items:
            data = _encode(list(items))
            await self._change(lambda: self._add(data))

    async def pop_item(self) -> TResponseInputItem | None:
        """Remove the latest item. No two callers receive the same one.

        Returns:
            The item, or None if the session is empty.
        """
        return await self._change(self._pop)

    async def clear_session(self) -> None:
        """Remove all items."""
        await self._change(self._clear)

    async def _change[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        async with self._changing:
            return await await_session_mutation(self._until_no_conflict(attempt))

    async def _until_no_conflict[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        try:
            return await CONFLICTS.call(attempt)
        except _Conflict:
            raise quorate.NotCommitted(
                f"other callers kept changing the session {self.session_id!r:.60}; try again"
            ) from None

    def _batch_key(self, head: _Head, number: int) -> str:
        return f"{self._prefix}{head.generation}/{number:012}"

    def _renewed_key(self, head: _Head) -> str:
        return f"{self._prefix}{head.generation}/~"

    async def _head(self) -> tuple[_Head | None, int]:
        """Return the head and its revision, which is 0 for an empty session."""
        record = await self._rows.record(self._head_key)
        return (None, 0) if record is None else (_Head(**record.value), record.revision)

    async def _read(self, limit: int | None) -> list[TResponseInputItem]:
        # The head sorts last, so one page usually has it and all the wanted batches.
        step = PAGE_BATCHES if limit is None else min(limit + 2, PAGE_BATCHES)
        page = await self._rows.page(self._prefix, "", step, reverse=True)
        if not page or page[0].key != self._head_key:
            return []
        head = _Head(**page[0].value)
        found = {record.key: record.value for record in page}
        newest_first: list[TResponseInputItem] = []
        is_one_page = True
        for number in reversed(range(head.batches)):
            key = self._batch_key(head, number)
            if key not in found:
                above = self._batch_key(head, number + 1)
                page = await self._rows.page(self._prefix, above, step, reverse=True)
                found = {record.key: record.value for record in page}
                is_one_page = False
            if key not in found:
                await self._check_no_removal(head)
                raise self._damaged(key)
            newest_first += reversed(json.loads(found[key]))
            if limit is not None and len(newest_first) >= limit:
                break
        if not is_one_page:
            await self._check_no_removal(head)
        return newest_first[:limit][::-1]

    async def _check_no_removal(self, head: _Head) -> None:
        now, _ = await self._head()
        if now is None or (now.generation, now.pops) != (head.generation, head.pops):
            raise _Conflict

    def _damaged(self, key: str) -> quorate.NotFound:
        return quorate.NotFound(
            f"the session {self.session_id!r:.60} lacks its key {key!r}: clear the session"
        )

    async def _add(self, data: bytes) -> None:
        head, revision = await self._head()
        head = head or _Head(uuid.uuid4().hex, self._ttl)
        batch = quorate.put(self._batch_key(head, head.batches), data, ttl=head.batch_ttl)
        await self._commit(revision, replace(head, batches=head.batches + 1), batch)

    async def _pop(self) -> TResponseInputItem | None:
        head, revision = await self._head()
        if head is None:
            return None
        key = self._batch_key(head, head.batches - 1)
        if (record := await self._rows.record(key)) is None:
            await self._check_no_removal(head)
            raise self._damaged(key)
        *rest, item = json.loads(record.value)
        head = replace(head, pops=head.pops + 1, batches=head.batches - (not rest))
        write = quorate.put(key, _encode(rest), ttl=head.batch_ttl) if rest else quorate.delete(key)
        await self._commit(revision, head, write)
        return item

    async def _commit(self, revision: int, head: _Head, write: Any) -> None:
        """Apply `write` and store `head`, if the stored head still has `revision`."""
        conditions = [quorate.revision(self._head_key) == revision]
        writes = [write]
        renewed = self._renewed_key(head)
        if not head.batches:
            writes += [quorate.delete(self._head_key), quorate.delete(renewed)]
        else:
            writes.append(quorate.put(self._head_key, asdict(head), ttl=head.ttl))
            if head.ttl is not None and not revision:
                writes.append(quorate.put(renewed, True, ttl=head.renewal_s))
            elif head.ttl is not None:
                await self._renew(head)
                conditions.append(quorate.value(renewed) == True)  # noqa: E712
        await self._write(conditions, writes)

    async def _write(self, conditions: Iterable[Any], writes: Iterable[Any]) -> None:
        if not (await self._rows.txn(quorate.If(*conditions), quorate.Then(*writes))).succeeded:
            raise _Conflict

    async def _renew(self, head: _Head) -> None:
        """Make the batches outlive a head that is written now.

        Only the head has the session's TTL, so that a change need not rewrite every batch. A marker
        expires after `renewal_s`, and is True once every batch has been written since its creation.
        """
        key = self._renewed_key(head)
        if (marker := await self._rows.record(key)) is None:
            start = quorate.Then(quorate.put(key, False, ttl=head.renewal_s))
            await self._rows.txn(quorate.If(~quorate.exists(key)), start)
            marker = await self._rows.record(key)
        if marker is None or marker.value:
            return
        rows = self._rows.scan(f"{self._prefix}{head.generation}/")
        stale = [row async for row in rows if row.revision < marker.created_revision]
        await self._rewrite(head, stale)
        await self._rows.txn(
            quorate.If(quorate.created(key) == marker.created_revision),
            quorate.Then(quorate.put(key, True, lease=marker.lease)),  # keeps the expiry
        )

    async def _rewrite(self, head: _Head, batches: list[quorate.Record]) -> None:
        for some in transactions(batches, lambda batch: len(batch.value)):
            same = (quorate.revision(batch.key) == batch.revision for batch in some)
            puts = (quorate.put(batch.key, batch.value, ttl=head.batch_ttl) for batch in some)
            await self._write(same, puts)

    async def _clear(self) -> None:
        await self._rows.txn(quorate.Then(quorate.delete(self._head_key)))
        with after_writes():
            # This includes generations that an interrupted call left behind.
            generations = {name async for name, _ in self._rows.folders(self._prefix)} - {"~"}
            head, _ = await self._head()
            for generation in sorted(generations):
                if head is None or generation != head.generation:
                    await self._rows.delete_prefix(f"{self._prefix}{generation}/")
