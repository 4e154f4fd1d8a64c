"""Implements `client.topic(name)` by forwarding calls to the `Topic` of a host.

The handle's options are sent with every call until one call has been answered.
"""

from __future__ import annotations

from collections.abc import Awaitable
from functools import partial
from typing import Any, cast

from quorate.consistency.store.levels import default_level
from quorate.consistency.store.receipts import Receipt
from quorate.core.calls.acting_instance import refuse_if_replaced
from quorate.core.calls.background_calls import resends_refusals
from quorate.core.calls.retry import Retry
from quorate.core.errors import Compacted
from quorate.core.telemetry import tracing
from quorate.core.values import typed
from quorate.hosts.agents.model.topic_messages import check_word
from quorate.hosts.client.connection import NEW_GROUP, ClusterLink
from quorate.hosts.client.consumer_groups import RemoteGroups
from quorate.hosts.client.stores import in_session, receipt_of
from quorate.hosts.client.subscriptions import RemoteStream
from quorate.hosts.operations.table import WIRE_PREFIX
from quorate.hosts.topics import dead_letters, rows
from quorate.hosts.topics.members import Member
from quorate.hosts.topics.remote_groups import ConsumerGroupId
from quorate.hosts.topics.topic import Topic, TopicWatch, check_options, check_policy
from quorate.hosts.topics.watch import Reader, place_of


class RemoteTopic(Topic[Any]):
    """A client's handle for a topic. See `Topic`."""

    def __init__(self, groups: RemoteGroups, name: str, kind: Any, **options: float | None) -> None:
        self.name = check_word(name, "topic")
        self._groups, self._transport, self._kind = groups, groups.transport, typed.check_type(kind)
        self._options = check_options(name, options)
        self._declared_in = -1
        """The client's `group_changes` when the options arrived: a new group may lack them."""

    @property
    def _where(self) -> tuple[str, dict[str, float]]:
        return (
            self.name,
            {} if self._declared_in == self._transport.group_changes else self._options,
        )

    async def _answer(self, asked: Awaitable[Any]) -> Any:
        group_changes = self._transport.group_changes
        answer = await asked
        self._declared_in = group_changes
        return answer

    @resends_refusals
    async def publish(self, subject: str, value: Any, **update: Any) -> Receipt:
        refuse_if_replaced()
        message = (subject, rows.encode_value(self.name, value, self._kind), tracing.capture())
        session, timeout_s = update.pop("session", None), update.pop("timeout", None)
        # Without a level, a host of the previous release would publish as `eventual`.
        update["consistency"] = update.get("consistency") or default_level(update)
        again = {name: update.pop(name, None) for name in ("request_id", "retry")}

        def send(left_s: float, token: bytes | None) -> Awaitable[Any]:
            call = (self._where, message, update, token)
            return self._answer(
                self._transport.order("topic.publish", *call, timeout=left_s, **again)
            )

        return receipt_of(await in_session(session, send, self._transport.seconds(timeout_s)))

    def watch(
        self,
        pattern: str = "*",
        *,
        after: int | str | None = None,
        group: str = "",
        retry: Retry | int | None = None,
        timeout: float | None = None,
    ) -> TopicWatch[Any]:
        policy = check_policy(group, retry, timeout)
        link, asked = self._transport.link, (self._where, check_word(pattern, "pattern"))
        cursor = rows.behind(link.revision) if after is None else after
        if group:
            which = ConsumerGroupId(self.name, check_word(group, "group"), pattern)
            return link.own_loop.call(partial(self._join, which, cursor, policy, timeout))
        is_from_oldest = not place_of(cursor)[0]
        following = RemoteStream(link, "topic.watch", *asked, cursor=cast(Any, cursor))
        if is_from_oldest and not link.loop.is_closed():  # the host fixes what "the oldest" is
            link.loop.call_soon_threadsafe(following.begin)
        return TopicWatch(RemoteReader(link, following), self._kind)

    def _join(
        self, which: ConsumerGroupId, cursor: int | str, retry: Retry, timeout_s: float | None
    ) -> TopicWatch[Any]:
        first = place_of(cursor)[0]
        self._transport.link.check()
        share = self._groups.share(which)
        share.options = share.options | self._where[1]
        return TopicWatch(Member(share, first, retry, timeout_s), self._kind)

    async def info(self, *, timeout: float | None = None) -> dict[str, Any]:
        return await self._answer(self._transport.ask("topic.info", timeout, self._where))

    async def _dead_page(self, group: str, after: str, timeout: float | None) -> dead_letters.Page:
        call = ("topic.dead_letters", self._transport.seconds(timeout), self._where, group, after)
        return await self._answer(self._transport.link.read(*call))

    async def retry(self, id: str, *, timeout: float | None = None) -> bool:
        return await self._change("topic.retry", timeout, dead_letters.check_id(id))

    async def forget(self, listener: str, *, timeout: float | None = None) -> bool:
        return await self._change("topic.forget", timeout, listener)

    async def _change(self, name: str, timeout: float | None, argument: str) -> bool:
        seconds = self._transport.seconds(timeout)
        return await self._answer(self._transport.link.change(name, seconds, self._where, argument))

    async def purge(self, *, timeout: float | None = None) -> int:
        return (await self._request("topics.purge", timeout))["purged"]

    async def delete(self, *, timeout: float | None = None) -> bool:
        self._declared_in = -1
        return (await self._request("topics.delete", timeout))["deleted"]

    async def _request(self, operation: str, timeout: float | None) -> Any:
        name, seconds = WIRE_PREFIX + operation, self._transport.seconds(timeout)
        return await self._transport.link.change(name, seconds, None, {"name": self.name})

    def __repr__(self) -> str:
        return f"<Topic {self.name!r} of a client>"


class RemoteReader(Reader):
    """Reads a topic's rows from a host, which sometimes sends only a cursor."""

    def __init__(self, link: ClusterLink, following: RemoteStream) -> None:
        self._link = link
        self._following = following

    @property
    def cursor(self) -> str:
        return str(self._following.cursor)

    async def next(self) -> rows.Row:
        while True:
            try:
                data = await anext(self._following)
            except Compacted:
                if not self._following.is_outdated:
                    raise
                began = rows.behind(self._link.first_revision)
                self._following.resume(self.cursor if place_of(self.cursor)[0] <= began else began)
                raise Compacted(
                    f"{NEW_GROUP}, so messages may be lost; the watch goes on, and delivers every "
                    "message of the new cluster"
                ) from None
            if data is not None:
                return rows.decode_row(data)
