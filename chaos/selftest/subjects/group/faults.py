"""Faults specific to Raft: multi-step partitions, corrupt snapshots and forged messages.

Forged messages are delivered as if they had passed the handshake. A non-member sends replies and
claims, but never acts as leader, because the allow-list prevents that.
"""

import asyncio
import random
from collections.abc import Sequence
from typing import Any

from quorate.chaos.virtual.faults import between
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Kind, Nemesis
from quorate.core.errors import QuorateError, StorageFull
from quorate.core.raft.driver import RaftDriver

STRANGER_ID = "x"
DISK_BYTES = 60_000
"""So small that the log is cut short as well."""


# --- an isolated leader ---------------------------------------------------------------------------


def island(nemesis: Nemesis, rng: random.Random) -> None:
    """Isolate the leader, alone or with a slow follower, while the others write and compact.

    The old leader then reconnects first, and may be given the leadership again.
    """
    world, network = nemesis.world, nemesis.world.network
    leader = world.leader()
    if leader is None:
        return
    others = [machine.id for machine in world.running() if machine is not leader]
    friends = [rng.choice(others)] if others and rng.random() < 0.6 else []
    inside = (leader.id, *friends)
    nemesis.note("island", "+".join(inside))
    for friend in friends:
        network.links[friend, leader.id].fault.slow_s = rng.choice((0.0, 2.0, 4.0, 6.0))
    links = between(nemesis, list(inside))
    network.block_all(links, 0.0)
    _trickle(leader, rng.randint(3, 50))

    def go_on_elsewhere() -> None:
        for machine in world.running():
            if machine.id not in inside and machine.awake:
                _trickle(machine, 10)
                host: Any = machine.host
                if host.state == "running":
                    host.runtime.raft.compact()

    def come_back() -> None:
        nemesis.note("island: back comes", leader.id)
        for link in links:
            if leader.id in (link.source, link.target):
                network.unblock(link)

    def lead_again() -> None:
        now = world.leader()
        if now is not None and now.awake and now is not leader:
            host: Any = now.host
            now.spawn(_quietly(host.transfer_leadership(leader.id, timeout=1.0)))

    def heal() -> None:
        network.unblock_all(links)
        for friend in friends:
            network.links[friend, leader.id].fault.slow_s = 0.0

    if rng.random() < 0.5:
        nemesis.later(1.5, 2.5, rng, go_on_elsewhere)
    nemesis.later(2.5, 4.0, rng, come_back)
    if rng.random() < 0.6:
        nemesis.later(4.4, 5.0, rng, lead_again)
    nemesis.later(5.0, 8.0, rng, heal)


def _trickle(machine: Machine, calls: int) -> None:
    """Make spaced writes, so that each becomes its own log entry."""
    host: Any = machine.host
    for step in range(calls):

        def write(step: int = step) -> None:
            if machine.host is host and host.state == "running":
                machine.spawn(_quietly(host.kv.put(f"island/{step}", step, timeout=1.0)))

        if machine.incarnation is not None:
            machine.incarnation.call_later(0.02 * step, write)


async def _quietly(call: Any) -> None:
    """Await a call and ignore its failure."""
    try:
        await call
    except QuorateError:
        return


# --- snapshots ------------------------------------------------------------------------------------


def flip_a_bit(nemesis: Nemesis, rng: random.Random) -> None:
    """Corrupt the next snapshot that a host receives."""
    machine = rng.choice(list(nemesis.world.machines.values()))
    nemesis.note("a bit of the next snapshot flips on", machine.id)
    machine.disk.flips_a_bit = True


# --- disks that fill together ---------------------------------------------------------------------


def fill_disks(nemesis: Nemesis, rng: random.Random) -> None:
    """Fill every disk into its reserve. The leader must then refuse puts, but no deletes."""
    world = nemesis.world
    if any(machine.disk.model.space[1] for machine in world.machines.values()):
        return
    nemesis.note("all disks fill")
    length_s = rng.uniform(1.0, 3.0)
    until = world.now + length_s

    def set_space(free_bytes: int, size_bytes: int) -> None:
        for machine in world.machines.values():
            machine.disk.model.space = rng.randint(0, free_bytes), size_bytes
            if machine.incarnation and machine.host and machine.host.state == "running":
                machine.incarnation.run(machine.host.runtime.reserve.check)

    async def probe(host: Any) -> None:
        for _ in range(3):  # the hosts need a moment to hear from each other
            await asyncio.sleep(0.25)
            try:
                await host.kv.delete("island/full")
            except StorageFull as error:
                if error.retry_after:
                    world.find("a delete was refused, although the disks have their reserve")
            await host.kv.put("island/full", 0)
        if world.now < until and host.runtime.group.leads:
            world.find("puts use up the reserve of the disks")

    set_space(DISK_BYTES // 4, DISK_BYTES)
    world.queue.after(length_s, lambda: set_space(0, 0))
    if leader := world.leader():
        leader.spawn(_quietly(probe(leader.host)))


# --- forged messages ------------------------------------------------------------------------------


def forge(nemesis: Nemesis, rng: random.Random) -> None:
    """Deliver messages from a non-member, and malformed messages from a member."""
    machines = nemesis.world.running()
    for machine in machines:
        host: Any = machine.host
        if machine.incarnation is None or host.state != "running" or rng.random() < 0.5:
            continue
        others = [other.id for other in machines if other is not machine]
        for peer, message in forged_messages(rng, host.runtime.raft, others):
            machine.incarnation.run(
                lambda driver=host.runtime.raft, peer=peer, message=message: driver.on_message(
                    peer, message
                )
            )


def forged_messages(
    rng: random.Random, host: RaftDriver, others: Sequence[str]
) -> list[tuple[str, dict[str, Any]]]:
    """Return (peer, message) pairs to deliver to `host`. `others` are the other members."""
    term = host.node.term
    ack: dict[str, Any] = {
        "type": "append_ack",
        "term": term,
        "ok": True,
        "match": host.journal.last_index,
        "verified": host.journal.last_index,
        "rejected": 0,
        "hint": 0,
        "read": 1 << 40,
    }
    claims: list[dict[str, Any]] = [
        ack,
        {"type": "vote_reply", "term": term, "ok": True},
        {"type": "vote_reply", "term": term + 1, "ok": True},
        {
            "type": "pre_vote_reply",
            "term": term,
            "round": rng.randint(1, 4),
            "ok": True,
        },
        {"type": "timeout_now", "term": term},
        {"type": "removed", "term": term, "index": 1 << 40},
    ]
    append: dict[str, Any] = {
        "type": "append",
        "term": term,
        "prev": host.journal.last_index,
        "prev_term": host.journal.last_term,
        "entries": [],
        "commit": 1 << 50,
        "read": 0,
        "notice": False,
    }
    nonsense: list[dict[str, Any]] = [
        {},
        {"type": "append"},
        {"type": ["append"]},
        {"type": "vote", "term": "9", "last": 1, "last_term": 1, "round": 1, "transfer": False},
        {**append, "entries": [[1, 2, 3]]},
        {**append, "entries": [[host.journal.last_index + 9, term, b"\x00"]]},
        {**append, "term": -1},
        {**append, "term": 1 << 70},
        {"type": "vote_reply", "term": term, "ok": 1},
        {**ack, "match": None},
        {"type": "snapshot", "term": term, "snapshot": b"", "offset": 0, "data": b""},
        {"type": "snapshot_ack", "term": term},
        {"type": "submit", "id": None, "batch": b""},
        {"type": "submit", "id": 1, "batch": "text"},
    ]
    forged = [(STRANGER_ID, message) for message in rng.sample(claims, 3)]
    if others:
        member = rng.choice(others)
        forged += [(member, message) for message in rng.sample(nonsense, 4)]
    return forged


FAULTS: dict[str, Kind] = {
    "island": island,
    "forge": forge,
    "flip_a_bit": flip_a_bit,
    "fill_disks": fill_disks,
}
"""These faults, by their names in a schedule."""
