"""Implements `client.store(name)` and `client.session()` by forwarding calls to a host.

`Store` and `Session` document the methods. Only hosts have the key that signs session tokens. A
client's session is therefore just its token, each call returns the next token, and the calls of one
session run one at a time.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.consistency.guarantees.levels import weak_option
from quorate.consistency.guarantees.session import Session
from quorate.consistency.guarantees.tokens import check_shape
from quorate.consistency.replica.definitions import check_key, check_store_name
from quorate.consistency.store.keyspace import Among
from quorate.consistency.store.options import UPDATE_NAMES, Defaults, check_names
from quorate.consistency.store.receipts import Entry, IssuedToken, NothingDeleted, Receipt
from quorate.consistency.store.store import UNCONVERTED, Store
from quorate.consistency.store.typed_store import TypedStore
from quorate.core.calls.acting_instance import refuse_if_replaced
from quorate.core.calls.background_calls import resends_refusals
from quorate.core.calls.caller import current_caller, recorded, write
from quorate.core.errors import (
    ForgedToken,
    SessionLost,
    StaleReplica,
    Timeout,
    UsageError,
)
from quorate.core.values.stored_values import encode_for_key, forget_unread
from quorate.core.values.typed.details import EncodedValue, plain_value
from quorate.core.values.value_checks import check_size
from quorate.hosts.client.connection import NEW_GROUP
from quorate.hosts.client.host_only import refusals
from quorate.hosts.client.transport import RemoteTransport

Send = Callable[[float, bytes | None], Awaitable[tuple[Any, bytes]]]
"""(seconds left, the session's token) -> (the answer, its next token)"""
_PROMOTE_NAMES = ("timeout", "session", "request_id", "retry")
_OPTION_NAMES = {"promote": _PROMOTE_NAMES, "cas": ("version", *_PROMOTE_NAMES)}


def receipt_of(answer: list[Any]) -> Receipt:
    """Read a receipt's fields, an unused one, a mark if a delete found no value, and a token."""
    count = len(Receipt._fields) - 1
    _, *mark, token = answer[count:]
    return (NothingDeleted if mark else Receipt)._make((*answer[:count], IssuedToken(token)))


class RemoteSession(Session):
    """A client's store session, whose calls run one at a time. See `Session`."""

    def __init__(self, transport: RemoteTransport, token: bytes | None) -> None:
        self._transport = transport
        self._token = b"" if token is None else check_shape(token)
        self._group_changes = transport.group_changes
        self._turn = asyncio.Lock()
        self._closed = False
        self._on_close = []

    @property
    def token(self) -> bytes:
        return IssuedToken(self._token).token()

    @property
    def is_read(self) -> bool:
        raise UsageError(
            "this session belongs to a client: continue it with host.session(session.token)"
        )

    async def ready(self, timeout: float | None = None) -> None:
        link, seconds = self._transport.link, self._transport.seconds(timeout)
        await self.take_turn(lambda left_s, token: link.read("session", left_s, token), seconds)

    async def take_turn(self, send: Send, timeout_s: float) -> Any:
        now = self._transport.link.loop.time
        until = now() + timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                await self._turn.acquire()
        except TimeoutError:
            raise Timeout(
                "the deadline passed while earlier calls of the session were running"
            ) from None
        try:
            await self._check_group(until - now())
            answer, self._token = await send(max(0.0, until - now()), self._token)
        except SessionLost as error:
            self._token = error.session_token or self._token
            raise
        except ForgedToken:  # the call may have waited for the connection to the new group
            await self._check_group(until - now())
            raise
        finally:
            self._turn.release()
        return answer

    async def _check_group(self, left_s: float) -> None:
        """If the token is from a former group, replace it and raise `StaleReplica`."""
        group_changes, had_token = self._transport.group_changes, bool(self._token)
        if had_token and self._group_changes != group_changes:
            _, self._token = await self._transport.link.read("session", max(0.0, left_s), b"")
            self._group_changes = group_changes
            raise StaleReplica(
                f"{NEW_GROUP}, so what this session wrote or saw may be lost. This call did "
                "nothing; the session has been reset and can be used again"
            )
        self._group_changes = group_changes

    def __repr__(self) -> str:
        return "<Session of a client>"


async def in_session(transport: RemoteTransport, options: dict[str, Any], send: Send) -> Any:
    """Remove `session` and `timeout` from a call's options, and make the call in that session."""
    timeout_s = transport.seconds(options.pop("timeout", None))
    if (session := options.pop("session", None)) is None:
        return (await send(timeout_s, None))[0]
    if not isinstance(session, RemoteSession):
        raise UsageError("session= must be the result of client.session() or client.session(token)")
    return await session.take_turn(send, timeout_s)


def writer_for(
    transport: RemoteTransport, options: dict[str, Any]
) -> Callable[..., Awaitable[Any]]:
    """Remove `request_id` and `retry` from options, and return a `link.change` that uses them."""
    again = {name: options.pop(name, None) for name in ("request_id", "retry")}

    def write(name: str, left_s: float, *args: Any) -> Awaitable[Any]:
        return transport.write(name, *args, timeout=left_s, **again)

    return write


class RemoteStore(Store):
    """A client's handle for a store.

    The host validates `settings` (see `Host.store`) when it opens the store.
    """

    def __init__(self, transport: RemoteTransport, name: str, settings: dict[str, Any]) -> None:
        self._transport = transport
        self.name = check_store_name(name)
        self._what = f"store {self.name!r}, key"
        is_implicit = settings.get("consistency") is None
        option = weak_option(settings) if is_implicit else ""
        self._defaults = Defaults("strong", is_implicit=is_implicit, weak_option=option)
        # A host of 0.5.0 would take such an option for the choice of the eventual level.
        self._settings = {**settings, "consistency": "strong"} if option else settings

    def _call(
        self, carry: Callable[..., Awaitable[Any]], name: str, options: dict[str, Any], *call: Any
    ) -> Awaitable[Any]:
        def send(left_s: float, token: bytes | None) -> Awaitable[Any]:
            where = self.name, self._settings, token
            return carry(name, left_s, where, *call, list(options.items()))

        return in_session(self._transport, options, send)

    async def _change(self, method: str, options: dict[str, Any], *args: Any) -> Receipt:
        refuse_if_replaced()
        key = check_key(args[0])  # encoding a wrong argument could be slow, or hide the mistake
        if options:
            check_names(options, _OPTION_NAMES.get(method, UPDATE_NAMES), self._describe(key))
        if method in ("put", "delete"):
            self._defaults.check_level_named(options, self._describe(key))
        write = writer_for(self._transport, options)
        return receipt_of(await self._call(write, "store.change", options, method, args))

    def _read_remote(self, method: str, options: dict[str, Any], *args: Any) -> Awaitable[Any]:
        return self._call(self._transport.link.read, "store.read", options, method, args)

    def _encoded(self, key: str, value: Any) -> EncodedValue:
        return EncodedValue(encode_for_key(value, self._what, check_key(key)))

    @write("put")
    async def put(self, key: str, value: Any, **options: Any) -> Receipt:
        return await self._change("put", options, key, self._encoded(key, value))

    @write("delete")
    async def delete(self, key: str, **options: Any) -> Receipt:
        forget_unread(self._what, key)
        return await self._change("delete", options, key)

    @write("cas")
    async def cas(self, key: str, value: Any, **options: Any) -> Receipt:
        return await self._change("cas", options, key, self._encoded(key, value))

    @resends_refusals
    async def promote(self, key: str, **options: Any) -> Receipt:
        return await self._change("promote", options, key)

    @write("operate")
    async def operate(
        self, key: str, kind: str, op: str, args: list[Any], **options: Any
    ) -> Receipt:
        check_size(args)  # a message is expanded before it is measured
        return await self._change("operate", options, key, kind, op, args)

    async def get(self, key: str, *, type: Any = None, default: Any = None, **options: Any) -> Any:
        if type is not UNCONVERTED and (type is not None or current_caller.get() is not None):
            return await self._get_as(key, type, default, options)
        found = await self._read_remote("get", options, check_key(key))
        return self._shown(key, found and found.data, default, type)

    @recorded
    async def get_entry(self, key: str, **options: Any) -> Entry:
        entry: Entry = await self._read_remote("get_entry", options, check_key(key))
        if self._kind is not None:
            return entry
        siblings = tuple(map(plain_value, entry.siblings))
        return entry._replace(value=plain_value(entry.value), siblings=siblings)

    @recorded
    async def siblings(self, key: str, **options: Any) -> list[Any]:
        values = plain_value(await self._read_remote("siblings", options, check_key(key)))
        return values if self._kind is not None else list(map(plain_value, values))

    @recorded
    async def read_crdt(self, key: str, kind: str, among: Among = None, **options: Any) -> Any:
        found = await self._read_remote("read_crdt", options, check_key(key), kind, among)
        return self._shown(key, found and found.data, None, None)

    async def _keys_behind(
        self, prefix: str, after: str, limit: int, timeout: float | None
    ) -> list[str]:
        options = {"after": after, "limit": limit, "timeout": timeout}
        return plain_value(await self._read_remote("keys", options, prefix))

    def __repr__(self) -> str:
        return f"<Store {self.name!r} of a client>"


_SHARED = "put delete cas promote operate get get_entry siblings read_crdt keys shared persistent"
for _name, _refusal in refusals(Store, "store", _SHARED).items():
    setattr(RemoteStore, _name, _refusal)


class RemoteTypedStore(TypedStore, RemoteStore):
    """A client's handle for a store that was opened with `type=`."""
