"""Stores, their keys and their conflicts. These operations never create or open a store.

A read reports its consistency level, and a write returns its receipt. The caller continues a
session by sending the session token of a response with its next request.
"""

from itertools import islice
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal
lazy import base64

from msgspec import UNSET, Struct, UnsetType

from quorate.core.errors import NotCommitted, NotFound, UsageError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fencing import FENCE_ARGUMENTS, Fenced, fence_of
from quorate.hosts.operations.fields import (
    BODY,
    LIST_ITEMS_MAX,
    QUERY,
    Consistency,
    Count,
    Empty,
    Header,
    Limit,
    Object,
    Positive,
    Value,
    Word,
)
from quorate.hosts.operations.formatting import store_tables, tables
from quorate.hosts.operations.formatting.escaping import line
from quorate.hosts.operations.operation import Argument, ClientCall, Command, Operation
from quorate.hosts.operations.pagination import LIST_BYTES_MAX, Page, first_of, fitting
lazy from quorate.consistency.guarantees.levels import bounded
lazy from quorate.consistency.store.system_stores import refuse_internal_store
lazy from quorate.core.calls.pagination import PageBudget
lazy from quorate.hosts.node.health.readiness import not_ready_reason

if TYPE_CHECKING:
    from quorate.consistency.guarantees.session import Session
    from quorate.consistency.store import store as handles
    from quorate.consistency.store.receipts import Receipt
    from quorate.hosts.node.host import Host

SECTION = "Stores"
KEY = "/v1/stores/{store}/keys/{key+}"
SESSION: Final = "Session-Token"
KEYS_COUNTED_MAX: Final = 10_000
CONFLICTS_COUNTED_MAX: Final = 1000
LOSERS_SHOWN_MAX: Final = 64

CLIENT_HANDLERS = "stores"
CLIENT_CALLS = (ClientCall("session"),)

Token = Annotated[
    str | None, "The session to continue, from an earlier response", Header(SESSION, returned=True)
]
SESSION_OPTION = Argument("--session", metavar="TOKEN")


StoreName = Annotated[str, "The store's name"]
Key = Annotated[str, "The key, which may contain slashes"]


class OneStore(Struct):
    store: StoreName


class OneKey(OneStore):
    key: Key


class Version(Struct):
    actor: int
    seq: int
    stamp: int


def text_of(data: bytes) -> str:
    """Encode bytes for a header or a query string."""
    return base64.urlsafe_b64encode(data).decode("ascii")


def _bytes_of(text: str, what: str) -> bytes:
    try:
        return base64.urlsafe_b64decode(text.encode("ascii"))
    except ValueError as error:
        raise UsageError(f"invalid {what}: expected a value from an earlier response") from error


def _existing(host: Host, name: str, consistency: str | None = None) -> handles.Store:
    stores = host.runtime.stores
    if (
        not stores.is_open
        or stores.parts.plane.catalog.storage_name(name) not in stores.replica.stores()
    ):
        if reason := not_ready_reason(host.status()):  # the store may be in entries that it lacks
            raise NotCommitted(f"this host cannot tell yet whether store {name!r} exists: {reason}")
        raise NotFound(
            f"no store {name!r} is known here; create it in a program with host.store({name!r})"
        )
    return stores.request_handler.store(name, consistency=consistency)


def _store(
    call: Call, request: OneStore | WriteKey, consistency: str | None = None
) -> handles.Store:
    """Return an existing store, refusing quorate's internal ones."""
    refuse_internal_store(request.store)
    return _existing(call.host, request.store, consistency)


async def _session(call: Call, token: str | None) -> Session | None:
    if token is None:
        return None
    session = call.host.session(_bytes_of(token, SESSION) or None)
    await session.ready()
    return session


# --- Listings -------------------------------------------------------------------------------------


class Store(Struct):
    name: str
    resolver: str | None
    replicas: int | None
    keys: int
    keys_more: bool
    conflicts: int
    conflicts_more: bool


class Ring(Struct):
    epoch: int
    hosts: list[str]
    moving_from: list[str] | None
    moves: Object


class PeerLag(Struct):
    connected: bool
    hints_bytes: int | None
    behind_updates: int | None
    fresh_age_s: float | None


class Stores(Struct):
    stores: list[Store]
    open: bool
    actor: int | UnsetType = UNSET
    ring: Ring | UnsetType = UNSET
    log: dict[str, int] | UnsetType = UNSET
    peers: dict[str, PeerLag] | UnsetType = UNSET
    problems: list[str] | UnsetType = UNSET


def _summary(host: Host, name: str) -> Store:
    plane = host.runtime.stores.parts.plane
    replica = plane.replica
    agreed = plane.catalog.agreed.get(name)
    strong = plane.strong.keys(name, "", "", KEYS_COUNTED_MAX + 1)
    keys = len({*strong, *islice(replica.keys(name), KEYS_COUNTED_MAX + 1)})
    conflicts = len(replica.conflicts(name, b"", CONFLICTS_COUNTED_MAX + 1))
    return Store(
        plane.catalog.public_name(name),
        resolver=None if agreed is None else agreed.resolver,
        replicas=(replica.key_states.store(name).definition if agreed is None else agreed).replicas,
        keys=min(keys, KEYS_COUNTED_MAX),
        keys_more=keys > KEYS_COUNTED_MAX,
        conflicts=min(conflicts, CONFLICTS_COUNTED_MAX),
        conflicts_more=conflicts > CONFLICTS_COUNTED_MAX,
    )


@Operation(
    "stores.list",
    "GET /v1/stores",
    python="Stores.statistics",
    command=Command("store list", show=lambda body, _: store_tables.stores(body)),
    waits=False,
)
async def list_stores(call: Call, request: Empty) -> Stores:
    """List stores with their replication status, ring and hints.

    The counts are those of this host, and stop at 10,000 keys and 1,000 conflicts.
    """
    stores = call.host.runtime.stores
    if not stores.is_open:
        return Stores([], open=False)
    replica = stores.replica
    names = sorted({*stores.request_handler.plane.catalog.agreed, *replica.stores()})
    ring = replica.ring
    log: Any = replica.log.statistics()
    peers: Any = call.host.runtime.replication.lag()
    return Stores(
        [_summary(call.host, name) for name in names],
        open=True,
        actor=replica.identity.actor,
        ring=Ring(
            epoch=0 if ring is None else ring.epoch,
            hosts=[] if ring is None else list(ring.hosts),
            moving_from=None if ring is None or ring.before is None else list(ring.before),
            moves=stores.rebalancer.statistics(),
        ),
        log={name: log[name] for name in ("retained_records", "retained_bytes")},
        peers=peers,
        problems=list(stores.problems),
    )


class StoreDeleted(Struct):
    deleted: Annotated[bool, "False if the store did not exist"]


@Operation(
    "stores.drop",
    "POST /v1/stores/{store}/drop",
    python="Host.delete_store",
    role="operate",
    command=Command(
        "store drop",
        "store --request-id",
        show=lambda body, _: "deleted" if body["deleted"] else "no such store",
    ),
)
async def drop(call: Call, request: OneStore) -> StoreDeleted:
    """Delete a store with all its data.

    This cannot be undone. A program that uses the name again creates an empty store.
    """
    stores = call.host.runtime.stores
    return StoreDeleted(await stores.delete(request.store, call.valid_request_id, call.timeout))


class ListKeys(OneStore):
    prefix: Annotated[str, "Only keys that start with this"] = ""
    after: Annotated[str, "Only keys after this one"] = ""
    limit: Limit = LIST_ITEMS_MAX
    level: Annotated[Literal["latest", "local"], "local needs no majority"] = "latest"


class StoreKeys(Page):
    keys: list[str]


def _show_keys(body: Any, args: object) -> str:
    text = "\n".join(map(line, body["keys"])) or "no keys"
    return text + tables.more(body["more"] and body["keys"][-1])


@Operation(
    "stores.keys",
    "GET /v1/stores/{store}/keys",
    python="Store.keys",
    client="store.read",
    command=Command(
        "store keys",
        "store prefix?",
        Argument("--after", metavar="KEY"),
        "--limit --level",
        show=_show_keys,
    ),
    response=StoreKeys,
)
async def list_keys(call: Call, request: ListKeys) -> dict[str, Any]:
    """List a store's keys with a prefix, in order.

    At the level `local`, the list needs no majority, but it needs an owner of every key.
    """
    found = await _store(call, request, "eventual" if request.level == "local" else None).keys(
        request.prefix, after=request.after, limit=request.limit + 1, timeout=call.timeout
    )
    return first_of("keys", found, request.limit)


# --- Keys -----------------------------------------------------------------------------------------


class GetKey(OneKey):
    level: Annotated[
        Literal["latest", "linearizable", "session", "local"] | None,
        "Defaults to session with a token, and otherwise to latest",
    ] = None
    staleness_ms: Annotated[Positive | None, "Maximum staleness of the value, in milliseconds"] = (
        None
    )
    session: Token = None


class Entry(Struct):
    key: str
    value: Value
    type: str
    level: str
    host: str
    version: Version | UnsetType = UNSET
    siblings: list[Value] | UnsetType = UNSET
    degraded: bool | UnsetType = UNSET


def _show_entry(body: Any, args: object) -> str:
    return store_tables.entry(body) + store_tables.session(body.get("session"))


@Operation(
    "stores.get",
    f"GET {KEY}",
    python="Store.get_entry",
    client="store.read",
    command=Command(
        "store get",
        "store key --level",
        Argument("--staleness-ms", metavar="MS"),
        SESSION_OPTION,
        show=_show_entry,
    ),
    response=Entry,
)
async def get(call: Call, request: GetKey) -> dict[str, Any]:
    """Read a key of a store at a consistency level.

    Pass either `level` or `staleness_ms`. Concurrent values are in `siblings`. Returns 404 if the
    store or the key does not exist.
    """
    level: Any = request.level
    if request.staleness_ms is not None:
        if level is not None:
            raise UsageError("staleness_ms= is a level of its own: omit level=")
        level = bounded(ms=request.staleness_ms)
    store, session = _store(call, request), await _session(call, request.session)
    entry = await store.get_entry(request.key, level=level, session=session, timeout=call.timeout)
    if not entry.exists:
        raise NotFound(f"no key {request.key!r} in store {request.store!r}")
    body = {name: getattr(entry, name) for name in ("key", "value", "type", "level", "host")}
    if entry.version is not None:
        body["version"] = entry.version._asdict()
    if len(entry.siblings) > 1:
        body["siblings"] = list(entry.siblings)
    if entry.degraded:
        body["degraded"] = True
    if session is not None:
        body["session"] = text_of(session.token)
    return body


class WriteKey(Fenced):
    store: StoreName
    key: Key
    consistency: Annotated[
        Consistency | None,
        "Defaults to strong. wait_for and durable=false need a weaker level",
        QUERY,
    ] = None
    wait_for: Annotated[
        Positive | None, "Respond once this many hosts have the write on disk", QUERY
    ] = None
    durable: Annotated[bool | None, "If false, respond before the write is on disk", QUERY] = None
    session: Token = None


class PutKey(WriteKey, kw_only=True):
    value: Annotated[Value, "JSON, or - to read it from standard input", BODY]
    version: Annotated[
        Count | None, "Write strongly, and only if the key has this version", QUERY
    ] = None


class StoreReceipt(Struct):
    asked: Consistency
    achieved: Consistency
    version: Version
    term: int | None
    index: int | None
    replicas: list[str]
    durable: bool
    epoch: int


class KeyDeleted(StoreReceipt):
    deleted: Annotated[bool, "False if the key had no value"]


def _receipt(receipt: Receipt) -> dict[str, Any]:
    return {
        **{name: getattr(receipt, name) for name in StoreReceipt.__struct_fields__},
        "version": receipt.version._asdict(),
        "replicas": list(receipt.replicas),
        "session": text_of(receipt.token),
    }


def _show_receipt(body: Any, args: object) -> str:
    return store_tables.receipt(body) + store_tables.session(body.get("session"))


async def _options(call: Call, request: WriteKey) -> dict[str, Any]:
    """Return the options of a write, without those for which the store's default applies."""
    given = {
        "consistency": request.consistency,
        "wait_for": request.wait_for,
        "durable": request.durable,
        "session": await _session(call, request.session),
        **call.change,
    }
    return {name: value for name, value in given.items() if value is not None}


WRITE_OPTIONS = (
    "--consistency",
    Argument("--wait-for", metavar="N"),
    Argument(
        "--from-memory:durable",
        action="store_const",
        const=False,
        help="return before the write is on disk",
    ),
    *FENCE_ARGUMENTS,
    "--request-id",
    SESSION_OPTION,
)


@Operation(
    "stores.put",
    f"PUT {KEY}",
    python="Store.put",
    client="store.change",
    command=Command(
        "store put",
        "store key",
        Argument("value", metavar="VALUE"),
        "--text",
        Argument("--if-version:version", metavar="N"),
        *WRITE_OPTIONS,
        show=_show_receipt,
    ),
    response=StoreReceipt,
    needs_majority=False,
)
async def put(call: Call, request: PutKey) -> dict[str, Any]:
    """Write a key of a store and return the receipt.

    `achieved` is the consistency level that the write reached. Returns 404 until a program has
    created the store with `host.store(name)`.
    """
    store, options = _store(call, request), await _options(call, request)
    with await fence_of(call, request, options):
        if request.version is None:
            return _receipt(await store.put(request.key, request.value, **options))
        if request.consistency not in (None, "strong"):
            raise UsageError("version= is for strong writes")
        session = options.get("session")
        key = request.key
        return _receipt(
            await store.cas(
                key, request.value, version=request.version, session=session, **call.change
            )
        )


@Operation(
    "stores.delete",
    f"DELETE {KEY}",
    python="Store.delete",
    client="store.change",
    command=Command("store del", "store key", *WRITE_OPTIONS, show=_show_receipt),
    response=KeyDeleted,
    needs_majority=False,
)
async def delete(call: Call, request: WriteKey) -> dict[str, Any]:
    """Delete a key of a store.

    A CRDT is reset. Deleting a missing key succeeds.
    """
    store, options = _store(call, request), await _options(call, request)
    with await fence_of(call, request, options):
        receipt = await store.delete(request.key, **options)
    return {**_receipt(receipt), "deleted": bool(receipt)}


class Promote(OneStore):
    key: Annotated[Word, "The key"]
    session: Token = None


@Operation(
    "stores.promote",
    "POST /v1/stores/{store}/promote",
    python="Store.promote",
    client="store.change",
    command=Command(
        "store promote",
        "store key --request-id",
        SESSION_OPTION,
        about="rewrite the contacted host's value of a key as a strong write",
        show=_show_receipt,
    ),
    response=StoreReceipt,
)
async def promote(call: Call, request: Promote) -> dict[str, Any]:
    """Rewrite this host's value of a key as a strong write.

    This fails if the key holds a CRDT or has unresolved concurrent values.
    """
    store, session = _store(call, request), await _session(call, request.session)
    receipt = await store.promote(
        request.key, session=session, timeout=call.timeout, request_id=call.valid_request_id
    )
    return _receipt(receipt)


# --- Conflicts ------------------------------------------------------------------------------------


class ListConflicts(OneStore):
    after: Annotated[
        str, "Only conflicts after this position; pass `next` of the previous page"
    ] = ""
    limit: Limit = LIST_ITEMS_MAX


class Resolved(Struct):
    store: str
    key: str
    resolver: str
    reason: str


class Conflict(Resolved):
    position: str
    at_ms: int
    winner: Value
    losers: list[Value]
    losers_more: bool


class Conflicts(Struct):
    conflicts: list[Conflict]
    next: str
    more: bool


@Operation(
    "stores.conflicts",
    "GET /v1/stores/{store}/conflicts",
    python="Store.conflicts",
    command=Command(
        "store conflicts",
        "store",
        Argument("--after", metavar="POSITION", help="only conflicts after this position"),
        "--limit",
        about="list the conflicting updates that the contacted host detected",
        show=lambda body, _: store_tables.conflicts(body),
    ),
    response=Conflicts,
    waits=False,
)
async def list_conflicts(call: Call, request: ListConflicts) -> dict[str, Any]:
    """List the conflicting updates that this host detected.

    Each has the winning value and up to 64 losers. Pass `next` as `after` to continue.
    """
    after = _bytes_of(request.after, "after")
    found = list[dict[str, Any]]()
    budget = PageBudget(request.limit + 1, LIST_BYTES_MAX)
    async for entry in _existing(call.host, request.store).conflicts(after=after, follow=False):
        losers = entry.losers[:LOSERS_SHOWN_MAX]
        more = len(entry.losers) > LOSERS_SHOWN_MAX
        found.append({**entry._asdict(), "losers": losers, "losers_more": more})
        if len(found) > request.limit or not budget.take(found[-1]):
            break  # The extra row shows that more follow.
    taken, more = fitting(found, request.limit)
    rows = [{**row, "position": text_of(row["position"])} for row in taken]
    return {
        "conflicts": rows,
        "next": rows[-1]["position"] if rows else request.after,
        "more": more,
    }
