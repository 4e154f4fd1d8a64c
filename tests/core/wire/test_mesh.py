"""Meshes over real sockets on loopback: connecting, sending, disconnecting and reconnecting."""

import errno
import math
import socket
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.core.errors import ConfigError, InvariantBroken, LimitExceeded
from quorate.core.wire import Lane, NoAuth, ProtocolError, WireLimits, heartbeat_threads
from tests.core.wire.hosts import QUICK, SECRET, Proxy, cluster, connected, make, run, until

pytestmark = [pytest.mark.sockets, pytest.mark.quick, pytest.mark.runner(run=run)]

MIB = 1024 * 1024


async def test_three_hosts_meet_and_messages_arrive_in_order() -> None:
    a, b, c = make("a"), make("b"), make("c")
    async with cluster(a, b, c):
        for n in range(500):
            assert a.send("b", {"n": n})
            assert c.send("b", {"n": n})
        await until(lambda: len(b.heard.messages) == 1000, "all messages")
        for peer in "ac":
            seen = [message["n"] for who, message in b.heard.messages if who == peer]
            assert seen == list(range(500))
        assert sorted(a.heard.ups) == ["b", "c"]
        await until(lambda: a.rtt("b") is not None, "a round trip")
        assert 0 < (a.rtt("b") or 0) < 1
        assert set(a.peers) == {"b", "c"}
        assert not a.send("z", {})
        assert not a.send("a", {})


async def test_peer_metadata_is_known_before_the_peer_is_up_or_heard() -> None:
    metadata = {"folder": "f1"}
    order: list[object] = []
    a = make("a", about=lambda peer: metadata)
    b = make(
        "b",
        on_peer_about=lambda peer, about: order.append((peer, dict(about))),
        on_peer_up=order.append,
        on_message=lambda peer, message: order.append(message),
    )
    async with cluster(a, b):
        assert a.send("b", {"n": 1})
        await until(lambda: {"n": 1} in order, "the message")
        first = [order.index(what) for what in (("a", {"folder": "f1"}), "a", {"n": 1})]
        assert first[0] < min(first[1:])
        assert order.count(("a", {"folder": "f1"})) == 2  # once a connection
        assert (dict(b.about("a")), a.about("b"), b.about("z")) == (metadata, {}, {})
        metadata = {"folder": "f2"}
        a._links["b"].redial("a story")
        await until(lambda: b.about("a") == {"folder": "f2"}, "what it tells now")


async def test_a_peer_is_dialled_at_its_announced_address_and_never_up_at_the_old_one() -> None:
    b = make("b")
    a = make("a", on_peer_about=lambda peer, about: a.add_peer(peer, str(about["address"])))
    await b.start()
    proxy = await Proxy(b.address or "").start()
    b._about = lambda peer: {"address": proxy.address}
    try:
        await a.start()
        b.add_peer("a", a.address or "")
        a.add_peer("b", b.address or "")
        await until(lambda: a.is_up("b"), "the link")
        assert a.reachability()["b"]["address"] == proxy.address
        assert proxy.connections == 1
        assert a.heard.ups == ["b"]
        assert a.heard.downs == []
    finally:
        await a.close()
        await b.close()
        await proxy.close()


async def test_a_bug_in_the_metadata_callback_stops_the_host_and_not_the_link() -> None:
    a = make("a", about=lambda peer: {"address": "x" * 256})
    b = make("b", on_peer_about=lambda peer, about: about["missing"])
    async with cluster(a, b):
        assert isinstance(a.heard.fatal[0], InvariantBroken)
        assert isinstance(b.heard.fatal[0], InvariantBroken)


async def test_long_messages_travel_in_pieces_and_arrive_whole() -> None:
    a, b = make("a"), make("b")
    async with cluster(a, b):
        sizes = [1, 64 * 1024 - 30, 64 * 1024, 300_000, 5 * MIB]
        for size in sizes:
            assert a.send("b", {"size": size, "body": b"x" * size}, Lane.BULK)
        await until(lambda: len(b.heard.messages) == len(sizes), "all messages")
        for _peer, message in b.heard.messages:
            assert len(message["body"]) == message["size"]
        with pytest.raises(LimitExceeded):
            a.send("b", {"body": bytes(34 * MIB)})


async def test_an_urgent_message_overtakes_fifty_megabytes() -> None:
    limits = WireLimits(bulk_queue_bytes_max=64 * MIB)
    order: list[str] = []
    a = make("a", limits=limits)
    b = make("b", limits=limits, on_message=lambda peer, m: order.append(m["kind"]))
    async with cluster(a, b):
        body = bytes(5 * MIB)
        for _ in range(10):
            assert a.send("b", {"kind": "bulk", "body": body}, Lane.BULK)
        assert a.send("b", {"kind": "normal"}, Lane.NORMAL)
        assert a.send("b", {"kind": "urgent"}, Lane.URGENT)
        await until(lambda: len(order) == 12, "everything")
        assert order[:2] == ["urgent", "normal"]
        for _ in range(10):
            assert a.send("b", {"kind": "bulk", "body": body}, Lane.BULK)
        await until(lambda: len(order) == 13, "the first bulk message, the rest on its way")
        assert a.send("b", {"kind": "late urgent"}, Lane.URGENT)
        await until(lambda: len(order) == 23, "everything")
        assert order.index("late urgent") <= 16


async def test_queues_are_bounded_and_a_sender_can_wait_for_room() -> None:
    limits = WireLimits(bulk_queue_bytes_max=MIB, transport_buffer_bytes_max=256 * 1024)
    a, b = make("a", limits=limits), make("b", limits=limits)
    async with cluster(a, b):
        proxy = await Proxy(b.address or "").start()
        try:
            a.set_override("b", proxy.address)
            await until(lambda: proxy.connections == 1 and a.is_up("b"), "through the proxy")
            proxy.cut()
            sent = 0
            body = bytes(60_000)

            def stuck() -> bool:
                nonlocal sent
                while a.send("b", {"body": body}, Lane.BULK):
                    sent += 1
                link = a._links["b"]
                is_blocked = link._paused or link._pacer.is_blocked
                return is_blocked and a.statistics()["links"]["b"]["queued_bytes"][2] > MIB / 2

            await until(stuck, "the lane to fill up")
            queues: Any = a.statistics()["links"]
            assert queues["b"]["queued_bytes"][2] <= MIB
            assert queues["b"]["transport_bytes"] <= 256 * 1024
            assert a.send("b", {"urgent": 1}, Lane.URGENT)
            proxy.heal()
            await until(lambda: len(b.heard.messages) >= sent, "all that was accepted")
        finally:
            await proxy.close()


@pytest.mark.parametrize("listen", ["0.0.0.0:0", "[::]:0"])
@pytest.mark.parametrize("auth", [NoAuth(), SECRET], ids=["none", "secret"])
async def test_without_tls_a_host_stays_on_loopback(listen: str, auth: Any) -> None:
    mesh = make("a", listen=listen, auth=auth)
    with pytest.raises(ConfigError, match="TlsFiles"):
        await mesh.start()
    await mesh.close()
    mesh = make("a", {"b": "192.0.2.1:7000"}, auth=auth)
    async with cluster(mesh):
        await until(lambda: mesh.reachability()["b"]["problem"], "a problem")
        assert "not a loopback address" in str(mesh.reachability()["b"]["problem"])


@pytest.mark.parametrize(
    "wrong",
    [
        {"listen": "nonsense"},
        {"peers": {"b": "nowhere"}},
        {"peers": {"b": "127.0.0.1:0"}},
        {"peers": {"": "127.0.0.1:1"}},
        {"dial_overrides": {"b": "x"}},
        {"cluster_id": ""},
    ],
)
def test_a_wrong_setting_is_refused_when_it_is_given(wrong: dict[str, Any]) -> None:
    with pytest.raises(ConfigError):
        make("a", **wrong)


async def test_a_port_in_use_is_reported() -> None:
    a = make("a")
    async with cluster(a):
        second = make("b", listen=a.address)
        with pytest.raises(ConfigError, match="cannot listen on"):
            await second.start()


async def test_a_handler_that_raises_is_fatal_and_the_reader_lives() -> None:
    seen: list[Any] = []

    def handler(peer: str, message: dict[str, Any]) -> None:
        seen.append(message)
        if message.get("boom"):
            raise RuntimeError("boom")
        if message.get("bad"):
            raise ProtocolError("not a message we know")

    a, b = make("a"), make("b", on_message=handler)
    async with cluster(a, b):
        a.send("b", {"boom": 1})
        a.send("b", {"n": 1})
        await until(lambda: len(seen) == 2, "both messages")
        assert len(b.heard.fatal) == 1
        assert isinstance(b.heard.fatal[0], InvariantBroken)
        assert isinstance(b.heard.fatal[0].__cause__, RuntimeError)
        assert a.heard.downs == []
        a.send("b", {"bad": 1})
        await until(lambda: a.heard.downs == ["b"], "the connection is closed")
        assert "not a message we know" in a.heard.problems[0][1]
        assert len(b.heard.fatal) == 1
        await connected(a, b)


async def test_running_out_of_descriptors_is_a_pause_and_not_the_end() -> None:
    class Starved:
        """A listening socket on a machine that has no descriptors left for a while."""

        def __init__(self, sock: socket.socket) -> None:
            self.sock = sock
            self.errors = [errno.ECONNABORTED, errno.EMFILE, errno.ENFILE, errno.ENOBUFS]

        def accept(self) -> Any:
            if self.errors:
                number = self.errors.pop(0)
                raise OSError(number, "planted")
            return self.sock.accept()

        def __getattr__(self, name: str) -> Any:
            return getattr(self.sock, name)

    limits = WireLimits(accept_retry_s=0.01)
    a, b = make("a", limits=limits), make("b", limits=limits)
    async with cluster(a, b, meet=False):
        listener: Any = b._listener
        listener._sock = Starved(listener._sock)
        await connected(a, b)
        assert listener._sock.errors == []
        assert b.statistics()["accept_errors"] == 3


def test_limits_of_the_quick_tests_are_valid() -> None:
    assert QUICK.ping_interval_s < QUICK.twin_silence_s


async def test_a_heartbeat_thread_is_heard_and_takes_no_place() -> None:
    a, b = make("a"), make("b")
    async with cluster(a, b):
        before = b.heard.ups[:], b.heard.downs[:]
        for _ in range(2):
            heartbeat_thread = make(
                "a",
                listen=None,
                about=lambda peer: {heartbeat_threads.KEY: heartbeat_threads.IS_ONE},
            )
            async with cluster(heartbeat_thread, meet=False):
                heartbeat_thread.add_peer("b", b.address or "")
                await until(
                    lambda heartbeat_thread=heartbeat_thread: heartbeat_thread.send(
                        "b", {"says": "wait"}
                    ),
                    "a link",
                )
                await until(lambda: b.heard.messages, "a message")
                assert b.heard.messages.pop() == ("a", {"says": "wait"})
                assert a.send("b", {"n": 1}) and b.send("a", {"n": 2})
                await until(lambda: a.heard.messages and b.heard.messages, "both directions")
                assert (a.heard.messages.pop(), b.heard.messages.pop()) == (
                    ("b", {"n": 2}),
                    ("a", {"n": 1}),
                )
        assert (b.heard.ups, b.heard.downs) == before
        assert not b.heard.problems and not a.heard.problems


@pytest.mark.parametrize(("stall_s", "closed_after_s"), [(0, 6), (0.5, 11), (1, 26), (60, 26)])
async def test_a_silent_link_is_closed_after_five_seconds_without_stalls(
    monkeypatch, stall_s, closed_after_s
) -> None:
    a, b = make("a", limits=WireLimits()), make("b", limits=WireLimits())
    async with cluster(a, b):
        peer, redials = a._peers["b"], []
        start_s = now_s = math.ceil(a._clock.monotonic())
        peer.link.liveness.acknowledged_at_s = start_s
        with monkeypatch.context() as patch:
            patch.setattr(a, "_clock", SimpleNamespace(monotonic=lambda: now_s))
            patch.setattr(peer.link, "redial", lambda why: redials.append(now_s - start_s))
            for elapsed_s in range(30):
                now_s = start_s + elapsed_s
                if elapsed_s <= 20:
                    a.discount_stall("b", stall_s)
                peer.link.on_tick(now_s)
        assert redials[0] == closed_after_s


async def test_messages_that_wait_for_the_window_are_sent_at_close() -> None:
    a, b = make("a"), make("b")
    async with cluster(a, b):
        for _ in range(200):
            assert a.send("b", {"body": bytes(1000)})
        a.uncork()
        await a.close()
        await until(lambda: len(b.heard.messages) == 200, "all messages")
