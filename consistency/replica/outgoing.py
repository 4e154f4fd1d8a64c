"""Pushes this host's updates to the other owners, with one log cursor per peer.

Only synced records are sent, in order. A record stays in the log until it is acknowledged, so the
log also serves for hinted handoff. Unacknowledged records are resent after a reconnect, a gap or a
timeout. A peer's progress is based only on what the peer has reported.

A peer that owns none of a record's keys still needs the record's sequence numbers, because sessions
and tombstones wait for them. It gets a progress notice, which is a batch without updates and may
span many records. Notices are rate-limited, so that the cost of an update does not grow with the
number of hosts. A peer that sends a probe is waiting for something, and is exempt for a while.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import KW_ONLY, dataclass, field
from itertools import islice
from operator import attrgetter
from typing import Any

from quorate.consistency.merkle.ports import Send
from quorate.consistency.replica import batches
from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.consistency.replica.recipients import Routes
from quorate.consistency.replica.redo_log import OwnRecord, RedoLog
from quorate.consistency.replica.states import Vector
from quorate.core.errors import CorruptStorage

CLOCK_RETRY_S = 1.0
"""The pause in the pushes to a peer that has refused this host's clock, or has a gap."""
HURRY_S = 1.0
"""How long a peer gets every notice at once after its probe."""
NOTICE_WAIT_S = 0.01
"""How long notices wait when their rate limit is reached."""
ROUTED_RECORDS_MAX = 256
"""A longer backlog of records, as after a restart, is pushed to all peers without being split."""
_position = attrgetter("position")


@dataclass(slots=True)
class Peer:
    """What one peer has of this host's updates."""

    host: str
    greeted: bool = False
    """Whether the peer has sent `hello` over the current link."""
    acked: Vector = field(default_factory=dict)
    """For each local actor, the last sequence number on the peer's disk."""
    parts: Vector = field(default_factory=dict)
    """For each local actor, the last part of a large update that the peer has buffered."""
    sent: int = 0
    """Log position up to which everything was pushed over this link."""
    needed: int = 0
    """Log position up to which records are pushed without regard to the limit on notices."""
    hurried_until: float = 0.0
    unacked: deque[tuple[int, int, int, int]] = field(default_factory=deque)
    """(position, actor, upto, bytes) pushed and not acknowledged."""
    unacked_bytes: int = 0
    received_bytes: int = 0
    """The total that has left the send window."""
    last_notified: float = 0.0
    hold_until: float = 0.0
    refuses_until: float = 0.0
    """Until this time, the peer counts as rejecting this host's clock."""
    wall: tuple[int, float] | None = None
    """The peer's wall clock in milliseconds, and the monotonic time of that report."""
    rescan: tuple[int, int, int] | None = None
    """(epoch, next position, last position) of a running rescan."""

    def came(self, actor: int) -> int:
        """Return the last sequence number of a local actor that the peer has received."""
        return max(self.acked.get(actor, 0), self.parts.get(actor, 0))

    def check_unacked(self) -> None:
        """Remove the records that the peer has received from the send window."""
        while self.unacked and self.unacked[0][2] <= self.came(self.unacked[0][1]):
            size_bytes = self.unacked.popleft()[3]
            self.unacked_bytes -= size_bytes
            self.received_bytes += size_bytes


def message(kind: str, **parts: Any) -> dict[str, Any]:
    """A message between store replicas."""
    return {"type": "st", "k": kind, **parts}


def _span(
    first: OwnRecord, last: OwnRecord, stamp_max: int, updates: list[batches.Update]
) -> tuple[OwnRecord, bytes]:
    """Return a record that spans `first` to `last`, and its body with only these updates."""
    batch = batches.Batch(last.actor, first.prev, last.upto, stamp_max, updates)
    return last._replace(prev=first.prev), batches.encode_batch(batch)


@dataclass(eq=False, repr=False)
class UpdateSender:
    """All cursors of one host."""

    log: RedoLog
    send: Send
    config: ReplicaConfig
    _: KW_ONLY
    heads: Callable[[], Vector]
    """Returns the last durable sequence number of each local actor."""
    times_ms: Callable[[], tuple[int, int]]
    now: Callable[[], float]

    def __post_init__(self) -> None:
        self.routes: Routes | None = None
        """The recipients of each update, or None if every update goes to every peer."""
        self._routed = 0
        """Log position up to which `Peer.needed` accounts for the records."""
        self._notices, self._notices_at = float(self.config.notices_burst), self.now()
        """The notices that may be sent, and the time at which that was computed."""
        self._scan_at = 0.0
        """While the limit holds notices back, when `pump` next visits all peers."""
        self._urgent: dict[str, Peer] = {}
        """The peers that it visits until then: those that are hurried or lack updates."""
        self._rescanning: dict[str, Peer] = {}
        self.rescan_fields: Callable[[], dict[str, Any]] = dict
        """Returns further fields for the message that ends a rescan."""
        self.peers: dict[str, Peer] = {}
        self._counts = {"pushes": 0, "pushed_bytes": 0, "rewinds": 0, "gaps": 0}

    def peer(self, host: str) -> Peer:
        found = self.peers.get(host)
        if found is None:
            found = self.peers[host] = Peer(host)
        return found

    def on_hello(self, host: str, has: Vector, parts: Vector) -> None:
        """Start pushing to a peer from the position that it has reported."""
        peer = self.peer(host)
        peer.greeted = True
        peer.acked = dict(has)
        peer.parts = parts
        self.rewind(peer)

    def on_down(self, host: str) -> None:
        if peer := self.peers.get(host):
            peer.greeted = False
            peer.unacked.clear()
            peer.unacked_bytes = 0

    def rewind(self, peer: Peer) -> None:
        """Move the peer's cursor back to the last record that it has received."""
        self._counts["rewinds"] += 1
        peer.unacked.clear()
        peer.unacked_bytes = 0
        peer.last_notified = self.now()
        peer.sent = 0
        peer.needed = self.log.own[-1].position if self.log.own else 0
        peer.hold_until = 0.0
        self._urgent[peer.host] = peer
        for record in self.log.own:
            if record.upto > peer.came(record.actor):
                break
            peer.sent = record.position

    def on_ack(self, host: str, actor: int, upto: int) -> bool:
        """Record an acknowledgement, and return whether it is new."""
        peer = self.peer(host)
        peer.last_notified = self.now()
        if notification := upto > peer.acked.get(actor, 0):
            peer.acked[actor] = upto
        peer.check_unacked()
        return notification

    def on_parts(self, host: str, parts: Vector) -> None:
        """Record the parts of a large update that the peer has buffered."""
        peer = self.peer(host)
        peer.last_notified = self.now()
        peer.parts = parts
        peer.check_unacked()

    def hurry(self, host: str) -> bool:
        """Exempt a peer from the limit on notices for `HURRY_S`. Return whether it lacks any."""
        peer = self.peers.get(host)
        if peer is None or self.routes is None:
            return False
        peer.hurried_until = self.now() + HURRY_S
        self._urgent[host] = peer
        return peer.sent < self._routed

    def pump(self, synced_position: int) -> bool:
        """Push to every peer what it lacks, as far as its window allows.

        Returns True if the rate limit held back notices. Call again after `NOTICE_WAIT_S`.
        """
        if not self.log.own:
            return False
        if self.routes is None:
            for peer in self.peers.values():
                if peer.greeted:
                    self._pump(peer, synced_position)
            return False
        self._route(self.routes, synced_position)
        now = self.now()
        routed = self._routed
        silent_since = now - self.config.silence_s
        waiting: list[Peer] = []
        scans_all, urgent, self._urgent = now >= self._scan_at, self._urgent, {}
        for peer in (self.peers if scans_all else urgent).values():
            if not peer.greeted:
                continue
            if (
                peer.sent < peer.needed
                or now < peer.hurried_until
                or (peer.last_notified < silent_since and peer.unacked)
            ):
                self._urgent[peer.host] = peer
                self._pump(peer, synced_position)
            elif peer.sent < routed:
                waiting.append(peer)
        if not scans_all:
            return True
        if waiting and not self._send_notices(waiting, synced_position):
            self._scan_at = now + 0.9 * NOTICE_WAIT_S  # the caller's timer may be a little early
            return True
        self.routes.clear()
        return False

    def _route(self, routes: Routes, synced_position: int) -> None:
        """Split the newly synced records, and mark the peers that they have updates for."""
        own = self.log.own
        first = self._first_after(self._routed)
        backlog = len(own) - first > ROUTED_RECORDS_MAX
        for at in range(max(first, len(own) - ROUTED_RECORDS_MAX), len(own)):
            record = own[at]
            if record.position > synced_position:
                break
            hosts: Iterable[str] = self.peers
            if not backlog and record.size_bytes <= self.config.push_longest_bytes:
                hosts = routes.add(record.position, self._body(record)).bodies
            for host in hosts:
                if (peer := self.peers.get(host)) is not None:
                    peer.needed = max(peer.needed, record.position)
                    self._urgent[host] = peer
            self._routed = record.position

    def _send_notices(self, waiting: list[Peer], synced_position: int) -> bool:
        """Notify the peers that are furthest behind. Return False if the limit stopped that."""
        now = self.now()
        config = self.config
        gained = (now - self._notices_at) * config.notices_per_s
        self._notices = min(config.notices_burst, self._notices + gained)
        self._notices_at = now
        if self._notices < 1:
            return False
        for peer in sorted(waiting, key=attrgetter("sent")):
            if self._notices < 1:
                return False
            before = peer.sent
            self._pump(peer, synced_position)
            self._notices -= peer.sent != before
        return True

    def check_for_gaps(self) -> None:
        """Send `gap` to peers that lack updates of an actor with no records left in the log."""
        kept = {record.actor for record in self.log.own}
        for actor, head in self.heads().items():
            for peer in self.peers.values():
                lacks = peer.greeted and peer.acked.get(actor, 0) < head
                if lacks and actor not in kept and self.now() >= peer.hold_until:
                    self._tell_gap(peer, actor)

    def _pump(self, peer: Peer, synced_position: int) -> None:
        now = self.now()
        if now < peer.hold_until:
            return
        if peer.unacked and now - peer.last_notified > self.config.silence_s:
            self.rewind(peer)
        while self.log.own[-1].position > peer.sent:
            if peer.unacked_bytes >= self.config.push_window_bytes:
                return
            records, bodies = self._next(peer, synced_position)
            if not records or not self.send(peer.host, self._push(bodies), True):
                return
            if not peer.unacked:
                peer.last_notified = now
            for record, body in zip(records, bodies, strict=True):
                peer.unacked.append((record.position, record.actor, record.upto, len(body)))
                peer.unacked_bytes += len(body)
                self._counts["pushed_bytes"] += len(body)
            peer.sent = records[-1].position
            self._counts["pushes"] += 1

    def _push(self, bodies: list[bytes], **parts: Any) -> dict[str, Any]:
        """Build a push. It includes this host's time, so that clock skew is noticed early."""
        return message("push", b=bodies, w=self.times_ms(), **parts)

    def _next(self, peer: Peer, synced_position: int) -> tuple[list[OwnRecord], list[bytes]]:
        """The records of the next push, and their bodies."""
        records: list[OwnRecord] = []
        bodies: list[bytes] = []
        size_bytes = 0
        for record, routed in self._unsent(peer):
            if record.position > synced_position:
                break
            if not records and record.upto <= peer.acked.get(record.actor, 0):
                peer.sent = record.position  # an exchange has delivered it
                continue
            if record.size_bytes > self.config.push_longest_bytes:
                if not records:
                    self._tell_gap(peer, record.actor)
                break
            if self._has(peer, record.actor, records) < record.prev:
                self._tell_gap(peer, record.actor)
                break
            body = routed or self.body_for(peer.host, record)
            if records and size_bytes + len(body) > self.config.push_bytes_max:
                break
            records.append(record)
            bodies.append(body)
            size_bytes += len(body)
        return records, bodies

    def _unsent(self, peer: Peer) -> Iterator[tuple[OwnRecord, bytes | None]]:
        """Yield the records after the peer's cursor, with their bodies if they have a route.

        Consecutive records without updates for the peer are joined with the next one that has any,
        or else into one notice.
        """
        kept = self.routes.kept if self.routes else {}
        first = last = None
        stamp_max = 0
        for record in islice(self.log.own, self._first_after(peer.sent), None):
            route = kept.get(record.position)
            if (
                first
                and last
                and not (route and record.actor == last.actor and record.prev == last.upto)
            ):
                yield _span(first, last, stamp_max, [])
                first = None
                stamp_max = 0
            if route is None:
                yield record, None
                continue
            if route.stamp_max > stamp_max:
                stamp_max = route.stamp_max
            if peer.host not in route.bodies:
                first = first or record
                last = record
                continue
            body = route.bodies[peer.host]
            yield (
                _span(first, record, stamp_max, batches.updates_of(body))
                if first
                else (record, body)
            )
            first = None
            stamp_max = 0
        if first and last:
            yield _span(first, last, stamp_max, [])

    def _has(self, peer: Peer, actor: int, records: list[OwnRecord]) -> int:
        """Return the actor's last sequence number that the peer has or is being sent."""
        for record in reversed(records):
            if record.actor == actor:
                return record.upto
        for _, of, upto, _ in reversed(peer.unacked):
            if of == actor:
                return upto
        return peer.came(actor)

    def _tell_gap(self, peer: Peer, actor: int) -> None:
        """Tell the peer to use anti-entropy, because the log no longer has what it needs."""
        now = self.now()
        head = self.heads().get(actor, 0)
        if not peer.unacked and self.send(peer.host, message("gap", a=actor, h=head), False):
            self._counts["gaps"] += 1
            peer.hold_until = now + CLOCK_RETRY_S

    def _first_after(self, position: int) -> int:
        """Return the index in `log.own` of the first record after `position`."""
        return bisect_right(self.log.own, position, key=_position) if position else 0

    def body_for(self, host: str, record: OwnRecord) -> bytes:
        """Return the record's bytes, without the updates of keys that the peer does not own."""
        body = self._body(record)
        return self.routes.body_for(host, record.position, body) if self.routes else body

    def _body(self, record: OwnRecord) -> bytes:
        if (body := self.log.body(record.position)) is None:
            raise CorruptStorage(f"own log record {record.position} is gone")
        return body

    # --- rescans ----------------------------------------------------------------------------------

    def start_rescan(self, host: str, epoch: int) -> None:
        """Start resending the whole retained log to a new owner, including acknowledged records.

        A repeated request for the same epoch does not restart the rescan.
        """
        peer = self.peer(host)
        own = self.log.own
        if peer.rescan is None or peer.rescan[0] != epoch:
            first, last = (own[0].position, own[-1].position) if own else (1, 0)
            peer.rescan = (epoch, first, last)
            self._rescanning[host] = peer

    def pump_rescans(self, synced_position: int) -> bool:
        """Send the next message of each rescan. Return True if there is more to send."""
        more = False
        for peer in list(self._rescanning.values()):
            if peer.rescan is None:
                del self._rescanning[peer.host]
            elif peer.greeted:
                more |= self._pump_rescan(peer, peer.rescan, synced_position)
        return more

    def _pump_rescan(self, peer: Peer, rescan: tuple[int, int, int], synced: int) -> bool:
        epoch, position, last = rescan
        bodies: list[bytes] = []
        size_bytes = 0
        for record in islice(self.log.own, self._first_after(position - 1), None):
            if record.position > last or size_bytes >= self.config.push_bytes_max:
                break
            if record.position > synced:
                return True
            position = record.position + 1
            if record.size_bytes > self.config.push_longest_bytes:
                continue  # reported as a gap
            bodies.append(self.body_for(peer.host, record))
            size_bytes += len(bodies[-1])
        if bodies:
            if self.send(peer.host, self._push(bodies, again=True), True):
                peer.rescan = (epoch, position, last)
        elif self.send(peer.host, message("rescanned", epoch=epoch, **self.rescan_fields()), True):
            peer.rescan = None
        return peer.rescan is not None

    def refusing(self) -> tuple[int, int]:
        """Return how many linked peers reject this host's clock, and how many are linked."""
        now = self.now()
        linked = [peer for peer in self.peers.values() if peer.greeted]
        return sum(peer.refuses_until > now for peer in linked), len(linked)

    def forget_refusals(self, hosts: Iterable[str]) -> bool:
        """Clear these peers' rejections of this host's clock. Return whether there were any."""
        refused = [peer for host in hosts if (peer := self.peer(host)).refuses_until]
        for peer in refused:
            peer.refuses_until = 0.0
        return bool(refused)

    def walls_agree(self) -> bool:
        """Whether the wall clocks of most hosts that are linked are near this host's."""
        walls = [peer.wall for peer in self.peers.values() if peer.greeted]
        now, (_, own_ms) = self.now(), self.times_ms()
        near = sum(
            abs(wall_ms + (now - at) * 1000 - own_ms) <= self.config.drift_max_ms
            for wall_ms, at in filter(None, walls)
        )
        return near * 2 > len(walls)

    # --- progress of the peers --------------------------------------------------------------------

    def lacking(self, host: str) -> int:
        """Return the size in bytes of the local records that the peer has not acknowledged."""
        return sum(record.size_bytes for record in self._unacked_records(host))

    def first_lacking(self, host: str) -> tuple[str, str] | None:
        """Return (store, key) of the first local update that the peer needs and lacks."""
        for record in self._unacked_records(host):
            for row in batches.updates_of(self._body(record)):
                if self.routes is None or host in self.routes.destinations(row):
                    return row[batches.STORE], row[batches.KEY]
        return None

    def acked_position(self, hosts: list[str]) -> int:
        """Return the log position up to which all `hosts` have acknowledged the local records."""
        firsts = (next(self._unacked_records(host), None) for host in hosts)
        return min((first.position - 1 for first in firsts if first), default=1 << 62)

    def _unacked_records(self, host: str) -> Iterator[OwnRecord]:
        acked = self.peers[host].acked if host in self.peers else {}
        return (record for record in self.log.own if record.upto > acked.get(record.actor, 0))

    def holding(self, actor: int, seq: int) -> list[str]:
        """List the peers that have acknowledged a local update."""
        return [p.host for p in self.peers.values() if p.acked.get(actor, 0) >= seq]

    def statistics(self) -> dict[str, object]:
        return {
            **self._counts,
            "peers": {
                peer.host: {"acked": dict(peer.acked), "unacked_bytes": peer.unacked_bytes}
                for peer in self.peers.values()
            },
        }
