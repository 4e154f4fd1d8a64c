"""Positive controls: each test removes one guarantee, and the matching scenario must fail."""

import inspect
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from quorate.core.values import codec
from quorate.core.wire import (
    Lane,
    ProtocolError,
    accept,
    address,
    certificates,
    duplicate_ids,
    frames,
    link,
    liveness,
    send_queues,
)
from quorate.core.wire import inbound as reception
from tests.core.values import test_codec
from tests.core.wire import (
    hosts,
    test_frames,
    test_hostile,
    test_mesh,
    test_mesh_interface,
    test_misbehaving_peers,
    test_renewal,
    test_send_queues,
)

pytestmark = pytest.mark.sockets

Mutant = Callable[[pytest.MonkeyPatch], None]


def no_twins(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(duplicate_ids, "decide", lambda **_: None)


def forget_acks(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(liveness.PeerLiveness, "on_ack", lambda self, number, now_s: None)


def forget_own_sleep(patch: pytest.MonkeyPatch) -> None:
    before = link.Link.on_tick

    def on_tick(self: Any, now_s: float) -> None:
        self._ticked_at_s = now_s
        before(self, now_s)

    patch.setattr(link.Link, "on_tick", on_tick)


def late_bytes(patch: pytest.MonkeyPatch) -> None:
    before = accept.Inbound.data_received

    def data_received(self: Any, data: bytes) -> None:
        self._over = False
        before(self, data)

    patch.setattr(accept.Inbound, "data_received", data_received)


def accept_ends(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(accept.Listener, "_listen", lambda self: None)


def one_lane(patch: pytest.MonkeyPatch) -> None:
    before = send_queues.SendQueues.put
    patch.setattr(
        send_queues.SendQueues, "put", lambda self, payload, lane: before(self, payload, Lane.BULK)
    )


def endless_queue(patch: pytest.MonkeyPatch) -> None:
    before = send_queues.SendQueues.__init__

    def endless(self: Any, limits: Any) -> None:
        before(self, limits)
        self._max = (10_000, 10_000, 10_000)

    patch.setattr(send_queues.SendQueues, "__init__", endless)


def handler_silent(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(reception.InboundConnections, "on_broken", lambda self, doing, error: None)


def all_is_loopback(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(address, "is_loopback", lambda host: True)
    # Without its guard, the host must still not open a port to other machines.
    bind = socket.socket.bind
    patch.setattr(socket.socket, "bind", lambda self, target: bind(self, ("127.0.0.1", target[1])))


def rest_is_lost(patch: pytest.MonkeyPatch) -> None:
    before = frames.Decoder._cut

    def cut(self: Any, buffer: Any, events: Any) -> int:
        before(self, buffer, events)
        return len(buffer)

    patch.setattr(frames.Decoder, "_cut", cut)


def unlimited_pieces(patch: pytest.MonkeyPatch) -> None:
    before = frames.Decoder.feed

    def feed(self: Any, data: bytes) -> Any:
        self._parts_bytes = 0
        return before(self, data)

    patch.setattr(frames.Decoder, "feed", feed)


def values_unseen(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(codec, "fits", lambda value, depth_max: True)


def acks_unbounded(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(accept, "ANSWERS_BYTES_MAX", 10**9)


def strangers_unbounded(patch: pytest.MonkeyPatch) -> None:
    before = reception.InboundConnections.make_inbound

    def make_inbound(self: Any) -> Any:
        kept, self.strangers = self.strangers, {}
        inbound = before(self)
        self.strangers = {**kept, inbound: None}
        return inbound

    patch.setattr(reception.InboundConnections, "make_inbound", make_inbound)


def files_read_once(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(certificates.Certificates, "_renew", lambda self, marks: None)


def in_a_folder(scenario: Callable[[Path], object]) -> Callable[[], object]:
    def run_in_folder() -> object:
        with TemporaryDirectory() as folder:
            return scenario(Path(folder))

    return run_in_folder


SCENARIOS: list[tuple[Mutant, Callable[[], object]]] = [
    (
        no_twins,
        test_mesh_interface.test_two_processes_with_one_id_are_detected_and_both_are_notified,
    ),
    (
        forget_acks,
        test_mesh_interface.test_a_one_way_cut_shows_on_both_sides_and_the_good_way_does_not_flap,
    ),
    (forget_own_sleep, test_mesh_interface.test_a_host_that_itself_slept_does_not_blame_its_links),
    (
        late_bytes,
        test_misbehaving_peers.test_a_connection_of_the_same_process_replaces_the_older_one_and_its_bytes_are_dead,
    ),
    (accept_ends, test_mesh.test_running_out_of_descriptors_is_a_pause_and_not_the_end),
    (one_lane, test_mesh.test_an_urgent_message_overtakes_fifty_megabytes),
    (endless_queue, test_send_queues.test_a_full_lane_refuses_and_the_others_go_on),
    (handler_silent, test_mesh.test_a_handler_that_raises_is_fatal_and_the_reader_lives),
    (
        all_is_loopback,
        lambda: test_mesh.test_without_tls_a_host_stays_on_loopback("0.0.0.0:0", hosts.SECRET),
    ),
    (rest_is_lost, test_frames.test_a_trickle_of_bytes_costs_no_more_than_its_length),
    (unlimited_pieces, test_misbehaving_peers.test_pieces_that_never_end_are_bounded),
    (
        values_unseen,
        lambda: test_codec.test_a_value_that_cannot_be_kept_is_refused_with_its_place(
            {1, 2}, "set"
        ),
    ),
    (acks_unbounded, test_misbehaving_peers.test_a_peer_that_pings_and_never_reads_is_bounded),
    (strangers_unbounded, test_hostile.test_slow_strangers_are_few_and_soon_gone),
    (
        files_read_once,
        in_a_folder(test_renewal.test_new_connections_in_both_directions_use_the_renewed_files),
    ),
]


@pytest.mark.parametrize(("plant", "scenario"), SCENARIOS, ids=lambda v: getattr(v, "__name__", ""))
def test_an_injected_fault_is_found(
    plant: Mutant, scenario: Callable[[], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hosts, "MAX_WAIT_S", 1.0)
    run = partial(hosts.run, seconds=2.0)
    monkeypatch.setattr(test_renewal, "run", run)
    plant(monkeypatch)
    with pytest.raises((AssertionError, TimeoutError, ProtocolError, pytest.fail.Exception)):
        if inspect.iscoroutine(result := scenario()):
            run(result)
