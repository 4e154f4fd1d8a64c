"""An external resource that checks fencing tokens: its server in the parent, and its client.

The resource accepts an effect unless it has seen a higher token for the same name, and numbers all
accepted effects in one sequence. Connections to it bypass the proxies, so a partitioned host can
still reach it.

With `give` and `take`, clients can also pass values to clients on other hosts.
"""

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from quorate.core.errors import OutcomeUnknown, Refused, Unavailable
from quorate.core.system.tasks import resolve

LINE_BYTES_MAX = 1 << 16
ANSWER_S = 2.0


class Effect(NamedTuple):
    """An accepted effect."""

    name: str
    token: int
    by: str
    place: int
    """Its position among all accepted effects, from 1."""


@dataclass(slots=True)
class Ledger:
    """The state and logic of the resource, without I/O."""

    highest: dict[str, int]
    accepted: list[Effect]
    refused: int = 0
    left: dict[str, list[Any]] = field(default_factory=dict)
    """The values that were given and not yet taken, by name."""

    def answer(self, asked: dict[str, Any]) -> dict[str, Any]:
        """Return the reply to one request."""
        name, do = str(asked["name"]), str(asked["do"])
        if do == "give":
            self.left.setdefault(name, []).append(asked["value"])
            return {}
        if do == "take":
            waiting = self.left.get(name)
            return {"value": waiting.pop(0) if waiting else None}
        place, highest = self.take(name, int(asked["token"]), str(asked["by"]))
        return {"place": place, "highest": highest}

    def take(self, name: str, token: int, by: str) -> tuple[int, int]:
        """Apply an effect. Return its position (0 if refused) and the highest token."""
        highest = self.highest.get(name, 0)
        if token < highest:
            self.refused += 1
            return 0, highest
        self.highest[name] = token
        self.accepted.append(Effect(name, token, by, len(self.accepted) + 1))
        return len(self.accepted), token


class ResourceServer:
    """Serves the resource on a free loopback port."""

    def __init__(self, on_effect: Callable[[Effect], None] | None = None) -> None:
        self.ledger = Ledger({}, [])
        self._on_effect = on_effect
        self._server: asyncio.Server | None = None
        self._writers: set[asyncio.StreamWriter] = set()

    @property
    def address(self) -> str:
        assert self._server is not None, "start it first"
        host, port = self._server.sockets[0].getsockname()[:2]
        return f"{host}:{port}"

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, limit=LINE_BYTES_MAX)

    async def stop(self) -> None:
        if self._server is not None:
            self._server.close()
            for writer in list(self._writers):
                writer.close()
            self._server = None

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        with suppress(ConnectionError, ValueError, KeyError):
            while line := await reader.readline():
                asked: dict[str, Any] = json.loads(line)
                answer = self.ledger.answer(asked)
                if answer.get("place") and self._on_effect is not None:
                    self._on_effect(self.ledger.accepted[-1])
                writer.write(json.dumps({"id": asked["id"], **answer}).encode() + b"\n")
        self._writers.discard(writer)
        writer.close()


class Resource:
    """A worker's connection to the resource, shared by all its clients."""

    def __init__(self, address: str | None) -> None:
        self._address = address
        self._writer: asyncio.StreamWriter | None = None
        self._waiting: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._reading: asyncio.Task[None] | None = None
        self._entry_point = asyncio.Lock()
        self._sent = 0

    async def effect(self, name: str, token: int, by: str) -> Effect:
        """Apply an effect with a fencing token.

        Raises `Refused` if a higher token was used, or `OutcomeUnknown` or `Unavailable`.
        """
        answer = await self._ask({"do": "effect", "name": name, "token": token, "by": by})
        if not answer["place"]:
            raise Refused(f"{name!r}: token {token} is below {answer['highest']}")
        return Effect(name, token, by, int(answer["place"]))

    async def give(self, name: str, value: Any) -> None:
        """Queue a JSON value under `name` for another client."""
        await self._ask({"do": "give", "name": name, "value": value})

    async def take(self, name: str) -> Any:
        """Remove and return the oldest value under `name`, or None if there is none."""
        return (await self._ask({"do": "take", "name": name}))["value"]

    async def _ask(self, asked: dict[str, Any]) -> dict[str, Any]:
        writer = await self._connected()
        self._sent += 1
        number = self._sent
        waiter = self._waiting[number] = asyncio.get_running_loop().create_future()
        writer.write(json.dumps({"id": number, **asked}).encode() + b"\n")
        try:
            async with asyncio.timeout(ANSWER_S):
                return await waiter
        except TimeoutError:
            raise OutcomeUnknown(f"the resource did not answer to {asked['name']!r}") from None
        finally:
            self._waiting.pop(number, None)

    async def _connected(self) -> asyncio.StreamWriter:
        if self._address is None:
            raise Unavailable("this test has no external resource", outcome="not_applied")
        async with self._entry_point:
            if self._writer is None or self._writer.is_closing():
                host, port = self._address.rsplit(":", 1)
                try:
                    reader, self._writer = await asyncio.open_connection(host, int(port))
                except OSError as error:
                    text = f"the external resource is unreachable: {error}"
                    raise Unavailable(text, outcome="not_applied") from error
                self._reading = asyncio.ensure_future(self._read(reader))
            return self._writer

    async def _read(self, reader: asyncio.StreamReader) -> None:
        with suppress(ConnectionError, ValueError):
            while line := await reader.readline():
                answer: dict[str, Any] = json.loads(line)
                resolve(self._waiting.get(int(answer["id"])), answer)
        for waiter in self._waiting.values():
            if not waiter.done():
                waiter.set_exception(OutcomeUnknown("the resource hung up"))

    def close(self) -> None:
        if self._reading is not None:
            self._reading.cancel()
        if self._writer is not None:
            self._writer.close()
