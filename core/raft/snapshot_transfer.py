"""Transfers snapshots in chunks, with a sliding window and resumption.

Every chunk carries the snapshot's description (ID, index, term, size, SHA-256 and members), and the
receiver replies with the next offset that it needs. It reports the snapshot as installed only after
verifying the bytes and making the journal's record durable (S10). While a snapshot is being made or
sent, the follower gets only heartbeats and chunks (S16).
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

from quorate.core.errors import Overloaded, Stopped, StorageFull, UsageError
from quorate.core.raft.messages import MalformedMessage, Message, check_fields
from quorate.core.raft.node import RaftNode
from quorate.core.raft.progress import Mode, Progress, Transfer
from quorate.core.raft.state import Snapshot
from quorate.core.raft.state_adapter import StateAdapter
from quorate.core.values import codec

FAILED_TRANSFER_PAUSE_S = 2.0
"""A follower that could not use a snapshot is offered one again after this long."""
ABSENCE_MAX_S = 30.0
"""A transfer ends when its follower has been disconnected and silent for this long."""
UNUSED_MAX_S = 300.0
"""Snapshot files are deleted when no transfer has used them for this long."""

Send = Callable[[str, Message], object]


class SnapshotSender:
    """The leader's side."""

    def __init__(self, node: RaftNode, state: StateAdapter, send: Send) -> None:
        self._node = node
        self._state = state
        self._send = send
        self._exporting = self._export_failed = False
        self.sent_count = 0
        self._export_again_at = -1e9
        self._failed_at: dict[str, float] = {}
        self._outdated_id = ""

    def pump(self, now: float) -> None:
        """Start transfers for followers that need one, and send the chunks that fit the window."""
        if not self._node.is_leader:
            return
        peers = self._node.leadership.wants_snapshot()
        if peers:
            self._start(peers, now)
        for peer, progress in self._node.leadership.progress.items():
            if progress.mode is Mode.SNAPSHOT and progress.connected:
                self._pump_to(peer, progress, now)

    def held_index(self) -> int | None:
        """Return the index after which the receivers of snapshots need every entry.

        A follower needs them until it has caught up, or it would only get another snapshot.
        """
        indices = [
            p.transfer.index if p.transfer else p.match
            for p in self._node.leadership.progress.values()
            if p.transfer or p.installed
        ]
        return min(indices, default=None)

    def end_hopeless_transfers(self, now: float) -> None:
        """End the transfers that would otherwise keep log entries without limit.

        If the log grows by more than the snapshot's size during a transfer, the follower receives
        more slowly than the group writes. It starts again with a newer snapshot.
        """
        node = self._node
        excess_bytes = node.journal.bytes_since_base - node.settings.trailing_bytes_max
        for progress in node.leadership.progress.values():
            if (transfer := progress.transfer or progress.installed) is None:
                continue
            is_absent = not progress.connected and now - progress.heard_at >= ABSENCE_MAX_S
            is_too_slow = excess_bytes > 2 * transfer.size
            if transfer is progress.installed:
                if is_absent or is_too_slow or progress.next > node.commit_index:
                    progress.installed = None
                continue
            if transfer.index <= node.journal.base_index and is_too_slow:
                self._outdated_id = transfer.id
            if is_absent or transfer.id == self._outdated_id:
                progress.snapshot_failed()

    def _start(self, peers: list[str], now: float) -> None:
        snapshot = self._state.latest()
        floor = self._node.leadership.snapshot_floor
        if snapshot is None or snapshot.index < floor or snapshot.id == self._outdated_id:
            self._export(now)
            return
        for peer in peers:
            if now - self._failed_at.get(peer, -1e9) < FAILED_TRANSFER_PAUSE_S:
                continue
            transfer = Transfer(snapshot.id, snapshot.index, snapshot.size, last_progress=now)
            self._node.leadership.progress[peer].become_snapshot(transfer)
            self.sent_count += 1

    def _export(self, now: float) -> None:
        if self._exporting or now < self._export_again_at:
            return
        self._exporting = True
        self._export_again_at = now + FAILED_TRANSFER_PAUSE_S

        def exported(error: Exception | None) -> None:
            self._exporting = False
            if isinstance(error, Overloaded | Stopped):  # another export is running, or a shutdown
                return
            if error is not None and not self._export_failed:
                self._node.on_notice(f"a follower needs a snapshot, which cannot be made: {error}")
            self._export_failed = error is not None

        self._state.export(lambda index: self._node.journal.configuration_at(index)[1], exported)

    def _pump_to(self, peer: str, progress: Progress, now: float) -> None:
        transfer, settings = progress.transfer, self._node.settings
        assert transfer is not None
        snapshot = self._state.latest()
        if snapshot is None or snapshot.id != transfer.id:
            progress.snapshot_failed()
            return
        if now - transfer.last_progress >= max(1.0, settings.probe_retry_s):
            self._rewind(transfer, now)
        window = settings.snapshot_chunk_bytes * settings.snapshot_window_chunks
        while transfer.sent - transfer.acked < window and transfer.sent < transfer.size:
            data = self._state.snapshots.read(
                transfer.id, transfer.sent, settings.snapshot_chunk_bytes
            )
            if not data:
                progress.snapshot_failed()
                return
            message = {
                "type": "snapshot",
                "term": self._node.term,
                "snapshot": snapshot.to_wire(),
                "offset": transfer.sent,
                "data": data,
            }
            if self._send(peer, message) is False:
                return
            transfer.sent += len(data)

    def _rewind(self, transfer: Transfer, now: float) -> None:
        """Resend from the last acknowledged offset after a timeout, at least the final chunk."""
        last_chunk = max(0, transfer.size - self._node.settings.snapshot_chunk_bytes)
        transfer.sent, transfer.last_progress = min(transfer.acked, last_chunk), now

    def on_ack(self, peer: str, message: Message, now: float) -> None:
        """Handle a follower's reply: the next offset that it needs, "installed" or "failed"."""
        if message["term"] != self._node.term:
            return
        progress = self._node.leadership.progress_of(peer, message.get("folder", ""))
        if progress is None or progress.transfer is None or progress.transfer.id != message["id"]:
            return
        progress.heard_at = now
        transfer = progress.transfer
        if message["state"] == "installed":
            progress.snapshot_installed(transfer.index)
        elif message["state"] == "failed":
            progress.snapshot_failed()
            self._failed_at[peer] = now
        else:
            if message["offset"] != transfer.acked:
                transfer.last_progress = now
            transfer.acked = min(message["offset"], transfer.size)
            transfer.sent = max(transfer.sent, transfer.acked)


@dataclass(eq=False, repr=False)
class SnapshotReceiver:
    """The follower's side.

    The driver's `on_verified(snapshot, generation)` updates and flushes the journal, switches the
    state, and then calls `installed`.
    """

    _node: RaftNode
    _state: StateAdapter
    _send: Send
    _on_verified: Callable[[Snapshot, str], None]

    def __post_init__(self) -> None:
        self._receiving: str | None = None
        self._preparing: str | None = None
        self._from: str | None = None
        self.failures = 0
        self.chunks = 0

    def on_chunk(self, peer: str, message: Message) -> None:
        snapshot = self._described(message)
        if not self._node.follower.accept_leader(peer, message["term"]):
            return
        self._from = peer
        self.chunks += 1
        if snapshot.index <= self._node.commit_index:
            self._answer(snapshot, "installed", snapshot.size)
            return
        if self._preparing is not None:
            self._answer(snapshot, "receiving", message["offset"])
            return
        try:
            next_offset = self._take(snapshot, message["offset"], message["data"])
        except UsageError, StorageFull:
            self._prepared(snapshot, None, None)
            return
        self._answer(snapshot, "receiving", next_offset)
        if next_offset == snapshot.size:
            self._preparing = snapshot.id
            self._state.prepare(
                snapshot, lambda generation, error: self._prepared(snapshot, generation, error)
            )

    def _take(self, snapshot: Snapshot, offset: int, data: bytes) -> int:
        """Write the bytes if they are at the expected offset, and return the next offset needed."""
        if self._receiving != snapshot.id:
            next_offset = self._state.begin_receive(snapshot)
            self._receiving = snapshot.id
            if next_offset != offset:
                return next_offset
        return self._state.snapshots.write(snapshot.id, offset, data)

    @staticmethod
    def _described(message: Message) -> Snapshot:
        check_fields(message, {"term": int, "snapshot": bytes, "offset": int, "data": bytes})
        try:
            return Snapshot.from_wire(message["snapshot"])
        except (codec.Malformed, ValueError) as error:
            raise MalformedMessage(
                f"a snapshot message has an invalid description: {error}"
            ) from error

    def _prepared(
        self, snapshot: Snapshot, generation: str | None, error: Exception | None
    ) -> None:
        self._receiving = None
        if error is not None or generation is None:
            self._preparing = None
            self.failures += 1
            self._answer(snapshot, "failed", 0)
        elif snapshot.index <= self._node.commit_index:
            self._preparing = None
        else:
            self._on_verified(snapshot, generation)

    def installed(self, snapshot: Snapshot) -> None:
        """Report the install, once its record is durable and the state has been switched."""
        self._preparing = None
        self._answer(snapshot, "installed", snapshot.size)

    @property
    def busy(self) -> bool:
        return self._preparing is not None

    def reset(self) -> None:
        """Forget the partial snapshot, whose file has been deleted."""
        self._receiving = None

    def _answer(self, snapshot: Snapshot, state: str, offset: int) -> None:
        if self._from is not None:
            message = {
                "type": "snapshot_ack",
                "term": self._node.term,
                "id": snapshot.id,
                "state": state,
                "offset": offset,
                "folder": self._node.journal.folder_id,
            }
            self._send(self._from, message)


class SnapshotSweeper:
    """Deletes a member's snapshot files once they have been unused for `UNUSED_MAX_S`.

    Each is a whole copy of the state, and a new one can be made at any time.
    """

    def __init__(
        self, state: StateAdapter, sender: SnapshotSender, receiver: SnapshotReceiver
    ) -> None:
        self._state = state
        self._sender = sender
        self._receiver = receiver
        self._activity: tuple[Snapshot | None, int] | None = None
        self._due_at = 0.0

    def tend(self, now: float) -> None:
        """Note whether the snapshots are in use, and delete them if that is due."""
        activity = self._state.latest(), self._receiver.chunks
        in_use = self._receiver.busy or self._sender.held_index() is not None
        if in_use or activity != self._activity:
            self._activity, self._due_at = activity, now + UNUSED_MAX_S
        elif now >= self._due_at:
            self._due_at = math.inf
            self._state.discard_snapshots()
            self._receiver.reset()
