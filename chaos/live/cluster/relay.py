"""TCP relays between hosts, which create network partitions without Toxiproxy.

A blocked link fails silently. Sent data waits, as it does in TCP. Connections stay open, and new
ones are accepted but not forwarded. Traffic resumes where it stopped once the link heals. Relays
never inspect or change bytes, but can delay them. A host needs only its `dial` setting to use
them.
"""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing, suppress

from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.links import Condition, Links
from quorate.core.system.tasks import cancel_and_wait

READ_BYTES = 64 * 1024
DELAYED_CHUNKS_MAX = 1024
"""The chunks that can be in transit in one direction of a delayed connection."""


class Relay:
    """Listens on loopback and forwards connections to `target` ("address:port").

    Data arrives `delay_s` seconds after it was sent, in both directions.
    """

    def __init__(self, target: str, delay_s: float = 0.0) -> None:
        self._delay_s = delay_s
        self._host, _, port = target.rpartition(":")
        self._port = int(port)
        self._open = asyncio.Event()
        self._open.set()
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self.address = ""

    async def start(self) -> str:
        """Start listening and return the address to dial instead of the target."""
        self._server = await asyncio.start_server(self._on_connection, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self.address

    def cut(self) -> None:
        """Block all traffic."""
        self._open.clear()

    def heal(self) -> None:
        """Resume traffic, including the data that was held back."""
        self._open.set()

    async def close(self) -> None:
        """Close all connections."""
        if self._server is not None:
            self._server.close()
        await cancel_and_wait(self._tasks)

    async def _on_connection(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        there: asyncio.StreamWriter | None = None
        try:
            await self._open.wait()
            back, there = await asyncio.open_connection(self._host, self._port)
            await asyncio.gather(self._carry(reader, there), self._carry(back, writer))
        except OSError, asyncio.CancelledError:
            pass  # the target is down or the relay is closing, so just drop the connection
        finally:
            self._tasks.discard(task)
            for one in (writer, there):
                if one is not None:
                    one.close()

    async def _carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with suppress(OSError, RuntimeError):  # uvloop raises the latter for a closed connection
            chunks = _delayed(source, self._delay_s) if self._delay_s else _chunks(source)
            async with aclosing(chunks):
                async for data in chunks:
                    await self._open.wait()
                    sink.write(data)
                    await sink.drain()
            await self._open.wait()
            sink.write_eof()


async def _chunks(source: asyncio.StreamReader) -> AsyncGenerator[bytes]:
    while data := await source.read(READ_BYTES):
        yield data


async def _delayed(source: asyncio.StreamReader, delay_s: float) -> AsyncGenerator[bytes]:
    """Yield each chunk `delay_s` after its arrival. Reading goes on, so delays do not add up."""
    loop = asyncio.get_running_loop()
    in_transit: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(DELAYED_CHUNKS_MAX)

    async def read() -> None:
        with suppress(OSError):
            while data := await source.read(READ_BYTES):
                await in_transit.put((loop.time() + delay_s, data))
        await in_transit.put((0.0, b""))

    reading = asyncio.create_task(read())
    try:
        while True:
            due, data = await in_transit.get()
            if not data:
                return
            if due > loop.time():
                await asyncio.sleep(due - loop.time())
            yield data
    finally:
        reading.cancel()


class RelayLinks(Links):
    """One relay per link. A link is either open or stalled, and always has the delay `delay_s`."""

    def __init__(self, addresses: Mapping[str, str], delay_s: float = 0.0) -> None:
        super().__init__(addresses)
        self.relays = {pair: Relay(addresses[pair[1]], delay_s) for pair in self.pairs}

    @property
    def dialled(self) -> Mapping[Pair, str]:
        return {pair: relay.address for pair, relay in self.relays.items()}

    async def open(self) -> None:
        for relay in self.relays.values():
            await relay.start()

    async def close(self) -> None:
        await asyncio.gather(*(relay.close() for relay in self.relays.values()))

    async def _become(self, pair: Pair, wanted: Condition) -> None:
        if wanted.kind == "open":
            self.relays[pair].heal()
        elif wanted.kind == "stalled":
            self.relays[pair].cut()
        else:
            await super()._become(pair, wanted)
        self._state[pair] = wanted
