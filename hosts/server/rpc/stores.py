"""Serves a client's store calls; the server side of `hosts/client/stores.py`.

Sessions arrive and return as tokens, so this host keeps no session state for a client.
"""

from contextlib import suppress
from typing import Any, Final, Literal

from quorate.consistency.guarantees.session import Session
from quorate.consistency.store.options import check_names
from quorate.consistency.store.receipts import Receipt
from quorate.consistency.store.store import Store
from quorate.core.errors import Unavailable, UsageError
from quorate.core.structures.dicts import drop_oldest
from quorate.core.values import codec
from quorate.core.values.typed.details import DecodedValue, EncodedValue
from quorate.core.values.typed.type_hints import call_signature
from quorate.hosts.client.values import EntryValue
from quorate.hosts.server.rpc.call import Call
from quorate.hosts.settings.roles import demand

SETTINGS: Final = ("replicas", "resolver", "siblings_max", "on_partition", "consistency", "durable")
Changes = Literal["put", "delete", "cas", "promote", "operate"]
Reads = Literal["get", "get_entry", "siblings", "read_crdt", "keys"]
Where = tuple[str, dict[str, Any], bytes | None]
"""(store, settings, session token). An empty token starts a session; None means no session."""
Options = list[tuple[str, Any]]
HANDLES_MAX: Final = 64


class _StoreForClient(Store):
    """The handle that serves a client. It leaves the decoding of a value to the client."""

    def __init__(self, store: Store) -> None:
        self._copy_from(store)
        # Only then were the client's settings compared with the cluster's definition.
        self._checked_core = self._core if self._parts.agreed else None

    @property
    def is_reusable(self) -> bool:
        """Whether opening the store again would change nothing."""
        return self._checked_core is self._core and self._parts.agreed and not self._core.is_deleted

    def _shown(self, key: str, value: bytes | None, default: Any, kind: Any) -> Any:
        return default if value is None else EncodedValue(value)

    def _entry_value(self, key: str, value: bytes) -> Any:
        shown = codec.show_value(value, self._what, key, keeps_bytes=True)
        return EntryValue(value) if type(shown) is DecodedValue else shown


def _open(call: Call, name: str, settings: dict[str, Any]) -> Store:
    """Return the connection's handle for a store. Opening one costs as much as a read."""
    handles, key = call.connection.stores, (name, repr(settings))
    if key not in handles or not handles[key].is_reusable:
        if name.startswith("quorate."):
            raise UsageError(f"the store {name!r:.60} is quorate's own: a client cannot use it")
        check_names(settings, SETTINGS, f"store {name!r:.60}")
        handles[key] = _StoreForClient(call.host.store(name, **settings))
        drop_oldest(handles, HANDLES_MAX)
    return handles[key]


async def _do(
    call: Call, where: Where, method: str, args: list[Any], options: dict[str, Any]
) -> tuple[Any, bytes]:
    name, settings, token = where
    function = getattr(_open(call, name, settings), method)
    past = None if token is None else await session_of(call, token)
    if past is not None:
        options.update(session=past, timeout=call.left_s)  # the wait has used some of the time
    try:
        return await function(*args, **options), b"" if past is None else past.token
    except TypeError:
        try:
            call_signature(function).bind(*args, **options)
        except TypeError as error:
            raise UsageError(f"store {name!r}, {method}: {error}") from error
        raise


async def change(
    call: Call, id_: str | None, where: Where, method: Changes, args: list[Any], given: Options
) -> Any:
    receipt, token = await _do(call, where, method, args, dict(given, **call.change(id_)))
    return fields_of(receipt), token


def fields_of(receipt: Receipt) -> tuple[object, ...]:
    """Return a receipt as `client.stores.receipt_of` reads it."""
    covering = b""
    with suppress(Unavailable):  # No session was ever used in this cluster.
        covering = receipt.token
    mark = () if receipt else (False,)
    return (*receipt[:-1], None, *mark, covering)


async def _exists(call: Call, store: str) -> bool:
    stores = call.host.runtime.stores
    if not stores.exists(store):
        await call.host.runtime.group.read_point("linearizable", call.left_s)
    return stores.exists(store)


async def read(call: Call, where: Where, method: Reads, args: list[Any], given: Options) -> Any:
    if call.role == "read" and not await _exists(call, where[0]):  # Opening a store creates it.
        demand("application", call.role, f"there is no store {where[0]!r:.60}: creating it")
    return await _do(call, where, method, args, dict(given, timeout=call.left_s))


async def session_of(call: Call, token: bytes) -> Session:
    """Continue the session of a token, or start one if the token is empty."""
    past = call.host.session(token or None)
    await past.ready(call.left_s)
    return past


async def session(call: Call, token: bytes) -> tuple[None, bytes]:
    return None, (await session_of(call, token)).token
