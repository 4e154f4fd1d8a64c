"""The RESP client and the Redis load, against a minimal server."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

import pytest

from quorate.bench.peers import redis_load
from quorate.bench.peers.redis_load import WaitWrites
from quorate.bench.peers.resp import Connection, RespError, connect

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=asyncio.run)]

ORDER = {"in_flight": 4, "keys": 8, "value_bytes": 16, "warmup_s": 0.0, "seconds": 0.05}


class FakeRedis:
    """Keeps keys, counts commands; `replicas` is what it answers to WAIT."""

    def __init__(self, replicas: int = 2) -> None:
        self.replicas = replicas
        self.data: dict[bytes, bytes] = {}
        self.commands: list[bytes] = []
        self.address = ""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while line := await reader.readline():
                words: list[bytes] = []
                for _ in range(int(line[1:])):
                    size = int((await reader.readline())[1:])
                    words.append((await reader.readexactly(size + 2))[:-2])
                writer.write(self.answer(words))
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()

    def answer(self, words: list[bytes]) -> bytes:
        self.commands.append(words[0])
        match words:
            case [b"SET", key, value]:
                self.data[key] = value
                return b"+OK\r\n"
            case [b"GET", key]:
                found = self.data.get(key)
                return b"$-1\r\n" if found is None else b"$%d\r\n%s\r\n" % (len(found), found)
            case [b"WAIT", _, _]:
                return b":%d\r\n" % self.replicas
            case [b"WAITAOF", b"1", _, _]:
                return b"*2\r\n:1\r\n:%d\r\n" % self.replicas
            case [b"INFO", _]:
                text = b"# Replication\r\nslave0:ip=127.0.0.1,state=online\r\n"
                return b"$%d\r\n%s\r\n" % (len(text), text)
            case [b"NONSENSE"]:
                return b"what?\r\n"
            case _:
                return b"-ERR unknown command\r\n"


@asynccontextmanager
async def serving(fake: FakeRedis) -> AsyncGenerator[FakeRedis]:
    server = await asyncio.start_server(fake.serve, "127.0.0.1", 0)
    host, port = server.sockets[0].getsockname()
    fake.address = f"{host}:{port}"
    async with server:
        yield fake


@asynccontextmanager
async def connected(fake: FakeRedis) -> AsyncGenerator[Connection]:
    async with serving(fake):
        connection = await connect(fake.address)
        try:
            yield connection
        finally:
            connection.close()


async def test_answers_find_their_commands_and_a_refusal_breaks_nothing_else() -> None:
    async with connected(FakeRedis()) as connection:
        written = connection.send(b"SET", b"k", b"v")
        refused = connection.send(b"FLUSH")
        read, absent = connection.send(b"GET", b"k"), connection.send(b"GET", b"x")
        assert await written == b"OK"
        with pytest.raises(RespError, match="unknown command"):
            await refused
        assert (await read, await absent) == (b"v", None)


async def test_a_broken_connection_ends_everything_that_waits_and_comes_after() -> None:
    async with connected(FakeRedis()) as connection:
        waiting = [connection.send(b"NONSENSE"), connection.send(b"GET", b"k")]
        found = await asyncio.gather(*waiting, return_exceptions=True)
        assert [type(error) for error in found] == [ConnectionError, ConnectionError]
        with pytest.raises(ConnectionError, match="Protocol error"):
            await connection.send(b"GET", b"k")


async def test_writes_that_come_while_one_waits_share_the_next_wait() -> None:
    fake = FakeRedis(replicas=1)
    async with connected(fake) as connection:
        waited = WaitWrites(connection, 1)
        await asyncio.gather(*(waited.send(b"SET", b"k%d" % n, b"v") for n in range(50)))
        await waited.send(b"SET", b"last", b"v")
    assert len(fake.data) == 51
    assert fake.commands.count(b"WAIT") == 2
    assert fake.commands[-1] == b"WAIT"


async def test_a_write_that_no_replica_has_is_an_error_and_not_a_fast_success() -> None:
    async with connected(FakeRedis(replicas=0)) as connection:
        with pytest.raises(RespError, match="0 of 1 replicas"):
            await WaitWrites(connection, 1).send(b"SET", b"k", b"v")


def test_a_synced_write_needs_a_replica_and_not_only_the_primary() -> None:
    async def write(replicas: int) -> object:
        async with connected(FakeRedis(replicas)) as connection:
            return await WaitWrites(connection, 1, synced=True).send(b"SET", b"k", b"v")

    assert asyncio.run(write(1)) == b"OK"
    with pytest.raises(RespError, match="0 of 1 replicas"):
        asyncio.run(write(0))


@pytest.mark.parametrize("replicas", [0, 1])
async def test_a_load_of_writes_waits_for_the_replicas_that_it_names(replicas: int) -> None:
    fake = FakeRedis()
    async with connected(fake) as connection:
        order = {**ORDER, "op": "put", "replicas": replicas}
        put = redis_load.operation(order, [connection])
        await asyncio.gather(*map(put, range(32)))
        assert len(fake.data) == 8
        assert (b"WAIT" in fake.commands) is bool(replicas)


async def test_the_information_of_a_server_is_a_table() -> None:
    async with serving(FakeRedis()) as fake:
        said = await redis_load.info({"address": fake.address, "section": "replication"})
        assert said == {"slave0": "ip=127.0.0.1,state=online"}
