"""Refuses a request whose `Idempotency-Key` was used for a different request (status 422).

The handlers deduplicate repeated requests. This check runs before them, so that a request with
different contents is not mistaken for a retry.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from hashlib import blake2b
from time import monotonic
from typing import Final

from aiohttp import web

from quorate.core.errors import NotFound, UsageError
from quorate.core.group.idempotency import check_request_id
from quorate.hosts.admin import parsing
from quorate.hosts.admin.fingerprints import Claim, Fingerprints
from quorate.hosts.admin.json_values import parse
from quorate.hosts.admin.problems import plain
from quorate.hosts.admin.responses import refuse
from quorate.hosts.api.operation import WAITING, Operation

FINGERPRINTS: web.AppKey[Fingerprints] = web.AppKey("fingerprints")
FINGERPRINT_BYTES: Final = 16
CONDITIONS: Final = ("If-Match", "If-None-Match")


async def checked(
    request: web.Request,
    operation: Operation,
    handler: Callable[[web.Request], Awaitable[web.StreamResponse]],
) -> web.StreamResponse:
    """Run `handler`, unless the request's key is bound to a different request.

    Raises:
        QuorateError: What the handler raises, or the key could not be recorded.
    """
    key = parsing.request_id(request)
    if key is None or not operation.compares_requests:
        return await handler(request)
    try:
        check_request_id(key)
    except UsageError:  # Each handler refuses or ignores an invalid key.
        return await handler(request)
    fingerprints, digest = request.app[FINGERPRINTS], await fingerprint(request, operation)
    claims: list[Claim] = []
    timeout_s, began = parsing.timeout_s(request), monotonic()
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
    request[parsing.SPENT_S] = monotonic() - began
    try:
        return await handler(request)
    except (UsageError, NotFound) as error:
        if error.outcome == "not_applied":
            await _release(fingerprints, claims)
        raise


async def fingerprint(request: web.Request, operation: Operation) -> bytes:
    """Return a digest of the request, ignoring its wait options, encoding and JSON layout."""
    body = await parsing.body(request) if operation.has_body else b""
    is_raw = parsing.is_raw(request)
    if operation.has_body and not is_raw:
        with suppress(UsageError, RecursionError):  # The handler reports malformed JSON.
            body = json.dumps(parse(body or b"{}"), sort_keys=True).encode()
    query = sorted(pair for pair in request.query.items() if pair[0] not in WAITING)
    conditions = [request.headers.getall(name, []) for name in CONDITIONS]
    head = json.dumps([request.method, request.path, query, conditions, is_raw and bool(body)])
    return blake2b(head.encode() + body, digest_size=FINGERPRINT_BYTES).digest()


def _scopes(request: web.Request, operation: Operation) -> list[str]:
    """Return the key's scopes: its path and, for a conditional write, all transactions."""
    scopes = [json.dumps([request.path, *request.match_info.values()])]
    given = {*request.query, *(name for name in CONDITIONS if name in request.headers)}
    if operation.conditional and given - WAITING:
        scopes.append("transaction")
    return scopes


async def _release(fingerprints: Fingerprints, claims: list[Claim]) -> None:
    for claim in claims:
        await fingerprints.release(claim)
