"""Serves a client's store calls; the server side of `hosts/client/stores.py`.

Sessions arrive and return as tokens, so this host keeps no session state for a client.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from inspect import signature
from typing import Any, Final, Literal

from quorate.consistency.store.options import check_names
from quorate.consistency.store.receipts import Receipt
from quorate.consistency.store.store import Store
from quorate.core.errors import Unavailable, UsageError
from quorate.core.version import PREVIOUS_RELEASE
from quorate.hosts.server.rpc.call import Call
from quorate.hosts.settings.roles import demand

SETTINGS: Final = ("replicas", "resolver", "siblings_max", "on_partition", "consistency", "durable")
Changes = Literal["put", "delete", "cas", "promote", "operate"]
Reads = Literal["get", "get_entry", "siblings", "read_crdt", "keys"]
Where = tuple[str, dict[str, Any], bytes | None]
"""(store, settings, session token). An empty token starts a session; None means no session."""
Options = list[tuple[str, Any]]
_signature = cache(signature)


async def _do(
    call: Call, where: Where, method: str, args: list[Any], given: Options
) -> tuple[Any, bytes]:
    name, settings, token = where
    if name.startswith("quorate."):
        raise UsageError(f"the store {name!r:.60} is quorate's own: a client cannot use it")
    check_names(settings, SETTINGS, f"store {name!r:.60}")
    store, options = call.host.store(name, **settings), dict(given)
    past = None if token is None else call.host.session(token or None)
    if past is not None:
        await past.ready(call.left_s)
        options["session"] = past
    options["timeout"] = call.left_s
    function = getattr(Store, method)
    try:
        _signature(function).bind(store, *args, **options)
    except TypeError as error:
        raise UsageError(f"store {name!r}, {method}: {error}") from error
    return await function(store, *args, **options), b"" if past is None else past.token


async def change(
    call: Call, id_: str | None, where: Where, method: Changes, args: list[Any], given: Options
) -> Any:
    call.host.runtime.group.once.tracker.track(id_, is_remote=True)
    receipt, token = await _do(call, where, method, args, [*given, ("request_id", id_)])
    return fields_of(call, receipt), token


def fields_of(call: Call, receipt: Receipt) -> tuple[object, ...]:
    """Return a receipt as `client.stores.receipt_of` reads it."""
    covering = b""
    with suppress(Unavailable):  # No session was ever used in this cluster.
        covering = receipt.token
    mark = () if receipt or call.client.release == PREVIOUS_RELEASE else (False,)
    return (*receipt[:-1], None, *mark, covering)


async def _exists(call: Call, store: str) -> bool:
    stores = call.host.runtime.stores
    if not stores.exists(store):
        await call.host.runtime.group.read_point("linearizable", call.left_s)
    return stores.exists(store)


async def read(call: Call, where: Where, method: Reads, args: list[Any], given: Options) -> Any:
    if call.role == "read" and not await _exists(call, where[0]):  # Opening a store creates it.
        demand("application", call.role, f"there is no store {where[0]!r:.60}: creating it")
    return await _do(call, where, method, args, given)


async def session(call: Call, token: bytes) -> tuple[None, bytes]:
    past = call.host.session(token or None)
    await past.ready(call.left_s)
    return None, past.token
