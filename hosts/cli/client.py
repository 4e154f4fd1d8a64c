"""The command's client for the admin API, with failover between hosts.

A write goes to a second host only if the first certainly did not apply it, or if it has a request
ID. With several addresses, each host is first probed for readiness, so that a dead host does not
cause an unknown outcome. A follower's leader hint is followed once, and never from HTTPS to plain
HTTP, which would expose the token.
"""

import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import Any, Self, cast

from quorate.core.errors import LimitExceeded, UsageError
from quorate.hosts.cli.api_urls import base
from quorate.hosts.cli.api_urls import query as query_text
from quorate.hosts.cli.blocking import pause
from quorate.hosts.cli.http_request import (
    SILENCE_S,
    AdminAddress,
    Exchange,
    Request,
    believing,
    unreachable,
)
from quorate.hosts.cli.http_request import Problem as Problem
from quorate.hosts.settings.value_checks import refuse_credentials

SLACK_S = 1.0
"""How long the command waits for a response beyond the host's own deadline."""
PROBE_S = 1.0
"""A host that takes longer to answer the readiness probe is tried after the others."""
TIMEOUT_MAX_S = 3600
HEADER_BYTES_MAX = (16 << 10) - 64
"""A host answers a longer URL or header without a problem object, as another server would."""
FOLLOW_TRIES = 120
FOLLOW_AGAIN_S = 0.5


class AdminClient:
    """Sends requests to the admin APIs of a cluster. Its methods raise `Problem`.

    Use it as `async with AdminClient("a:7501,b:7501", token, timeout_s) as client`. `timeout_s`
    applies to each host that is tried. `ca` is the CA file for the hosts' certificates; None uses
    the system's trust store. The constructor raises `UsageError` for invalid arguments.
    """

    def __init__(
        self, addresses: str, token: str | None, timeout_s: float, ca: str | None = None
    ) -> None:
        self._places: list[AdminAddress] = []
        """The host that answered most recently comes first."""
        self._names: list[AdminAddress] = []
        """The `dns:` names. Each address of such a name is a separate host."""
        refuse_credentials(addresses, "invalid admin address")
        for text in addresses.replace(",", " ").split() or [""]:
            rest = text.rpartition("://")[2]
            many = rest.startswith("dns:") and rest.count(":") > 1
            url = base(text.replace("dns:", "", 1) if many else text, tls=ca is not None)
            (self._names if many else self._places).append(AdminAddress(url))
        if token is not None and not token.isprintable():
            raise UsageError("the token contains a newline or another control character")
        if not 0 < timeout_s <= TIMEOUT_MAX_S:
            raise UsageError(f"--timeout must be more than 0 and at most {TIMEOUT_MAX_S} seconds")
        self.timeout_s = timeout_s
        self._wait_s = timeout_s + SLACK_S
        self._tls = believing(ca) if ca is not None or "https://" in addresses else None
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        """Do nothing, because each request closes its own connection."""

    async def ask(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: Any = ...,
        headers: Mapping[str, str] | None = None,
        returned: Mapping[str, str] | None = None,
    ) -> Any:
        """Send a request and return the JSON response. A `body` of None is sent as JSON null.

        `returned` maps response headers to the keys under which they are added to the result.
        """
        text = "" if body is ... else json.dumps(body, ensure_ascii=False, separators=(",", ":"))
        data = text.encode(errors="backslashreplace") or None
        sent = {**(headers or {}), **({"Content-Type": "application/json"} if data else {})}
        request = Request(method, self._target(path, query or {}), sent, data)
        with await self._answered(request) as exchange:
            for header, key in (returned or {}).items():
                if header in exchange.headers:
                    exchange.value[key] = exchange.headers[header]
            return exchange.value

    @asynccontextmanager
    async def download(
        self, method: str, path: str, **query: object
    ) -> AsyncGenerator[tuple[Mapping[str, str], AsyncIterator[bytes]]]:
        """Yield the headers and the chunks of a long response.

        The response must start before the deadline. It may then continue for as long as data
        arrives.
        """
        request = Request(method, self._target(path, query), {}, in_pieces=True)
        with await self._answered(request) as exchange:
            yield exchange.headers, exchange.pieces(max(SILENCE_S, self._wait_s))

    async def follow(
        self, path: str, *, on_break: Callable[[Problem], object] | None = None, **query: object
    ) -> AsyncIterator[tuple[str, Any]]:
        """Yield (kind, data) for each server-sent event, up to and including `end`.

        A broken stream resumes after its last event, on any host. Reconnection is attempted for
        about a minute, or indefinitely if `on_break` is given. That hook is not called for a stream
        that its host has ended cleanly, unless no host then continues it.
        """
        behind: dict[str, str] = {}
        tries = 1
        while True:
            try:
                request = Request("GET", self._target(path, query), behind, in_pieces=True)
                with await self._answered(request) as exchange:
                    async for event in exchange.events():
                        kind = event.get("event")
                        data = json.loads(event.get("data", "null"))
                        if kind == "problem":
                            raise Problem(data)
                        if "id" in event:
                            behind = {"Last-Event-ID": event["id"]}
                            tries = FOLLOW_TRIES
                        if kind is not None:
                            yield kind, data
                        if kind == "end":
                            return
                    # A stopping host ends its streams cleanly, and a broken one has raised above.
                    if on_break is None or not behind:
                        raise unreachable(exchange.place, "the stream ended early", sent=False)
            except Problem as problem:
                gone = not problem.status or _is(problem, "stopped")
                if on_break is not None and behind and problem.unavailable:
                    if tries == FOLLOW_TRIES:
                        on_break(problem)
                elif tries <= 1 or not gone:
                    raise
                tries -= 1
            await pause(FOLLOW_AGAIN_S)

    async def _lacks_route(self, place: AdminAddress, request: Request, problem: Problem) -> bool:
        """Return whether a request failed because the host has no such route."""
        if _is(problem, "not-found"):
            # A missing key has the same status and type, but its route answers OPTIONS with 405.
            try:
                probe = Request("OPTIONS", request.target, self._headers)
                (await self._begun(place, probe, self._wait_s)).close()
            except Problem as answer:
                return _is(answer, "not-found")
        return problem.status == 405

    def _target(self, path: str, query: Mapping[str, object]) -> str:
        return path + query_text({**query, "timeout": f"{self.timeout_s:g}"})

    # --- Host selection ---------------------------------------------------------------------------

    async def _answered(self, request: Request) -> Exchange:
        """Return the exchange with the first host that handles the request successfully."""
        for text in (request.target, *request.headers.values()):
            if len(text.encode(errors="replace")) > HEADER_BYTES_MAX:
                raise LimitExceeded(f"a key, name or option is too long: {text[:60]!r}...")
        for name, text in request.headers.items():
            if not text.isprintable():
                raise UsageError(
                    f"{text!r:.60} contains a control character, so it cannot be sent as {name}"
                )
        request = request._replace(headers={**self._headers, **request.headers})
        failed: dict[AdminAddress, Problem] = {}
        doubt: Problem | None = None
        async with aclosing(self._living(failed)) as places:
            async for place in places:
                try:
                    exchange = await self._there_or_at_leader(place, request)
                except Problem as problem:
                    if await self._lacks_route(place, request, problem):
                        route = f"{request.method} {request.target.partition('?')[0]}"
                        detail = f"the host does not serve {route}: is its release older?"
                        failed[place] = Problem({**problem.body, "detail": detail})
                        continue
                    # A rejection here does not rule out an earlier attempt.
                    if not problem.unavailable and problem.status != 401:
                        raise doubt or problem from None
                    failed[place] = problem
                    if request.method != "GET" and problem.outcome != "not_applied":
                        if "Idempotency-Key" not in request.headers:
                            raise
                        doubt = problem
                else:
                    self._places.sort(key=place.__ne__)
                    return exchange
        raise doubt or _of_all(failed)

    async def _living(self, failed: dict[AdminAddress, Problem]) -> AsyncGenerator[AdminAddress]:
        """Yield ready hosts, then live ones, then slow ones. Record dead hosts in `failed`."""
        places = list(self._places)
        for name in self._names:
            try:
                places += await name.each(self.timeout_s)
            except Problem as problem:
                failed[name] = problem
        if len(places) == 1:
            yield places[0]
            return
        for wait_s in (PROBE_S, self._wait_s):
            unready = list[AdminAddress]()
            silent = list[AdminAddress]()
            for place in places:
                problem = await self._probe(place, wait_s)
                if problem is None:
                    yield place
                elif problem.status:
                    unready.append(place)
                else:
                    failed[place] = problem
                    silent.append(place)
            for place in unready:
                yield place
            places = silent

    async def _probe(self, place: AdminAddress, wait_s: float) -> Problem | None:
        """Return why the host is not ready, or None if it is."""
        try:
            (await self._begun(place, Request("GET", "/readyz", {}), wait_s)).close()
        except Problem as problem:
            return problem
        return None

    async def _there_or_at_leader(self, place: AdminAddress, request: Request) -> Exchange:
        try:
            return await self._begun(place, request, self._wait_s)
        except Problem as problem:
            leader = _other_leader(place, problem)
            if leader is None:
                raise
        return await self._begun(leader, request, self._wait_s)

    async def _begun(self, place: AdminAddress, request: Request, wait_s: float) -> Exchange:
        exchange = Exchange(place, request, self._tls)
        try:
            await exchange.begin(wait_s)
        except BaseException:
            exchange.close()
            raise
        return exchange


def _is(problem: Problem, kind: str) -> bool:
    return problem.body.get("type") == f"urn:quorate:problem:{kind}"


def _other_leader(asked: AdminAddress, problem: Problem) -> AdminAddress | None:
    """Return the leader to try instead, if `problem` is a `not-leader` error that names one."""
    hint = cast("dict[str, Any]", problem.body.get("leader") or {})
    if not _is(problem, "not-leader") or not hint.get("admin") or problem.outcome != "not_applied":
        return None
    leader = base(hint["admin"])
    in_clear = asked.url.startswith("https") and not leader.startswith("https")
    return None if leader == asked.url or in_clear else AdminAddress(leader)


def _of_all(failed: Mapping[AdminAddress, Problem]) -> Problem:
    """Combine the failures of all hosts into one problem, preferring a live host's error type."""
    # A host that is down may have the route that the others lack.
    first = max(failed.values(), key=lambda why: (why.unavailable, bool(why.status)))
    reasons = (f"{at}: {why}" if why.status else str(why) for at, why in failed.items())
    return first if len(failed) == 1 else Problem({**first.body, "detail": "; ".join(reasons)})
