"""Sends one HTTP request to one host, on its own connection.

Every failure raises `Problem`. After a network failure, the outcome of a write is `not_applied`
only if sending had not begun. The path is sent unchanged, and redirects are not followed.
"""

import json
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import Any, NamedTuple, Self, cast
from urllib.parse import urlsplit

from quorate.core.errors import UsageError
from quorate.hosts.cli.blocking import beside
lazy from quorate.core.wire.tls import explain_failures  # slow, and only HTTPS needs it

PIECE_BYTES = 1 << 20
EVENT_BYTES_MAX = 64 << 20
SILENCE_S = 60.0
"""The idle timeout of a streamed response. Hosts send keepalives four times as often."""
PORTS = {"http": 80, "https": 443}


class Problem(Exception):
    """A failed request. `body` is the problem object, and `exit_code` is the command's exit
    code.
    """

    def __init__(self, body: Mapping[str, Any], exit_code: int | None = None) -> None:
        self.body = dict(body)
        super().__init__(str(self.body.get("detail") or body.get("title")))
        self.status: int | None = body.get("status")
        """The HTTP status, or None if no host has answered."""
        self.exit_code = exit_code or (2 if self.status in (400, 413) else 1)

    @property
    def outcome(self) -> str:
        return str(self.body.get("outcome", "unknown"))

    @property
    def unavailable(self) -> bool:
        """Whether another host might succeed where this one failed."""
        return self.status in (None, 503, 504, 507) and self.outcome != "applied"


def unreachable(url: object, error: object, *, sent: bool) -> Problem:
    """Return the problem for a host that did not answer. If `sent`, it may have got the request."""
    return Problem(
        {
            "type": "urn:quorate:problem:unreachable",
            "title": "Unreachable",
            "detail": f"no answer from the admin API at {url}: {error}",
            "outcome": "unknown" if sent else "not_applied",
        }
    )


class AdminAddress(NamedTuple):
    """The address of an admin API. `ip` selects one of the addresses of its DNS name."""

    url: str
    ip: str = ""

    def __str__(self) -> str:
        return f"{self.url} ({self.ip})" if self.ip else self.url

    async def each(self, timeout_s: float) -> list[AdminAddress]:
        """Resolve the name and return an `AdminAddress` for each address. Raises `Problem`."""
        name = urlsplit(self.url).hostname
        try:
            rows = await beside(lambda: socket.getaddrinfo(name, None), timeout_s)
        except (OSError, UnicodeError) as error:
            raise unreachable(self, error, sent=False) from error
        return list(dict.fromkeys(AdminAddress(self.url, str(row[4][0])) for row in rows))


class Request(NamedTuple):
    method: str
    target: str
    headers: Mapping[str, str]
    data: bytes | None = None
    in_pieces: bool = False
    """Whether to stream a successful response, so that only its headers are awaited."""


class Exchange:
    """One request and its response. Use it in `with`, and call `begin`. Methods raise `Problem`."""

    _answer: HTTPResponse

    def __init__(self, place: AdminAddress, request: Request, tls: ssl.SSLContext | None) -> None:
        self.place = place
        self._url = urlsplit(place.url)
        self._request = request
        self._tls = tls
        self._sock: socket.socket | None = None
        self.value: Any = None
        """The parsed response, unless it is streamed."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        if self._sock is not None:
            with suppress(OSError):  # Bypass TLS, to wake a thread that is still blocked.
                socket.socket.shutdown(self._sock, socket.SHUT_RDWR)
            self._sock.close()

    @property
    def headers(self) -> Mapping[str, str]:
        """The response headers, with case-insensitive names."""
        return cast("Mapping[str, str]", self._answer.headers)

    async def begin(self, timeout_s: float) -> None:
        """Connect, then send the request and await the response. Each phase gets `timeout_s`."""
        self._sock = await self._do(lambda: self._connect(timeout_s), timeout_s)
        changes = self._request.method != "GET" and not self._request.in_pieces
        data = await self._do(self._send, timeout_s, sent=changes)
        if data is None:
            return
        status = self._answer.status
        with suppress(ValueError):
            self.value = json.loads(data)
        if type(self.value) is not dict or 300 <= status < 400:
            detail = (
                f"{self.place} answered {status}, but not like a quorate admin API: check "
                "the address"
            )
            outcome = "unknown" if changes else "not_applied"
            raise Problem({"title": "Not an admin API", "detail": detail, "outcome": outcome})
        if status >= 300 or self.headers.get("Content-Type", "").startswith("application/problem"):
            raise Problem({"status": status, **json.loads(data)})

    def _connect(self, timeout_s: float) -> socket.socket:
        name = self._url.hostname
        port = self._url.port or PORTS[self._url.scheme]
        sock = socket.create_connection((self.place.ip or name, port), timeout_s)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._url.scheme == "https":
            sock = (self._tls or believing(None)).wrap_socket(sock, server_hostname=name)
        sock.settimeout(None)
        return sock

    def _send(self) -> bytes | None:
        method, target, headers, data, in_pieces = self._request
        connection = HTTPConnection(self._url.netloc)
        connection.sock = self._sock
        encoded = {name: text.encode() for name, text in headers.items()}
        connection.request(method, self._url.path + target, data, encoded)
        self._answer = connection.getresponse()
        return None if in_pieces and self._answer.status == 200 else self._answer.read()

    async def _do[T](self, work: Callable[[], T], timeout_s: float, *, sent: bool = False) -> T:
        try:
            return await beside(work, timeout_s)
        except (OSError, HTTPException, UnicodeError) as error:
            reason = str(error) or type(error).__name__
            if isinstance(error, ConnectionResetError) and self._url.scheme == "http":
                reason = "the host closed the connection (if it serves HTTPS, use https:// or --ca)"
            raise unreachable(self.place, reason, sent=sent) from error

    async def pieces(self, silence_s: float = SILENCE_S) -> AsyncIterator[bytes]:
        """Yield the chunks of the response body as they arrive."""
        while data := await self._do(lambda: self._answer.read1(PIECE_BYTES), silence_s):
            yield data

    async def events(self) -> AsyncIterator[dict[str, str]]:
        """Yield the fields of each complete server-sent event."""
        rest = b""
        async for data in self.pieces():
            *events, rest = (rest + data).split(b"\n\n")
            for event in events:
                lines = (line.partition(":") for line in event.decode(errors="replace").split("\n"))
                yield {name: text.removeprefix(" ") for name, _, text in lines}
            if len(rest) > EVENT_BYTES_MAX:
                detail = f"an event of {self.place} has more than {EVENT_BYTES_MAX} bytes"
                raise Problem({"status": 502, "detail": detail, "outcome": "not_applied"})


def believing(ca: str | None) -> ssl.SSLContext:
    """Return a TLS context that trusts `ca`, or the system's CAs. Raises `UsageError`."""
    try:
        context = ssl.create_default_context(cafile=ca)
    except OSError as error:  # Includes ssl.SSLError.
        raise UsageError(f"the file {ca!r} of --ca cannot be used: {error}") from error
    return explain_failures(context, "pass --ca with the CA file that signed it")
