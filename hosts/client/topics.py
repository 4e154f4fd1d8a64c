"""Forwards the calls of `client.topic(name)` to the `TopicService` of a host.

A handle's options are sent with every call until one call has been answered.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from quorate.consistency.store.receipts import Receipt
from quorate.core.calls.retry import Retry
from quorate.core.errors import Compacted
from quorate.hosts.client.connection import NEW_GROUP, ClusterLink
from quorate.hosts.client.consumer_groups import RemoteGroups
from quorate.hosts.client.operations import request
from quorate.hosts.client.stores import in_session, receipt_of, writer_for
from quorate.hosts.client.subscriptions import RemoteStream
from quorate.hosts.topics import rows
from quorate.hosts.topics.members import Member
from quorate.hosts.topics.publisher import Draft
from quorate.hosts.topics.remote_groups import ConsumerGroupId
from quorate.hosts.topics.topic_service import TopicRef
from quorate.hosts.topics.watch import Reader, place_of


class RemoteTopicService:
    """Provides the methods of `TopicService`."""

    location = "of a client"

    def __init__(self, groups: RemoteGroups) -> None:
        self._groups = groups
        self._transport = groups.transport
        link = self._link = groups.transport.link
        self.info = partial(self._call, link.read, "topic.info")
        self.dead_letters = partial(self._call, link.read, "topic.dead_letters")
        self.retry = partial(self._call, link.change, "topic.retry")
        self.forget = partial(self._call, link.change, "topic.forget")

    def _where(self, topic: TopicRef) -> tuple[str, dict[str, float]]:
        return topic.name, {} if topic.declared_in == self._link.group_changes else topic.options

    async def _call(
        self,
        send: Callable[..., Awaitable[Any]],
        name: str,
        topic: TopicRef,
        timeout: float | None,
        *args: Any,
    ) -> Any:
        group_changes = self._link.group_changes
        answer = await send(name, self._transport.seconds(timeout), self._where(topic), *args)
        topic.declared_in = group_changes
        return answer

    async def publish(self, topic: TopicRef, draft: Draft, update: dict[str, Any]) -> Receipt:
        write = writer_for(self._transport, update)
        send = partial(self._call, write, "topic.publish", topic)
        answer = await in_session(
            self._transport, update, lambda left_s, token: send(left_s, draft, update, token)
        )
        return receipt_of(answer)

    def reader(self, topic: TopicRef, pattern: str, after: int | str | None) -> Reader:
        link, cursor = self._link, self._cursor(after)
        is_from_oldest = not place_of(cursor)[0]
        following = RemoteStream(link, "topic.watch", self._where(topic), pattern, cursor=cursor)
        if is_from_oldest and not link.loop.is_closed():  # the host fixes what "the oldest" is
            link.loop.call_soon_threadsafe(following.begin)
        return RemoteReader(link, following)

    def member(
        self,
        topic: TopicRef,
        which: ConsumerGroupId,
        after: int | str | None,
        retry: Retry,
        timeout_s: float | None,
    ) -> Member:
        first = place_of(self._cursor(after))[0]
        self._link.check()
        share = self._groups.share(which)
        share.options = share.options | self._where(topic)[1]
        return Member(share, first, retry, timeout_s)

    def _cursor(self, after: int | str | None) -> Any:
        return rows.behind(self._link.revision) if after is None else after

    async def discard(self, topic: TopicRef, timeout: float | None, id_: str) -> bool:
        reply = await request(
            self._transport, "topics.discard", timeout, writes=True, name=topic.name, id=id_
        )
        return reply["discarded"]

    async def purge(self, topic: TopicRef, timeout: float | None) -> int:
        reply = await request(
            self._transport, "topics.purge", timeout, writes=True, name=topic.name
        )
        return reply["purged"]

    async def delete(self, name: str, timeout: float | None) -> bool:
        reply = await request(self._transport, "topics.delete", timeout, writes=True, name=name)
        return reply["deleted"]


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
