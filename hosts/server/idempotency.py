"""Refuses a request whose `Idempotency-Key` was used for a different request (status 422).

The handlers deduplicate repeated requests. This check runs before them, so that a request with
different contents is not mistaken for a retry.
"""

import json
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from hashlib import blake2b
from itertools import count
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from aiohttp import web

from quorate.core.errors import NotCommitted, NotFound, OutcomeUnknown, Unavailable, UsageError
from quorate.core.group.idempotency import check_request_id, key_of
from quorate.core.group.request_id_expiry import KEPT_S
from quorate.core.machine.limits import REQUESTS_BYTES_MAX
from quorate.hosts.operations.json_values import parse
from quorate.hosts.operations.operation import WAITING, Operation
from quorate.hosts.operations.problems import plain
from quorate.hosts.server import parsing
from quorate.hosts.server.request import Request
from quorate.hosts.server.responses import refuse

if TYPE_CHECKING:
    from quorate.core.group.group import Group


# --------------------------------------------------------------------------------------------------
# Remembers which request an `Idempotency-Key` was first used for.
#
# A fingerprint is stored in the Raft group as the answer of a request ID of its own, so every host
# sees it and it expires with the other request IDs. The host also keeps it in memory, for requests
# that are served while no majority can be reached.

REMEMBERED_MAX_KEYS: Final = 100_000
RELEASES_MAX_TIMES: Final = 32
"""After this many invalid requests under one key, the key stays bound to the last of them."""
OPTIONAL_WAIT_S: Final = 0.5
"""How long a request that needs no majority waits for the group to store its fingerprint."""
GROUP_BYTES_MAX: Final = REQUESTS_BYTES_MAX // 2
"""Fingerprints must leave room for the request IDs that make writes idempotent."""


@dataclass(frozen=True, slots=True)
class Claim:
    """The result of binding a key to a request."""

    scope: str
    key: str
    matches: bool
    """False if the key is bound to a different request."""
    is_first: bool
    """Whether this request made the binding."""
    record: str | None = None
    """The name of the binding in the group; None if only this host has it."""


class Fingerprints:
    """The bindings of one admin server. `group` returns the Raft group of its host."""

    def __init__(self, group: Callable[[], Group]) -> None:
        self._group = group
        self._remembered = OrderedDict[bytes, tuple[bytes, float]]()

    async def claim(
        self, scope: str, key: str, fingerprint: bytes, timeout_s: float, *, needs_majority: bool
    ) -> Claim:
        """Bind `key` to `fingerprint` unless it is bound already.

        Args:
            scope: The resource within which the key is unique.
            key: A valid `Idempotency-Key`.
            fingerprint: The digests of the request (see `fingerprint`).
            timeout_s: Seconds to wait for the group.
            needs_majority: If false, this host decides alone when the group does not answer.

        Returns:
            Whether the request matches the binding, and whether it created the binding.

        Raises:
            NotCommitted: The group is needed and did not answer. The request was not started.
        """
        record, is_first = None, False
        group = self._group()
        kept = group.once.known_first(_open_record(group, scope, key), key)
        may_ask = _has_room(group) and (needs_majority or _is_reachable(group))
        if may_ask and _matches(self._recall(scope, key) or fingerprint, fingerprint):
            exact, timeless = fingerprint[:FINGERPRINT_BYTES], fingerprint[FINGERPRINT_BYTES:]
            own: list[object] = [exact, group.new_id(), *([timeless] if timeless else [])]
            wait_s = timeout_s if needs_majority else min(timeout_s / 2, OPTIONAL_WAIT_S)
            with suppress(*(() if needs_majority else (Unavailable,))):
                record, kept = await _store(group, scope, key, own, wait_s)
                is_first = kept == own and self._recall(scope, key) is None
        known = self._recall(scope, key) if kept is None else b"".join([kept[0], *kept[2:]])
        if known is None:
            known, is_first = fingerprint, True
            self._remember(scope, key, fingerprint)
        return Claim(scope, key, _matches(known, fingerprint), is_first, record)

    async def release(self, claim: Claim) -> None:
        """Free the key of a request that was invalid, so that a corrected request may use it."""
        if not claim.is_first:
            return
        self._remembered.pop(key_of(claim.scope, claim.key), None)
        if claim.record is not None and claim.record != _record(claim.scope, RELEASES_MAX_TIMES):
            with suppress(Unavailable):  # The key stays bound, which is safe.
                once = self._group().once
                await once.first(_released(claim.record), claim.key, True, OPTIONAL_WAIT_S)

    def _recall(self, scope: str, key: str) -> bytes | None:
        fingerprint, until = self._remembered.get(key_of(scope, key), (None, 0.0))
        return fingerprint if monotonic() < until else None

    def _remember(self, scope: str, key: str, fingerprint: bytes) -> None:
        self._remembered[key_of(scope, key)] = (fingerprint, monotonic() + KEPT_S)
        if len(self._remembered) > REMEMBERED_MAX_KEYS:
            self._remembered.popitem(last=False)


def _matches(first: bytes, second: bytes) -> bool:
    """Return whether two requests are equal with their times, or without them."""
    exact, timeless = slice(FINGERPRINT_BYTES), slice(-FINGERPRINT_BYTES, None)
    return first[exact] == second[exact] or first[timeless] == second[timeless]


async def _store(
    group: Group, scope: str, key: str, own: list[object], timeout_s: float
) -> tuple[str, list[bytes]]:
    """Return the name of the binding that is in force, and what the first request stored in it."""
    until = group.clock.monotonic() + timeout_s
    while True:  # Repeats only if this host had not yet applied a release.
        name = _open_record(group, scope, key)
        try:
            kept = await group.once.first(name, key, own, max(0.0, until - group.clock.monotonic()))
        except OutcomeUnknown as error:
            text = f"the Idempotency-Key could not be recorded, so nothing was done; retry: {error}"
            raise NotCommitted(text) from error
        if not group.once.is_done(_released(name), key):
            return name, kept


def _open_record(group: Group, scope: str, key: str) -> str:
    """A request ID cannot be deleted, so a released binding is followed by one with a new name."""
    names = (_record(scope, number) for number in count())
    return next(name for name in names if not group.once.is_done(_released(name), key))


def _record(scope: str, number: int) -> str:
    return f"http\0{number}\0{scope}"


def _released(record: str) -> str:
    return f"released\0{record}"


def _has_room(group: Group) -> bool:
    """Whether the group has room for a fingerprint."""
    return group.machine.requests_size_bytes < GROUP_BYTES_MAX


def _is_reachable(group: Group) -> bool:
    return group.quorum_reachable and group.leader is not None


# --------------------------------------------------------------------------------------------------
# Refuses a request whose `Idempotency-Key` was used for a different request (status 422).

FINGERPRINTS: web.AppKey[Fingerprints] = web.AppKey("fingerprints")
FINGERPRINT_BYTES: Final = 16
CONDITIONS: Final = ("If-Match", "If-None-Match")
TIMES_IN_QUERY: Final = {"kv.put": ("ttl",)}
TIMES_IN_BODY: Final = {
    "kv.extend": ("ttl",),
    "kv.txn": ("ttl",),
    "leases.grant": ("ttl",),
    "queues.put": ("delay", "expires"),
    "queues.put_many": ("delay", "expires"),
    "runs.start": ("delay",),
}
"""The fields that count from the request, so that a repeat may compute them anew."""


async def checked(
    operation: Operation,
    handler: Callable[[Request], Awaitable[web.StreamResponse]],
    key: str,
    request: Request,
) -> web.StreamResponse:
    """Run `handler`, unless the request's key is bound to a different request.

    Raises:
        QuorateError: What the handler raises, or the key could not be recorded.
    """
    try:
        check_request_id(key)
    except UsageError:  # Each handler refuses or ignores an invalid key.
        return await handler(request)
    fingerprints, digest = request.app[FINGERPRINTS], await fingerprint(request, operation)
    claims: list[Claim] = []
    timeout_s, began = request.timeout_s, monotonic()
    for scope in _scopes(request, operation):
        claim = await fingerprints.claim(
            scope, key, digest, timeout_s, needs_majority=operation.needs_majority
        )
        if not claim.matches:
            await _release(fingerprints, claims)
            detail = (
                f"Idempotency-Key {key!r:.80} was already used for a different request, and "
                "nothing was done: repeat the first request unchanged, or use a new key"
            )
            return refuse(plain(422, "IdempotencyKeyReused", detail))
        claims.append(claim)
    request.timeout_s = max(began + timeout_s - monotonic(), timeout_s / 10)
    try:
        return await handler(request)
    except (UsageError, NotFound) as error:
        if error.outcome == "not_applied":
            await _release(fingerprints, claims)
        raise


async def fingerprint(request: Request, operation: Operation) -> bytes:
    """Return a digest of the request, ignoring its wait options, encoding and JSON layout.

    If the request has times, a digest without them follows. 0.5.0 compares only the first.
    """
    body = timeless_body = await parsing.body(request) if operation.has_body else b""
    is_raw = parsing.is_raw(request)
    if operation.has_body and not is_raw:
        with suppress(UsageError, RecursionError):  # The handler reports malformed JSON.
            fields = parse(body or b"{}")
            body = timeless_body = json.dumps(fields, sort_keys=True).encode()
            if times := TIMES_IN_BODY.get(operation.name):
                timeless_body = json.dumps(_without(times, fields), sort_keys=True).encode()
    query = sorted(pair for pair in request.query.items() if pair[0] not in WAITING)
    times = TIMES_IN_QUERY.get(operation.name, ())
    timeless_query = [pair for pair in query if pair[0] not in times]
    conditions = [request.headers.getall(name, []) for name in CONDITIONS]

    def digest(query: object, body: bytes) -> bytes:
        head = json.dumps([request.method, request.path, query, conditions, is_raw and bool(body)])
        return blake2b(head.encode() + body, digest_size=FINGERPRINT_BYTES).digest()

    has_times = (timeless_query, timeless_body) != (query, body)
    return digest(query, body) + (digest(timeless_query, timeless_body) if has_times else b"")


def _without(times: tuple[str, ...], fields: Any, branches: Any = ("then", "else")) -> Any:
    """Remove fields from a JSON object, and from the steps of its branches."""
    if fields.__class__ is not dict:
        return fields
    kept = {name: value for name, value in fields.items() if name not in times}
    for name in branches:
        if kept.get(name).__class__ is list:
            kept[name] = [_without(times, step, ()) for step in kept[name]]
    return kept


def _scopes(request: Request, operation: Operation) -> list[str]:
    """Return the key's scopes: its path and, for a conditional write, all transactions."""
    scopes = [json.dumps([request.path, *request.match_info.values()])]
    given = {*request.query, *(name for name in CONDITIONS if name in request.headers)}
    if operation.conditional and given - WAITING:
        scopes.append("transaction")
    return scopes


async def _release(fingerprints: Fingerprints, claims: list[Claim]) -> None:
    for claim in claims:
        await fingerprints.release(claim)
