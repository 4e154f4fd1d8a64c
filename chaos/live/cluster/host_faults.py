"""In-process faults of a host's disk, clock, Raft group and agents. Runs in the worker.

Each command injects one fault through the host's API or `quorate.hosts.node.runtime.dependencies`.
The reply counts what was done, so that a fault without effect is noticed. `counters` only reads
counters, and `heal` undoes lasting faults.

    prepare(host)                                       # before the host starts
    await inject_fault(host, {"which": "disk-full"})    # see `INJECTIONS`
"""

import errno
import threading
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final, Literal, cast

from quorate.core.errors import QuorateError, UsageError
from quorate.core.storage.faults import SwitchedFaults
from quorate.core.system.clock import SystemClock
from quorate.hosts.node.host import Host
from quorate.hosts.node.runtime.dependencies import HostDependencies

Order = Mapping[str, Any]
Answer = dict[str, Any]
UNPREPARED: Final = "this host was not prepared: call host_faults.prepare(host) before it starts"
GROUP_S: Final = 10.0
AGENTS_MOVED_MAX: Final = 8
KEEP_ENTRIES: Final = 16


class JumpingClock(SystemClock):
    """The system clock with an adjustable wall time. The monotonic time never jumps."""

    def __init__(self) -> None:
        self.ahead_s = 0.0

    def wall(self) -> float:
        return super().wall() + self.ahead_s


class FaultyDisk(SwitchedFaults):
    """Storage faults that count the commits they affect."""

    def __init__(self) -> None:
        super().__init__()
        self.commits_hurt = 0
        self._counting = threading.Lock()

    def _count(self) -> None:
        with self._counting:
            self.commits_hurt += 1

    def before_commit(self) -> None:
        if self.full or self.delay_s > 0:
            self._count()
        super().before_commit()

    def after_commit(self) -> None:
        if self.fsync_fails:
            self._count()
            raise OSError(errno.EIO, "fsync failed (injected fault)")


def prepare(host: Host) -> None:
    """Give a host a disk and a clock that support faults. Call this before `host.start`."""
    host.dependencies = HostDependencies(clock=JumpingClock(), faults=FaultyDisk())


def _disk(host: Host) -> FaultyDisk:
    faults = host.dependencies.faults
    if not isinstance(faults, FaultyDisk):
        raise UsageError(UNPREPARED)
    return faults


def _clock(host: Host) -> JumpingClock:
    clock = host.dependencies.clock
    if not isinstance(clock, JumpingClock):
        raise UsageError(UNPREPARED)
    return clock


# --- disk and clock -------------------------------------------------------------------------------


async def disk_full(host: Host, order: Order) -> Answer:
    """Fail every commit for lack of space, until `heal`."""
    _disk(host).full = True
    return {}


async def fsync_fails(host: Host, order: Order) -> Answer:
    """Fail the next commit after its pages are written. The host must then stop."""
    _disk(host).fsync_fails = True
    return {}


async def fsync_slow(host: Host, order: Order) -> Answer:
    """Delay every commit by `delay_ms`, until `heal`. This replaces a stall."""
    _disk(host).delay_s = float(order["delay_ms"]) / 1000
    end_stall(host)
    return {}


async def fsync_stalls(host: Host, order: Order) -> Answer:
    """Block every commit, until `heal` or `fsync-slow`."""
    _disk(host).stall()
    return {}


def end_stall(host: Host) -> None:
    """Let blocked commits continue. A host cannot stop while its disk is stalled."""
    _disk(host).resume()


async def clock_jump(host: Host, order: Order) -> Answer:
    """Shift the wall clock by `by_s`, which may be negative, until `heal`."""
    clock = _clock(host)
    clock.ahead_s += float(order["by_s"])
    return {"ahead_s": clock.ahead_s}


async def heal(host: Host, order: Order) -> Answer:
    """Undo disk and clock faults, and end a drain if the command has `undrain`."""
    disk, clock = _disk(host), _clock(host)
    disk.full = disk.fsync_fails = False
    disk.delay_s = 0.0
    disk.resume()
    clock.ahead_s = 0.0
    if host.state == "running" and order.get("undrain"):
        with suppress(QuorateError):
            await host.agents.undrain(timeout=GROUP_S)
    return {"commits_hurt": disk.commits_hurt}


# --- group ----------------------------------------------------------------------------------------


async def compaction(host: Host, order: Order) -> Answer:
    """Take a snapshot and keep only a few log entries, so that lagging hosts need the snapshot."""
    made = await host.snapshot(timeout=GROUP_S)
    host.runtime.raft.compact(int(order.get("keep_entries", KEEP_ENTRIES)))
    return {"done": 1, "index": made["index"], "base": host.runtime.raft.journal.base_index}


async def transfer(host: Host, order: Order) -> Answer:
    """Transfer the leadership to `to`, or to the most up-to-date host."""
    before = host.runtime.group.leader
    after = await host.transfer_leadership(order.get("to"), timeout=GROUP_S)
    return {"done": int(after != before), "from": before, "to": after}


async def add(host: Host, order: Order) -> Answer:
    """Add the host `member` at `address` as `role`."""
    role = cast("Literal['voter', 'learner']", order.get("role", "voter"))
    name, address = str(order["member"]), str(order["address"])
    member = await host.members.add(name, address, role=role, timeout=GROUP_S)
    return {"done": 1, "role": member.role}


async def leave(host: Host, _: Order) -> Answer:
    """Hand over all keys, so that no write is only on this disk, and leave the group."""
    await host.leave(timeout=GROUP_S)
    return {"done": 1}


# --- agents ---------------------------------------------------------------------------------------


async def agent_moves(host: Host, order: Order) -> Answer:
    """Move some of this host's agents to the hosts in `to`, round-robin."""
    targets = [str(one) for one in order["to"]]
    mine = [one.name for one in host.agents.list() if one.host == host.id]
    moved = 0
    for number, name in enumerate(mine[: int(order.get("agents_max", AGENTS_MOVED_MAX))]):
        with suppress(QuorateError):
            await host.agents.move(name, targets[number % len(targets)], timeout=GROUP_S)
            moved += 1
    return {"done": moved, "here": len(mine)}


async def drain(host: Host, order: Order) -> Answer:
    """Move all agents off this host, and place no new ones here."""
    here = sum(one.host == host.id for one in host.agents.list())
    return {"done": await host.agents.drain(timeout=GROUP_S), "here": here}


async def undrain(host: Host, order: Order) -> Answer:
    """Let agents be placed on the host `drained` again, by default on this one."""
    await host.agents.undrain(order.get("drained"), timeout=GROUP_S)
    return {"done": 1}


# --- counters -------------------------------------------------------------------------------------


async def counters(host: Host, order: Order) -> Answer:
    """Return this host's counters and Raft state.

    For each peer, `heard` counts received bytes, `connections` inbound connections, and `connects`
    outbound ones. `commits_hurt` counts the commits that a disk fault affected.
    """
    wire = cast("dict[str, Any]", host.runtime.mesh.statistics())
    heard = cast("dict[str, dict[str, int]]", wire.get("heard", {}))
    links = cast("dict[str, dict[str, Any]]", wire.get("links", {}))
    # A saturated link may return no ping during a fault, which leaves its last round trip stale.
    delay_ms = {peer: host.runtime.mesh.delay_s(peer) * 1000 for peer in links}
    status = host.status()
    return {
        "heard": {peer: one["bytes"] for peer, one in heard.items()},
        "reads": {peer: one["reads"] for peer, one in heard.items()},
        "connections": {peer: one["connections"] for peer, one in heard.items()},
        "connects": {peer: one["connects"] for peer, one in links.items()},
        "rtt_ms": {peer: max(links[peer]["rtt_last_ms"] or 0.0, delay_ms[peer]) for peer in links},
        "ahead_s": _clock(host).ahead_s,
        "commits_hurt": _disk(host).commits_hurt,
        "base": host.runtime.raft.journal.base_index,
        "role": status.get("role"),
        "term": status.get("term"),
        "members": [[row["id"], row["role"]] for row in status["members"]],
    }


INJECTIONS: Final[Mapping[str, Callable[[Host, Order], Awaitable[Answer]]]] = {
    "counters": counters,
    "heal": heal,
    "disk-full": disk_full,
    "fsync-fails": fsync_fails,
    "fsync-slow": fsync_slow,
    "fsync-stalls": fsync_stalls,
    "clock-jump": clock_jump,
    "compaction": compaction,
    "transfer": transfer,
    "add": add,
    "leave": leave,
    "agent-moves": agent_moves,
    "drain": drain,
    "undrain": undrain,
}
"""The handlers, by the `which` field of a command."""


async def inject_fault(host: Host, order: Order) -> Answer:
    """Execute a fault command. Raises `UsageError` for an unknown one, or the host's error."""
    which = str(order.get("which"))
    if which not in INJECTIONS:
        raise UsageError(f"unknown fault {which!r}: choose one of {', '.join(sorted(INJECTIONS))}")
    return await INJECTIONS[which](host, order)
