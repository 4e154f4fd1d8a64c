"""Watches a list of keys in one call. The host filters the events, so no other value is sent."""

from __future__ import annotations

from os.path import commonprefix
from typing import cast

from quorate.core.errors import Unsupported
from quorate.core.group.kv import KV
from quorate.hosts.client.subscriptions import RemoteStream
from quorate.hosts.client.transport import RemoteTransport, RemoteWatch


class KeyWatch(RemoteWatch):
    """A client's watch of some keys. A host of an earlier release also sends other keys' events."""

    def __init__(self, kv: KV, keys: list[str], after: int | None = None) -> None:
        transport, namespace = cast(RemoteTransport, kv._group), kv._ns  # pyright: ignore[reportPrivateUsage]
        prefix = commonprefix(keys)  # noqa: RUF071 (keys are not paths)
        super().__init__(transport, "kv", prefix, namespace=namespace, first=after)
        self._unfiltered = self._pages
        self._pages = RemoteStream(
            transport.link, "group.watch_keys", prefix, namespace, keys, cursor=self._next
        )

    async def _fill(self) -> None:
        try:
            await super()._fill()
        except Unsupported:
            self._pages, self._unfiltered.cursor = self._unfiltered, self._next
            await super()._fill()
