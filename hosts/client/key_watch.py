"""Watches a list of keys in one call. The host filters the events, so no other value is sent."""

from typing import cast

from quorate.core.coordination.kv import KV
from quorate.core.structures.prefix_index import common_prefix
from quorate.hosts.client.subscriptions import RemoteStream
from quorate.hosts.client.transport import RemoteTransport, RemoteWatch


class KeyWatch(RemoteWatch):
    """A client's watch of some keys."""

    def __init__(self, kv: KV, keys: list[str], after: int | None = None) -> None:
        transport, namespace = cast(RemoteTransport, kv._group), kv._ns  # pyright: ignore[reportPrivateUsage]
        prefix = common_prefix(keys)
        super().__init__(transport, "kv", prefix, namespace=namespace, first=after)
        self._pages = RemoteStream(
            transport.link, "group.watch_keys", prefix, namespace, keys, cursor=self._next
        )
