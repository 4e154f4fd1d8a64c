"""The admin APIs of a cluster as the command sees them: which host is asked, and which one next.

The law of this file: a change goes to a second host only if the first certainly did not apply it,
or if it has a request id that both understand. So that a dead host leaves no doubt, each of several
is first asked whether it is ready. A host that does not lead is followed once to the leader it
names; never from HTTPS to clear text, which would show the token.
"""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import Any, Self, cast

from quorate.core.errors import UsageError
from quorate.hosts.cli.exchange import SILENCE_S, Exchange, Place, Request, believing, unreachable
from quorate.hosts.cli.exchange import Problem as Problem
from quorate.hosts.cli.paths import base
from quorate.hosts.cli.paths import query as query_text
from quorate.hosts.cli.waits import pause

SLACK_S = 1.0
"""How much longer than the host's own deadline the command waits for its answer."""
PROBE_S = 1.0
"""Who takes longer to say that it is ready comes after the others."""
TIMEOUT_MAX_S = 3600
FOLLOW_TRIES = 120
FOLLOW_AGAIN_S = 0.5


class AdminClient:
    """Use it as `async with AdminClient("a:7501,b:7501", token, timeout_s) as client`.

    `timeout_s`: for each host that is asked. `ca`: the file of who signed their certificates; None:
    whom this machine believes. Raises `UsageError`; its methods raise `Problem`."""

    def __init__(
        self, addresses: str, token: str | None, timeout_s: float, ca: str | None = None
    ) -> None:
        self._places: list[Place] = []
        """The one that answered last is the first."""
        self._names: list[Place] = []
        """Those of `dns:`, each of whose addresses is another host."""
        for text in addresses.replace(",", " ").split() or [""]:
            rest = text.rpartition("://")[2]
            many = rest.startswith("dns:") and rest.count(":") > 1
            url = base(text.replace("dns:", "", 1) if many else text, tls=ca is not None)
            (self._names if many else self._places).append(Place(url))
        if token is not None and not token.isprintable():
            raise UsageError("the token has a line end or another control character in it")
        if not 0 < timeout_s <= TIMEOUT_MAX_S:
            raise UsageError(f"--timeout is more than 0 and at most {TIMEOUT_MAX_S} seconds")
        self.timeout_s = timeout_s
        self._tls = believing(ca) if ca is not None or "https://" in addresses else None
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._know_ids: set[Place] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        """No connection outlives its request."""

    async def ask(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: Any = ...,
        headers: Mapping[str, str] | None = None,
    ) -> Any:
        """The JSON answer of `method path`. A `body` of None is JSON's null."""
        answer, _ = await self.ask_with(method, path, query=query, body=body, headers=headers)
        return answer

    async def ask_with(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: Any = ...,
        headers: Mapping[str, str] | None = None,
        header: str = "",
    ) -> tuple[Any, str | None]:
        """Like `ask`, with a header of the answer; None if it has none."""
        data = None if body is ... else json.dumps(body).encode()
        sent = {**(headers or {}), **({"Content-Type": "application/json"} if data else {})}
        request = Request(method, self._target(path, query or {}), sent, data)
        with await self._answered(request) as exchange:
            return exchange.value, exchange.headers.get(header)

    @asynccontextmanager
    async def download(
        self, method: str, path: str
    ) -> AsyncGenerator[tuple[Mapping[str, str], AsyncIterator[bytes]]]:
        """(headers, data as it comes) of an answer that may be long: it must begin by the deadline,
        and then goes on for as long as something comes."""
        request = Request(method, self._target(path, {}), {}, in_pieces=True)
        with await self._answered(request) as exchange:
            yield exchange.headers, exchange.pieces(max(SILENCE_S, self.timeout_s + SLACK_S))

    async def follow(
        self, path: str, *, on_break: Callable[[Problem], object] | None = None, **query: object
    ) -> AsyncIterator[tuple[str, Any]]:
        """(kind, data) of each event up to the one named `end`. A stream that breaks is taken up
        behind its last event, at any host: for a minute, or with `on_break` for ever."""
        behind: dict[str, str] = {}
        tries = 1
        while True:
            try:
                request = Request("GET", self._target(path, query), behind, in_pieces=True)
                with await self._answered(request) as exchange:
                    async for event in exchange.events():
                        kind, data = event.get("event"), json.loads(event.get("data", "null"))
                        if kind == "problem":
                            raise Problem(data)
                        if "id" in event:
                            behind, tries = {"Last-Event-ID": event["id"]}, FOLLOW_TRIES
                        if kind is not None:
                            yield kind, data
                        if kind == "end":
                            return
                    raise unreachable(exchange.place, "the stream broke", sent=False)
            except Problem as problem:
                gone = "status" not in problem.body or _is(problem, "stopped")
                if on_break is not None and behind and problem.unavailable:
                    if tries == FOLLOW_TRIES:
                        on_break(problem)
                elif tries <= 1 or not gone:
                    raise
            tries -= 1
            await pause(FOLLOW_AGAIN_S)

    def _target(self, path: str, query: Mapping[str, object]) -> str:
        return path + query_text({**query, "timeout": f"{self.timeout_s:g}"})

    # --- which host -------------------------------------------------------------------------------

    async def _answered(self, request: Request) -> Exchange:
        """Of the first host that does what is asked."""
        for name, text in request.headers.items():
            if not text.isprintable():
                raise UsageError(f"{text!r:.60} has a control character, and cannot be a {name}")
        request = request._replace(headers={**self._headers, **request.headers})
        failed: dict[Place, Problem] = {}
        doubt: Problem | None = None
        async with aclosing(self._living(failed)) as places:
            async for place in places:
                if doubt is not None and place not in self._know_ids:
                    continue
                try:
                    exchange = await self._there_or_at_leader(place, request)
                except Problem as problem:
                    if not problem.unavailable:  # a refusal here says nothing of an earlier try
                        raise doubt or problem from None
                    failed[place] = problem
                    if request.method != "GET" and problem.outcome != "not_applied":
                        if "Idempotency-Key" not in request.headers or place not in self._know_ids:
                            raise
                        doubt = problem
                else:
                    self._places.sort(key=place.__ne__)
                    return exchange
        raise doubt or _of_all(failed)

    async def _living(self, failed: dict[Place, Problem]) -> AsyncGenerator[Place]:
        """Those that are ready, then those that live, then the slow; the dead go into `failed`."""
        places = list(self._places)
        for name in self._names:
            try:
                places += await name.each(self.timeout_s)
            except Problem as problem:
                failed[name] = problem
        if len(places) == 1:
            yield places[0]
            return
        for wait_s in (PROBE_S, self.timeout_s + SLACK_S):
            unready, silent = list[Place](), list[Place]()
            for place in places:
                problem = await self._probe(place, wait_s)
                if problem is None:
                    yield place
                elif "status" in problem.body:
                    unready.append(place)
                else:
                    failed[place] = problem
                    silent.append(place)
            for place in unready:
                yield place
            places = silent

    async def _probe(self, place: Place, wait_s: float) -> Problem | None:
        """Why it is not ready."""
        try:
            with await self._begun(place, Request("GET", "/readyz", {}), wait_s) as probe:
                if probe.headers.get("Server") == "quorate":  # older ones ignore request ids
                    self._know_ids.add(place)
        except Problem as problem:
            return problem
        return None

    async def _there_or_at_leader(self, place: Place, request: Request) -> Exchange:
        try:
            return await self._begun(place, request, self.timeout_s + SLACK_S)
        except Problem as problem:
            leader = _other_leader(place, problem)
            if leader is None:
                raise
        self._know_ids.discard(place)  # what it understands says nothing of its leader
        return await self._begun(leader, request, self.timeout_s + SLACK_S)

    async def _begun(self, place: Place, request: Request, wait_s: float) -> Exchange:
        exchange = Exchange(place, request, self._tls)
        try:
            await exchange.begin(wait_s)
        except BaseException:
            exchange.close()
            raise
        return exchange


def _is(problem: Problem, kind: str) -> bool:
    return problem.body.get("type") == f"urn:quorate:problem:{kind}"


def _other_leader(asked: Place, problem: Problem) -> Place | None:
    """Where to try instead: the leader named by a host that only said it does not lead."""
    hint = cast("dict[str, Any]", problem.body.get("leader") or {})
    if not _is(problem, "not-leader") or not hint.get("admin") or problem.outcome != "not_applied":
        return None
    leader = base(hint["admin"])
    in_clear = asked.url.startswith("https") and not leader.startswith("https")
    return None if leader == asked.url or in_clear else Place(leader)


def _of_all(failed: Mapping[Place, Problem]) -> Problem:
    """One problem that says what each did; it is of the kind that a living host gave."""
    first = max(failed.values(), key=lambda problem: "status" in problem.body)
    said = (f"{at}: {why}" if "status" in why.body else str(why) for at, why in failed.items())
    return first if len(failed) == 1 else Problem({**first.body, "detail": "; ".join(said)})
