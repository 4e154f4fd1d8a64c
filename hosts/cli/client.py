"""The admin API as the command sees it. Knows HTTP and JSON, nothing of a host's insides.

The law of this file: every call ends by its deadline, and every failure is a `Problem` with a
sentence, an outcome and an exit code. A host that does not lead is followed once to the leader it
names, and only when nothing was applied; never from HTTPS to clear text, which would show the
token.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager
from types import TracebackType
from typing import Any, Self, cast

import aiohttp
from yarl import URL

from quorate.core.errors import UsageError
from quorate.hosts.cli.paths import base
from quorate.hosts.cli.paths import query as query_text

SLACK_S = 1.0
"""How much longer than the host's own deadline the command waits for its answer."""
EVENT_BYTES_MAX = 8 << 20
"""The largest value, as JSON."""
FOLLOW_TRIES = 120
FOLLOW_AGAIN_S = 0.5


class Problem(Exception):
    """A call that did not succeed. `body` is the problem object, `exit_code` what the command ends
    with."""

    def __init__(self, body: Mapping[str, Any]) -> None:
        super().__init__(str(body.get("detail") or body.get("title")))
        self.body = dict(body)
        wrong = body.get("status") in (400, 413)
        self.exit_code = 2 if wrong else 1

    @property
    def outcome(self) -> str:
        return str(self.body.get("outcome", "unknown"))


def unreachable(url: str, error: object, *, sent: bool) -> Problem:
    """Nobody answered at `url`. `sent`: the request may have been taken."""
    return Problem(
        {
            "type": "urn:quorate:problem:unreachable",
            "title": "Unreachable",
            "detail": f"no answer from the admin API at {url}: {error}",
            "outcome": "unknown" if sent else "not_applied",
        }
    )


class AdminClient:
    """One admin API. Use it as `async with AdminClient(address, token, timeout_s) as client`.

    `ca`: the file of who signed its certificate; None: whom this machine believes. Raises
    `UsageError`."""

    def __init__(
        self, address: str, token: str | None, timeout_s: float, ca: str | None = None
    ) -> None:
        self._base = base(address, tls=ca is not None)
        self.address = self._base.partition("://")[2]
        self._ca = ca
        if token is not None and not token.isprintable():
            raise UsageError("the token has a line end or another control character in it")
        self.timeout_s = timeout_s
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._http: aiohttp.ClientSession | None = None

    async def __aenter__(self) -> Self:
        self._http = aiohttp.ClientSession(
            headers=self._headers,
            timeout=aiohttp.ClientTimeout(total=self.timeout_s + SLACK_S),
            connector=aiohttp.TCPConnector(ssl=True if self._ca is None else _believing(self._ca)),
        )
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._http is not None:
            await self._http.close()

    async def ask(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> Any:
        """The JSON answer of `method path`. Raises `Problem`."""
        answer, _ = await self.ask_with(method, path, query=query, body=body, headers=headers)
        return answer

    async def ask_with(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
        header: str = "",
    ) -> tuple[Any, str | None]:
        """Like `ask`, with a header of the answer; None if it has none."""
        try:
            return await self._ask(self._base, method, path, query, body, headers, header)
        except Problem as problem:
            leader = self._other_leader(problem)
            if leader is None:
                raise
            return await self._ask(leader, method, path, query, body, headers, header)

    def _other_leader(self, problem: Problem) -> str | None:
        """Where to try instead: the leader named by a host that only said it does not lead."""
        if not str(problem.body.get("type")).endswith(":not-leader"):
            return None
        hint = cast("dict[str, Any]", problem.body.get("leader") or {})
        if not hint.get("admin") or problem.outcome != "not_applied":
            return None
        leader = base(hint["admin"])
        in_clear = self._base.startswith("https") and not leader.startswith("https")
        return None if leader == self._base or in_clear else leader

    async def _ask(
        self,
        address: str,
        method: str,
        path: str,
        query: Mapping[str, object] | None,
        body: Any,
        headers: Mapping[str, str] | None,
        header: str,
    ) -> tuple[Any, str | None]:
        assert self._http is not None
        data = None if body is None else json.dumps(body)
        sent = dict(headers or {})
        if data is not None:
            sent["Content-Type"] = "application/json"
        asked = {**(query or {}), "timeout": f"{self.timeout_s:g}"}
        url = _url(address, path, asked)
        try:
            async with self._http.request(
                method, url, data=data, headers=sent, allow_redirects=False
            ) as answer:
                read = _read(address, answer.status, await answer.text())
                return read, answer.headers.get(header) if header else None
        except aiohttp.ClientConnectorError as error:
            raise unreachable(address, _why(error), sent=False) from error
        except (aiohttp.ClientError, TimeoutError) as error:
            said = str(error) or type(error).__name__
            if isinstance(error, aiohttp.ServerDisconnectedError) and address.startswith("http:"):
                said += " (if it speaks HTTPS, say https:// or --ca)"
            raise unreachable(address, said, sent=method != "GET") from error

    @asynccontextmanager
    async def download(
        self, method: str, path: str
    ) -> AsyncGenerator[tuple[Mapping[str, str], AsyncIterator[bytes]]]:
        """(headers, data as it comes) of an answer that may be long: it must begin by the deadline,
        and then goes on for as long as something comes. Raises `Problem`."""
        assert self._http is not None
        url = f"{self._base}{path}"
        begins = self.timeout_s + SLACK_S
        waits = aiohttp.ClientTimeout(total=None, sock_connect=begins, sock_read=max(60, begins))
        query = {"timeout": f"{self.timeout_s:g}"}
        try:
            async with self._http.request(method, url, params=query, timeout=waits) as answer:
                if answer.status != 200:
                    _read(self._base, answer.status, await answer.text())
                yield answer.headers, answer.content.iter_any()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise unreachable(self._base, error, sent=False) from error

    def events(
        self, prefix: str, from_revision: int | None, last_id: str | None
    ) -> AsyncIterator[tuple[str, str, dict[str, Any]]]:
        """(id, kind, data) of each change, until the stream breaks. Raises `Problem` when it cannot
        be opened or goes on."""
        asked = {"prefix": prefix, "from_revision": from_revision}
        return self._stream("/v1/watch", asked, last_id)

    async def follow(self, path: str, **query: object) -> AsyncIterator[tuple[str, Any]]:
        """(kind, data) of each event up to the one named `end`; a stream that breaks is taken up
        again, for a minute. Raises `Problem`."""
        last_id, tries = "", 1
        while True:
            broke = unreachable(self._base, "the stream broke", sent=False)
            try:
                async for id_, kind, data in self._stream(
                    path, {"timeout": self.timeout_s, **query}, last_id
                ):
                    last_id, tries = id_, FOLLOW_TRIES
                    yield kind, data
                    if kind == "end":
                        return
            except Problem as problem:
                if "status" in problem.body:  # the host said it
                    raise
                broke = problem
            if not (tries := tries - 1):
                raise broke
            await asyncio.sleep(FOLLOW_AGAIN_S)

    async def _stream(
        self, path: str, asked: Mapping[str, object], last_id: str | None
    ) -> AsyncIterator[tuple[str, str, Any]]:
        assert self._http is not None
        headers = {"Last-Event-ID": last_id} if last_id else {}
        waits = aiohttp.ClientTimeout(total=None, sock_connect=self.timeout_s, sock_read=60)
        url = _url(self._base, path, asked)
        try:
            async with self._http.get(
                url,
                headers=headers,
                timeout=waits,
                allow_redirects=False,
                read_bufsize=EVENT_BYTES_MAX,
            ) as answer:
                if answer.status != 200:
                    _read(self._base, answer.status, await answer.text())
                async for event in _events(answer.content):
                    if event[1] == "problem":
                        raise Problem(event[2])
                    yield event
        except (aiohttp.ClientError, TimeoutError) as error:
            raise unreachable(self._base, error, sent=False) from error


def _believing(ca: str) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cafile=ca)
    except OSError as error:  # ssl.SSLError is one
        raise UsageError(f"the file {ca!r} of --ca cannot be used: {error}") from error


def _why(error: aiohttp.ClientConnectorError) -> object:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"{error.certificate_error} (--ca names the file of who signed its certificate)"
    return error.os_error


def _url(address: str, path: str, query: Mapping[str, object]) -> URL:
    """Taken as it is: a path that is read and written anew may be another one."""
    return URL(f"{address}{path}{query_text(query)}", encoded=True)


def _read(address: str, status: int, text: str) -> Any:
    try:
        value = json.loads(text)
    except ValueError:
        detail = f"{address} answered {status} with something that is not JSON: is it an admin API?"
        raise Problem({"title": "Not an admin API", "detail": detail}) from None
    if status >= 400:
        raise Problem(value if isinstance(value, dict) else {"detail": text, "status": status})  # pyright: ignore[reportUnknownArgumentType]
    return value


async def _events(
    content: aiohttp.StreamReader,
) -> AsyncIterator[tuple[str, str, dict[str, Any]]]:
    fields: dict[str, str] = {}
    async for raw in content:
        line = raw.decode().rstrip("\r\n")
        if line and not line.startswith(":"):
            name, _, text = line.partition(":")
            fields[name] = text.removeprefix(" ")
        elif not line and "data" in fields:
            yield fields.get("id", ""), fields.get("event", ""), json.loads(fields["data"])
            fields = {}
