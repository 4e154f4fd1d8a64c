"""Purges and deletes topics. Any host can do this, and repeating it finishes an interrupted call.

Messages are dropped as by retention, so a consumer that misses them is notified. Only messages that
had their position when the call began are affected.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from quorate.core.calls.retry import OutcomeTracker
from quorate.core.coordination.key_pages import key_pages
from quorate.core.coordination.kv import KV
from quorate.core.errors import OutcomeUnknown, QuorateError, Unavailable
from quorate.core.machine import commands
from quorate.core.machine.limits import TXN_OPS_MAX
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.hosts.agents.model.durable_message import waits
from quorate.hosts.agents.model.transactions import same_version
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import ROUND_STEPS, BackgroundWork
from quorate.hosts.topics.declarations import PendingDeclarations
from quorate.hosts.topics.message_index import Logs
from quorate.hosts.topics.retention import Retention
from quorate.hosts.topics.unfinished import ROUTED_KEY
from quorate.hosts.topics.unsequenced import UnsequencedMessages

REMEMBERED_MS: Final = 7 * 24 * 3600 * 1000
"""How long a deleted topic's last position stays, for old cursors and for its consumer groups."""
_REMOVED: Final = (rows.NEWEST_GROUP, rows.MISSED, rows.PATTERN, rows.IDLE, rows.DEAD, rows.OPTION)


@dataclass(eq=False, repr=False)
class Deleter:
    """Purges and deletes topics for the callers on one host."""

    _background: BackgroundWork
    _logs: Logs
    _unsequenced: UnsequencedMessages
    _declared: PendingDeclarations
    _retention: Retention

    def __post_init__(self) -> None:
        self._group = self._background.group

    async def purge(self, topic: str, timeout: float | None) -> int:
        """See `Topic.purge`."""
        return await self._run(self._purge, topic, timeout)

    async def delete(self, topic: str, timeout: float | None) -> bool:
        """See `Topic.delete`."""
        return bool(await self._run(self._delete, topic, timeout))

    async def _run(
        self, work: Callable[[str, int], Awaitable[int]], topic: str, timeout: float | None
    ) -> int:
        seconds = self._group.seconds(timeout)
        has_begun = False
        try:
            async with asyncio.timeout(seconds):
                await self._group.read_point("linearizable", seconds)
                await self._declared.wait()
                await self._unsequenced.wait_placed(topic)
                last = (await self._logs.of(topic)).last
                has_begun = True
                with OutcomeTracker(may_be_applied=True):
                    return await work(topic, last)
        except (TimeoutError, Unavailable) as error:
            if isinstance(error, QuorateError) and not has_begun:
                raise
            raise OutcomeUnknown(
                f"topic {topic!r} may be deleted in part: {str(error) or 'time is up'}; repeat the "
                "call to finish"
            ) from error

    async def _purge(self, topic: str, last: int) -> int:
        await self._delete_claims(topic, last, rows.CLAIM)
        return await self._drop(topic, last)

    async def _delete(self, topic: str, last: int) -> int:
        kv = KV(self._group, rows.NAMESPACE)
        newest, *prefixes = (rows.key_of(kind, topic) for kind in _REMOVED)
        ttl = REMEMBERED_MS, await self._group.read_time_ms(None)
        # Before the groups, so that retention still notices a group that is created again.
        await self._background.write([], [rows.delete(newest)])
        found = await self._delete_groups(topic, last, ttl)
        for prefix in prefixes:
            found += (await kv.delete_prefix(prefix + "*")).deleted
        await self._delete_claims(topic, last, rows.CLAIM, rows.COPY)
        found += await self._drop(topic, last)
        machine = self._group.machine
        floor_key = rows.key_of(rows.FLOOR, topic)
        if not machine.kv_range(prefix=rows.key_of(rows.HANDLER, topic, ""), ns=rows.NAMESPACE):
            await self._background.write([], [rows.delete(rows.key_of(rows.ROUTED, topic))])
        if last:
            expiring = rows.put(floor_key, last, ttl)
            await self._background.write([rows.still(floor_key, last)], [expiring])
        return found

    async def _delete_groups(self, topic: str, last: int, ttl: commands.Ttl) -> int:
        """Replace each group with the position where it starts again, and return their number."""
        names = {
            key[1:]: kept[0] async for key, kept in rows.scan(self._group, rows.RESTART, topic)
        }
        groups = {key[1:]: kept[0] async for key, kept in rows.scan(self._group, rows.GROUP, topic)}
        writes: list[commands.Command] = []
        for key, name in (names | groups).items():
            writes += [
                rows.put(rows.RESTART + key, [name, last], ttl),
                rows.delete(rows.GROUP + key),
            ]
        await self._background.write_all(writes, together=2)
        return len(groups)

    async def _delete_claims(self, topic: str, last: int, *kinds: str) -> None:
        """Delete the claims up to `last` with their copies, so that nothing is retried."""
        keys = [
            key[1:]
            for kind in kinds
            async for key, _ in rows.scan(self._group, kind, topic)
            if int(key.rpartition("*")[2], 16) <= last
        ]
        # A claim may have become a dead letter meanwhile, which must not lose only its copy.
        related = (rows.CLAIM, rows.COPY, rows.DEAD)
        writes = [rows.delete(kind + key) for key in keys for kind in related]
        await self._background.write_all(writes, together=len(related))

    async def _drop(self, topic: str, last: int) -> int:
        """Drop the messages up to `last`, and return their number."""
        log = await self._logs.of(topic)
        count = log.count_to(last)
        while left := log.count_to(last):
            await self._retention.drop(topic, log, log.entries[: min(left, ROUND_STEPS)])
            log = await self._logs.of(topic)
        await self._delete_routed(topic, last)
        return count

    async def _delete_routed(self, topic: str, last: int) -> None:
        """Delete the messages up to `last` that wait for handlers. Their dead letters stay."""
        machine = self._group.machine
        id_ = rows.id_of(topic)
        async for page in key_pages(machine, AGENT_MESSAGES, "", TXN_OPS_MAX):
            matches = filter(None, (ROUTED_KEY.fullmatch(row.key) for row in page))
            keys = [match[0] for match in matches if match[2] == id_ and int(match[3], 16) <= last]
            while waiting := [
                row
                for key in keys
                if (row := machine.kv_get(key, AGENT_MESSAGES)) and waits(row.value)
            ]:
                await self._background.write(
                    [same_version(row, AGENT_MESSAGES) for row in waiting],
                    [commands.delete(row.key, AGENT_MESSAGES) for row in waiting],
                )
