"""A typed client for Toxiproxy's HTTP API.

Every call has a deadline and is not retried. A timeout raises `ToxiproxyHung`. The server is known
to hang permanently when a toxic changes on a link with a stalled reader (Shopify/toxiproxy#558),
and must then be replaced.

These limitations were found in version 2.12.0:

- A `timeout` toxic above 0 never fires on a link with heartbeats.
- `reset_peer` affects only connections opened after it.
- Removing a toxic that drops bytes closes its connections.
- `-proxy-metrics` counts a connection's bytes only when it closes, so hosts count them instead.
- `-seed` has no effect.
"""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, Final, Literal, cast
from urllib.parse import quote

import aiohttp

from quorate.chaos.process.errors import LabError

DEADLINE_S: Final = 2.0
AGENT: Final = "quorate-laboratory"
"""The server rejects browser user agents."""

Stream = Literal["upstream", "downstream"]
"""`upstream` is the direction from the connecting side to the listening side."""


class ToxiproxyError(LabError):
    """The server returned an error. `status` is the HTTP status."""

    def __init__(self, text: str, status: int = 0) -> None:
        super().__init__(text)
        self.status = status


class ToxiproxyHung(ToxiproxyError):
    """The server did not respond in time, or is not listening."""


@dataclass(frozen=True, slots=True)
class Toxic:
    """One toxic on one direction of one proxy."""

    type: str
    """latency, bandwidth, slow_close, timeout, reset_peer, slicer or limit_data"""
    attributes: Mapping[str, int] = field(default_factory=dict[str, int])
    stream: Stream = "upstream"
    toxicity: float = 1.0
    """The fraction of connections that it affects."""
    name: str = ""

    @property
    def key(self) -> str:
        """The toxic's name, or the default name that the server would give it."""
        return self.name or f"{self.type}_{self.stream}"

    def body(self) -> dict[str, Any]:
        return asdict(self) | {"name": self.key}


@dataclass(frozen=True, slots=True)
class Proxy:
    """One proxy, which forwards connections from `listen` to `upstream`."""

    name: str
    listen: str
    upstream: str
    enabled: bool = True
    toxics: tuple[Toxic, ...] = ()

    def body(self) -> dict[str, Any]:
        return {name: value for name, value in asdict(self).items() if name != "toxics"}


class ToxiproxyApi:
    """A client for the API at `address`. Use it inside an event loop, and `close` it afterwards.

    Any call can raise `ToxiproxyError`, or `ToxiproxyHung` after `deadline_s`.
    """

    def __init__(self, address: str) -> None:
        self.address = address
        self.deadline_s = DEADLINE_S
        self._session: aiohttp.ClientSession | None = None

    async def close(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    # --- the server -------------------------------------------------------------------------------

    async def version(self) -> str:
        """Return the server's version. Older servers reply with plain text."""
        answer = await self._call("GET", "/version")
        return answer.strip() if isinstance(answer, str) else str(answer["version"])

    # --- proxies ----------------------------------------------------------------------------------

    async def proxies(self) -> dict[str, Proxy]:
        found = cast("dict[str, Any]", await self._call("GET", "/proxies"))
        return {name: _proxy(body) for name, body in found.items()}

    async def proxy(self, name: str) -> Proxy:
        return _proxy(await self._call("GET", f"/proxies/{_safe(name)}"))

    async def populate(self, proxies: Sequence[Proxy]) -> None:
        """Create or replace several proxies, without toxics. Other proxies are unaffected."""
        await self._call("POST", "/populate", [proxy.body() for proxy in proxies])

    async def update_proxy(self, name: str, *, enabled: bool) -> Proxy:
        """Enable or disable a proxy. Disabling closes its connections and refuses new ones."""
        return _proxy(await self._call("PATCH", f"/proxies/{_safe(name)}", {"enabled": enabled}))

    async def delete_proxy(self, name: str) -> None:
        await self._call("DELETE", f"/proxies/{_safe(name)}")

    # --- toxics -----------------------------------------------------------------------------------

    async def add_toxic(self, proxy: str, toxic: Toxic) -> Toxic:
        path = f"/proxies/{_safe(proxy)}/toxics"
        return _toxic(await self._call("POST", path, toxic.body()))

    async def remove_toxic(self, proxy: str, name: str) -> None:
        await self._call("DELETE", f"/proxies/{_safe(proxy)}/toxics/{_safe(name)}")

    # --- HTTP requests ----------------------------------------------------------------------------

    async def _call(self, method: str, path: str, body: Any = None) -> Any:
        if self._session is None:
            self._session = aiohttp.ClientSession(
                timeout=aiohttp.ClientTimeout(total=self.deadline_s),
                headers={"User-Agent": AGENT},
            )
        url = f"http://{self.address}{path}"
        try:
            async with self._session.request(method, url, json=body) as answer:
                if answer.status >= 400:
                    text = (await answer.text()).strip()
                    raise ToxiproxyError(f"{method} {path}: {answer.status} {text}", answer.status)
                if answer.status == 204:
                    return None
                if answer.content_type == "application/json":
                    return await answer.json()
                return await answer.text()
        except (TimeoutError, aiohttp.ClientError) as error:
            why = str(error) or f"no answer within {self.deadline_s:g} s"
            raise ToxiproxyHung(f"{method} {path}: {why}") from error


def _safe(name: str) -> str:
    return quote(name, safe="")


def _toxic(body: Mapping[str, Any]) -> Toxic:
    return Toxic(
        type=str(body["type"]),
        attributes={str(key): int(value) for key, value in body["attributes"].items()},
        stream="downstream" if body["stream"] == "downstream" else "upstream",
        toxicity=float(body["toxicity"]),
        name=str(body["name"]),
    )


def _proxy(body: Mapping[str, Any]) -> Proxy:
    return Proxy(
        name=str(body["name"]),
        listen=str(body["listen"]),
        upstream=str(body["upstream"]),
        enabled=bool(body["enabled"]),
        toxics=tuple(_toxic(toxic) for toxic in body.get("toxics") or ()),
    )
