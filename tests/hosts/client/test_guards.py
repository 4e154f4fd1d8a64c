"""Client authentication, permissions and limits, and malformed frames."""

import asyncio
import random
from collections import Counter
from pathlib import Path

import aiohttp
import pytest

import quorate
from quorate.core.machine import commands
from quorate.core.values import codec
from quorate.core.values.codec import Malformed
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.client import frames
from quorate.hosts.client.host_only import REFUSED
from quorate.hosts.client.values import _packed, pack, unpack
from quorate.hosts.server.rpc import connection
from tests.certificates import dev_certificates
from tests.hosts.client.cluster_support import PATIENT, connected, hosts, ports, scenario
from tests.hosts.client.frame_support import replies
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

TOKEN = "a-token-of-enough-letters"
MESSAGE = (
    "shop",
    "note",
    encode_call((1,), {}, ""),
    {"timeout": 1},
    ("tests.hosts.client.cluster_support:Shop", {}),
)
GOOD = [
    ("group.propose", (commands.txn([], [commands.put("k", b"\1")]),)),
    ("group.propose", (commands.once(bytes(16), 1, commands.lock_acquire("l", 5, b"o")),)),
    ("group.read", ("local", "kv_page", ("k", "", "", 10))),
    ("leases.renew", ([1, 2],)),
    ("agents.ask", (MESSAGE,)),
    ("agents.list", ("*", "", 10, "")),
    ("run.send", (None, "run", "name", quorate.Compacted("gone", 3))),
    ("store.change", ("id", ("s", {"durable": True}, None), "put", ("k", {"a": 1}), [])),
]


def call(id_: int, name: str, body: bytes) -> bytes:
    return frames.write([frames.Request(frames.CALL, id_, 1000, name, body)])


def damaged(rng: random.Random, data: bytes) -> bytes:
    at = rng.randrange(len(data))
    return data[:at] + rng.randbytes(rng.choice((0, 1, 1, 1, 4))) + data[at + 1 :]


def body_of(args: object, *, is_cbor: bool) -> bytes:
    return codec.dumps(_packed(args, 0, False)) if is_cbor else pack(args, "")


@pytest.mark.parametrize("is_cbor", [False, True])
def test_any_bytes_are_a_frame_or_malformed(is_cbor: bool) -> None:
    rng, ends = random.Random(is_cbor), Counter[str]()
    for _ in range(3000):
        name, args = rng.choice(GOOD)
        body = body_of(args, is_cbor=is_cbor)
        request = call(1, name, body)
        reply = frames.write([frames.Reply(frames.ANSWER, 1, 2, 3, body)])
        for read, data in ((frames.read_requests, request), (frames.read_replies, reply)):
            try:
                for frame in read(damaged(rng, data)):
                    unpack(frame.body)
                ends["read"] += 1
            except Malformed:
                ends["malformed"] += 1
    assert min(ends["read"], ends["malformed"]) > 100


@scenario
async def test_every_damaged_call_is_answered(caplog: pytest.LogCaptureFixture) -> None:
    rng = random.Random(0)
    async with hosts() as cluster:
        served = connection.CallHandler(cluster.hosts["a"], "admin", lambda *_: None)
        for id_ in range(3000):
            name, args = rng.choice(GOOD)
            body = body_of(args, is_cbor=id_ % 2 == 0)
            served.on_message(call(id_, name, damaged(rng, body)))
        kinds = {reply.kind for reply in await replies(served, 3000)}
        assert kinds == {frames.ANSWER, frames.ERROR}
        assert await cluster.hosts["a"].kv.increment("well") == 1
    assert "Traceback" not in caplog.text


@scenario
async def test_the_token_and_the_certificate_count(tmp_path: Path) -> None:
    files = dev_certificates(tmp_path, ["localhost"])["localhost"]
    tls = quorate.TlsFiles(str(files.cert), str(files.key))
    async with hosts(admin="localhost:0", admin_token=TOKEN, admin_tls=tls) as cluster:
        for address in (ports(cluster), ports(cluster).replace("https://", "dns:")):
            async with quorate.connect(address, token=TOKEN, ca=files.ca, **PATIENT) as client:
                assert await client.kv.increment("n") > 0
        for token, ca, why in (
            (None, files.ca, "token="),
            ("x", files.ca, "token="),
            (TOKEN, None, "ca="),
        ):
            with pytest.raises(quorate.ConfigError, match=why):
                await quorate.connect(ports(cluster), token=token, ca=ca, **PATIENT).start()
        plain = ports(cluster).removeprefix("https://")
        with pytest.raises(quorate.NotCommitted, match=plain):
            await quorate.connect(plain, timeout=0.01).start()


@pytest.mark.parametrize("text", ["", "a", "a:0", "a:x", "a:1,", "ftp://a:1", "u@a:1", ["a:1"]])
def test_an_address_without_an_admin_port_is_refused_at_once(text: str) -> None:
    with pytest.raises(quorate.ConfigError):
        quorate.connect(text)


@scenario
async def test_pages_other_protocols_and_other_frames_are_refused() -> None:
    async with hosts(admin_connections_max=2) as cluster, aiohttp.ClientSession() as http:
        url, ours = f"http://{ports(cluster)}{frames.PATH}", {"protocols": [frames.PROTOCOL]}
        for status, how in (
            (403, {"origin": "http://page.invalid"}),
            (403, {"headers": {"Host": "page.invalid"}}),
            (400, {"protocols": ["quorate.0"]}),
        ):
            with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
                await http.ws_connect(url, **ours | how)
            assert refused.value.status == status
        async with http.ws_connect(url, **ours, headers={frames.CLIENT_HEADER: "0.5.0 test"}) as ws:
            [about] = frames.read_replies(await ws.receive_bytes())
            assert about.kind == frames.ABOUT
            await ws.send_bytes(call(1, "stop", pack((), "")))
            [refusal] = frames.read_replies(await ws.receive_bytes())
            assert "knows no call" in str(unpack(refusal.body))
            with pytest.raises(quorate.NotCommitted, match="is not accepting clients"):
                await quorate.connect(ports(cluster), timeout=0.01, silence=60).start()
            await ws.send_str("hello")
            assert (await ws.receive()).type.name in ("CLOSED", "ERROR")


@scenario
async def test_host_only_features_are_refused_with_an_explanation() -> None:
    async with connected() as (_, client):
        for name in ("quorate", "quorate.runs", "s:carts"):
            own = client.kv.namespace(name, reserved=True)
            txn = own.txn(quorate.Then(quorate.delete("k")), request_id="r")
            for work in (own.put("k", 1), own.get("k"), own.range(), anext(own.watch()), txn):
                with pytest.raises(quorate.UsageError, match="quorate's own"):
                    await work
        with pytest.raises(quorate.UsageError, match="for hosts"):
            await client._parts.transport.propose(commands.close_session(), 1, None)
        with pytest.raises(quorate.UnknownClass):
            await client.agents.get("tests.hosts.client.cluster_support:Other", "x").note()
        for act in (
            client.agents.count,
            lambda: client.store("s", consistency="eventual").local,
            lambda: client.cache("c"),
        ):
            with pytest.raises(quorate.UsageError, match="is for hosts"):
                act()
        with pytest.raises(quorate.UsageError, match="`await` it"):
            list(client.agents.list())
        with pytest.raises(quorate.UsageError, match="belongs to the event loop"):
            await asyncio.to_thread(asyncio.run, client.kv.get("k"))
    page = (ROOT / "docs/reference/clients.md").read_text(encoding="utf-8")
    assert [name for name in REFUSED if f"`{name}`" not in page] == []


@scenario
async def test_past_a_limit_a_call_fails_and_the_connection_stays(monkeypatch) -> None:
    async with connected() as (host, client):
        for number in range(17):
            await host.kv.put(f"k/{number}", bytes(1_000_000))
        assert len([record async for record in client.kv.range("k/")]) == 17
        with pytest.raises(quorate.LimitExceeded, match="the limit is"):
            await client.agents.get("any").take(*[bytes(1_000_000)] * 34)
        assert client.statistics()["connections_total"] == 1

        monkeypatch.setattr(frames, "CALLS_MAX", 20)
        monkeypatch.setattr(connection, "UNSENT_BYTES_MAX", 1_500_000)
        unread = connection.CallHandler(host, "admin", lambda *_: None)
        for id_ in range(30):
            read = "linearizable", "kv_get", ("k/1", "")
            unread.on_message(call(id_, "group.read", pack(read, "")))
        said = [unpack(reply.body) for reply in await replies(unread, 30)]
        assert Counter(type(one).__name__ for one in said) == {"KvRecord": 2, "Overloaded": 28}
        assert "too many calls" in str(said[0])
