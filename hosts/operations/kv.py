"""The key-value store. The operations mirror `host.kv`.

`hosts/server/kv.py` adds the entity tags and conditional headers of HTTP.
"""

import json
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from msgspec import UNSET, Struct, UnsetType, structs

from quorate.core.errors import CompareFailed, NotFound, UsageError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fencing import FENCE_ARGUMENTS, Fenced, fence_of
from quorate.hosts.operations.fields import (
    BODY,
    LIST_ITEMS_MAX,
    QUERY,
    RAW,
    Count,
    Header,
    LeaseId,
    Limit,
    Seconds,
    Value,
)
from quorate.hosts.operations.operation import EVENTS, Argument, Command, Operation
from quorate.hosts.operations.pagination import Page, cursor, fitting
lazy from quorate.core.coordination import txn
lazy from quorate.core.coordination.kv import distinct, record_of, records_of
lazy from quorate.core.group import large_values
lazy from quorate.core.machine.large_values import size_of
lazy from quorate.core.machine.machine import Machine
lazy from quorate.hosts.operations.formatting import tables

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorate.core.coordination import kv
    from quorate.core.machine.records import KvRecord

SECTION = "Keys, names and locks"
KEY = "/v1/kv/{key+}"
TTL = "/v1/ttl/{key+}"
ROW_FIELDS_BYTES: Final = 51
"""What the numbers and the framing of a record add to the size of a page."""

Key = Annotated[str, "The key, which may contain slashes"]
Prefix = Annotated[str, "Only keys that start with this"]
Level = Annotated[
    Literal["linearizable", "local"], "A local read returns immediately but may be stale"
]
IfVersion = Annotated[Count | None, "Only if the key has this version (0: only if absent)", QUERY]
IfRevision = Annotated[Count | None, "Only if the key's last revision is this", QUERY]
IfMatch = Annotated[
    str | None,
    "Only if the key's ETag is one of these; with *, only if the key exists",
    Header("If-Match"),
]
IfNoneMatch = Annotated[
    str | None,
    "Only if the key's ETag is none of these; with *, only if the key is absent",
    Header("If-None-Match"),
]


class OneKey(Struct):
    key: Key


class GetKey(OneKey):
    level: Level = "linearizable"
    if_match: IfMatch = None
    if_none_match: IfNoneMatch = None


class WriteKey(Fenced):
    key: Key


class PutKey(WriteKey):
    value: Annotated[Value, BODY, RAW]
    ttl: Annotated[Seconds | None, "Delete the key after this many seconds", QUERY] = None
    version: IfVersion = None
    revision: IfRevision = None
    if_match: IfMatch = None
    if_none_match: IfNoneMatch = None


class DeleteKey(WriteKey):
    version: IfVersion = None
    revision: IfRevision = None
    if_match: IfMatch = None
    if_none_match: IfNoneMatch = None


class Record(Struct):
    key: str
    value: Value
    version: int
    revision: int
    created_revision: int
    lease: LeaseId | UnsetType = UNSET
    level: str | UnsetType = UNSET
    host: str | UnsetType = UNSET


class Receipt(Struct):
    key: str
    revision: int
    term: int
    index: int


# --- What the transports share --------------------------------------------------------------------


class Conditions(Struct, frozen=True):
    """The preconditions of a write. `version=0` or `revision=0` requires an absent key."""

    version: int | None
    revision: int | None
    not_revisions: tuple[int, ...] = ()
    """Revisions that the key must not have. Including 0 requires the key to exist."""

    def __str__(self) -> str:
        if self.not_revisions:
            return "a state that meets the conditions"
        numbers = {"version": self.version, "revision": self.revision}
        return ", ".join(f"{name} {one}" for name, one in numbers.items() if one is not None)


class Conflict(Struct, frozen=True):
    """A failed condition, with the current record, which saves the caller another request."""

    key: str
    wanted: str
    present: Record | None

    def __str__(self) -> str:
        record = self.present
        found = f"version {record.version}, revision {record.revision}" if record else "no such key"
        return f"{self.key!r}: wanted {self.wanted}, found {found}"


def shown(record: kv.Record) -> Record:
    lease = str(record.lease) if record.lease else UNSET
    return Record(
        record.key, record.value, record.version, record.revision, record.created_revision, lease
    )


async def read(call: Call, request: GetKey) -> Record:
    """Return a key's record. Raises `NotFound`."""
    found = await call.host.kv.get_record(request.key, level=request.level, timeout=call.timeout)
    if found is None:
        raise NotFound(f"no key {request.key!r}")
    return shown(found)


def with_source(record: Record, call: Call, request: GetKey) -> Record:
    """Return a record with the level at which it was read and the host that read it."""
    return structs.replace(record, level=request.level, host=call.host.id)


async def write(call: Call, request: PutKey | DeleteKey, wanted: Conditions) -> Receipt | Conflict:
    """Write or delete a key if the conditions hold."""
    store, key = call.host.kv, request.key
    with await fence_of(call, request):
        if wanted != Conditions(None, None):
            done = await _write_if(call, request, wanted)
        elif isinstance(request, PutKey):
            done = await store.put(key, request.value, ttl=request.ttl, **call.change)
        else:
            done = await store.delete(key, **call.change)
    if done is None:
        found = await store.get_record(key, level="local", timeout=call.timeout)
        return Conflict(key, str(wanted), None if found is None else shown(found))
    return Receipt(key, done.revision, done.term, done.index)


async def _write_if(
    call: Call, request: PutKey | DeleteKey, wanted: Conditions
) -> kv.Receipt | None:
    key = request.key
    conditions = [txn.revision(key) != other for other in wanted.not_revisions]
    if wanted.version is not None:
        conditions.append(txn.version(key) == wanted.version)
    if wanted.revision is not None:
        conditions.append(txn.revision(key) == wanted.revision)
    if isinstance(request, PutKey):
        then = txn.Then(txn.put(key, request.value, ttl=request.ttl))
    else:
        then = txn.Then(txn.delete(key))
    done = await call.host.kv.txn(txn.If(*conditions), then, **call.change)
    return done.receipt if done.succeeded else None


# --- Operations -----------------------------------------------------------------------------------


def _refuse_tags(request: GetKey | PutKey | DeleteKey) -> None:
    if request.if_match is not None or request.if_none_match is not None:
        raise UsageError("if_match and if_none_match exist only over HTTP: use the key's revision")


async def _write_or_raise(call: Call, request: PutKey | DeleteKey) -> Receipt:
    _refuse_tags(request)
    result = await write(call, request, Conditions(request.version, request.revision))
    if isinstance(result, Conflict):
        raise CompareFailed(str(result), result.present.version if result.present else 0)
    return result


@Operation(
    "kv.get",
    f"GET {KEY}",
    python="KV.get_record",
    client="group.read",
    command=Command(
        "kv get",
        "key --level",
        show=lambda body, _: json.dumps(body["value"], ensure_ascii=False, indent=2),
    ),
    statuses=(200, 304),
    http="kv:get",
)
async def get(call: Call, request: GetKey) -> Record:
    """Read a key.

    The response has its `value`, `version` and `revision`, and the `ETag` is the revision. Returns
    404 if the key does not exist.
    """
    _refuse_tags(request)
    return with_source(await read(call, request), call, request)


IF_ARGUMENTS = (
    Argument("--if-version:version", metavar="N"),
    Argument("--if-revision:revision", metavar="N"),
)
IF_ABSENT = Argument(
    "--if-absent:version", action="store_const", const=0, help="only if the key does not exist"
)
RECEIPT_TEXT = "revision {revision}  term {term}  index {index}"


@Operation(
    "kv.put",
    f"PUT {KEY}",
    python="KV.put",
    client="group.propose",
    command=Command(
        "kv put",
        "key",
        Argument("value", metavar="VALUE", help="JSON, or - to read it from standard input"),
        "--text",
        Argument("--ttl", metavar="SECONDS"),
        (*IF_ARGUMENTS, IF_ABSENT),
        *FENCE_ARGUMENTS,
        "--request-id",
        about="write a key",
        show=RECEIPT_TEXT,
    ),
    http="kv:write",
)
async def put(call: Call, request: PutKey) -> Receipt:
    """Write a key.

    The body is the value as JSON, or as bytes with the type `application/octet-stream`. `version=0`
    requires that the key does not exist. A failed condition returns 412, with the current record in
    `present`.
    """
    return await _write_or_raise(call, request)


@Operation(
    "kv.delete",
    f"DELETE {KEY}",
    python="KV.delete",
    client="group.propose",
    command=Command(
        "kv del",
        "key",
        IF_ARGUMENTS,
        *FENCE_ARGUMENTS,
        "--request-id",
        about="delete a key",
        show=RECEIPT_TEXT,
    ),
    http="kv:write",
)
async def delete(call: Call, request: DeleteKey) -> Receipt:
    """Delete a key if the conditions hold.

    Without a condition, deleting a missing key succeeds. A failed condition returns 412.
    """
    return await _write_or_raise(call, request)


class KeyTtl(Struct):
    key: str
    ttl: float | None


@Operation(
    "kv.ttl",
    f"GET {TTL}",
    python="KV.ttl",
    client="group.read",
    command=Command("kv ttl", show=lambda body, _: json.dumps(body["ttl"])),
)
async def get_ttl(call: Call, request: OneKey) -> KeyTtl:
    """Read the seconds until a key expires.

    `ttl` is null if the key has no TTL. Returns 404 if the key does not exist.
    """
    return KeyTtl(request.key, await call.host.kv.ttl(request.key, timeout=call.timeout))


class ExtendKey(WriteKey):
    ttl: Annotated[Seconds, "Seconds from now at which the key is deleted"]


@Operation(
    "kv.extend",
    f"POST {TTL}",
    python="KV.extend",
    client="group.propose",
    command=Command("kv extend", "key ttl --request-id", *FENCE_ARGUMENTS, show=RECEIPT_TEXT),
)
async def extend(call: Call, request: ExtendKey) -> Receipt:
    """Postpone a key's expiry without rewriting the key.

    A later expiry is kept. Returns 404 if the key does not exist, and 409 if it has no TTL.
    """
    with await fence_of(call, request):
        done = await call.host.kv.extend(request.key, request.ttl, **call.change)
    return Receipt(request.key, done.revision, done.term, done.index)


class ListKeys(Struct):
    prefix: Prefix = ""
    after: Annotated[str, "Only keys after this one; pass the last key of the previous page"] = ""
    limit: Limit = LIST_ITEMS_MAX
    reverse: Annotated[bool, "List in descending order; `after` then selects lower keys"] = False
    level: Level = "linearizable"


class Records(Page):
    records: list[Record]


def _show_records(body: Any, args: object) -> str:
    records = body["records"]
    return tables.records(records) + tables.more(body["more"] and records[-1]["key"])


@Operation(
    "kv.list",
    "GET /v1/kv",
    python="KV.range",
    client="group.read",
    command=Command(
        "kv list",
        "prefix?",
        Argument("--after", metavar="KEY"),
        "--limit --reverse --level",
        show=_show_records,
    ),
)
async def list_keys(call: Call, request: ListKeys) -> Records:
    """List the keys with a prefix, in order.

    Each page is read at one revision, and includes the values.
    """

    def row_bytes(row: KvRecord) -> int:
        return len(row.key.encode()) + size_of(row.value) + ROW_FIELDS_BYTES

    def read_page(machine: Machine) -> tuple[Sequence[KvRecord], bool]:
        step = request.limit + 1
        if request.reverse:
            stop = request.after or None
            found = machine.kv_rows_reverse(request.prefix, "", stop=stop, step=step)
        else:
            start = request.after + "\0" if request.after else ""
            found = machine.kv_rows(request.prefix, "", start=start, step=step)
        return fitting(found, request.limit, row_bytes)

    group = call.host.runtime.group
    page = await group.read(request.level, call.timeout, read_page)
    (_, more), rows = await group.large.current(page, lambda page: page[0], call.timeout, read_page)
    records = list(map(shown, records_of(rows)))
    return Records(records, **cursor(records[-1].key if more else None))


class GetKeys(Struct):
    keys: Annotated[list[str], "The keys. In a query, repeat the parameter for each"]
    level: Level = "linearizable"


class Found(Struct):
    records: list[Record]


@Operation(
    "kv.get_many",
    "GET /v1/kv:get-many",
    python="KV.get_many",
    client="group.read",
    command=Command(
        "kv get-many",
        Argument("keys", nargs="+", metavar="KEY", help="the keys to read"),
        "--level",
        prepare=lambda args: {"keys": args.keys},
        show=lambda body, _: tables.records(body["records"]),
    ),
)
async def get_many(call: Call, request: GetKeys) -> Found:
    """Read several keys at one revision.

    The response has the records of the keys that exist, in the order of the request. A request
    has at most 1,000 keys, and its URL at most 16 KiB.
    """
    group, args = call.host.runtime.group, (distinct(request.keys), "")
    found = await group.read(request.level, call.timeout, Machine.kv_many, *args)
    _, rows = await group.large.current(
        found, large_values.all_fitting, call.timeout, Machine.kv_many, *args
    )
    return Found([shown(record_of(row)) for row in rows])


class WatchKeys(Struct):
    prefix: Prefix = ""
    from_revision: Annotated[Count | None, "Start at this revision. Defaults to now"] = None
    last_event_id: Annotated[str | None, "Resume after this event", Header("Last-Event-ID")] = None


class Change(Struct):
    key: str
    revision: int
    value: Value = UNSET
    version: int | UnsetType = UNSET
    expired: bool | UnsetType = UNSET


watch = Operation(
    "kv.watch",
    "GET /v1/watch",
    about="""Stream the changes under a prefix as server-sent events.

    The events are `put` and `delete`, which has `expired` if its TTL or lease ran out. To resume on
    any host, send the last ID as `Last-Event-ID`.
    """,
    python="KV.watch",
    client="group.watch",
    command=Command(
        "kv watch",
        "prefix?",
        Argument("--from-revision", metavar="N"),
        Argument("--count", type=int, metavar="N", help="stop after N events"),
        about="print every change under a prefix, resuming after failures",
        run="watch:watch_keys",
    ),
    request=WatchKeys,
    http="streams:watch_keys",
    content_type=EVENTS,
    events={"put": Change, "delete": Change},
    stream=True,
    reads_timeout=False,
    waits=False,
    tag="watch",
)
