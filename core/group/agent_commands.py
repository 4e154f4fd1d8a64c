"""The group's commands for agents: start, placement, ownership, links and the fenced commit.

Each call is one command, followed by sweeps if a stop cascades further than one command allows. A
call returns only once this host has applied the command, because the agent runtime reads the local
state. A commit from an outdated activation raises `Fenced`. Other rejections raise `Refused`, or
`AgentNotFound` if the agent does not exist.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from quorate.core.errors import AgentNotFound, Fenced, OutcomeUnknown, QuorateError, Unavailable
from quorate.core.group.group import Group
from quorate.core.group.submitter import Applied
from quorate.core.machine import results
from quorate.core.machine.agents import agent_commands as commands
from quorate.core.machine.agents.agent_commands import Mark, Mode, Write
from quorate.core.machine.commands import Policy, with_uploads
from quorate.core.machine.records import AgentRecord
from quorate.core.system.fence import Fence, fenced_by
from quorate.core.values import codec

_WHY_FENCED: Final = {
    "stale_epoch": "it has another epoch now",
    "lease_expired": "its host's lease has ended, or it is not placed on any host",
    "not_found": "it no longer exists",
}
INLINE_WRITES_BYTES_MAX = 1280 * 1024
"""The writes of a larger commit are uploaded in chunks, so that other commands can pass them."""
WRITE_OVERHEAD_BYTES: Final = 24

Once = tuple[str, str, list[Any] | None]
"""The scope and the request ID of a call, and the arguments that a repeat cannot change."""


class CommitResult(NamedTuple):
    """The log position of a commit, and the result of each of its writes."""

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    revision: int
    written: list[tuple[int, int]]
    """(version, stamp) of each write. See `REPORTED_WRITES_MAX` for a large commit."""


class Bindings:
    """Proposes agent commands. A `timeout` is in seconds, and None means the host's default.

    Every method can raise `UsageError`, `LimitExceeded` and `Unavailable`.
    """

    def __init__(self, group: Group) -> None:
        self._group = group

    # --- lifecycle and placement ------------------------------------------------------------------

    async def start(
        self,
        name: str,
        kind: str,
        spec: bytes = b"",
        meta: bytes = b"",
        *,
        host: str = "",
        lease: int = 0,
        status: str = "unplaced",
        owners: Sequence[str] = (),
        orphan: str = "stop",
        policy: Policy = "fail",
        timeout: float | None = None,
        once: Once | None = None,
    ) -> tuple[AgentRecord, str]:
        """Start an agent, and return its record and "started", "existing" or "replaced".

        `once` makes the call idempotent. Raises `NameTaken` with the record as `holder`,
        `LeaseExpired` for the host's lease, or `OwnerDead`.
        """
        command = commands.agent_start(
            name,
            kind,
            spec,
            meta,
            host=host,
            lease=lease,
            status=status,
            owners=owners,
            orphan=orphan,
            policy=policy,
        )
        size_bytes = len(name) + len(kind) + len(spec) + len(meta) + sum(map(len, owners)) + 64
        answer = await self._propose(command, size_bytes, timeout, f"start agent {name!r}", once)
        if answer[1] == "replaced":
            await self._sweep(timeout)
        return results.agent_of(answer[2]), answer[1]

    async def bind(
        self,
        name: str,
        epoch: int,
        host: str,
        lease: int,
        mode: Mode,
        *,
        timeout: float | None = None,
    ) -> AgentRecord:
        """Place the agent on `host` under a new epoch, or unplace it with host "" and lease 0.

        The agent's current host uses mode `move`. Any host may use `take` once the current host's
        lease has ended. Raises `AgentNotFound`, `NotFound` if the epoch has changed, `StillHeld`,
        or `LeaseExpired` for the target's lease.
        """
        command = commands.agent_bind(name, epoch, host, lease, mode)
        size_bytes = len(name) + len(host) + 32
        answer = await self._propose(command, size_bytes, timeout, f"bind agent {name!r}")
        return results.agent_of(answer[1])

    async def restart(self, record: AgentRecord, timeout: float) -> None:
        """Unplace a failed agent, so that the leader places it again, with its state.

        This does nothing if the agent has another epoch by now. Raises `NotFound`.
        """
        assert record.status == "failed", "any other agent may be running"
        command = commands.agent_bind(record.name, record.epoch, "", 0, "move")
        _, _, answer = await self._group.propose(command, len(record.name) + 32, timeout)
        if answer[1] != "stale_epoch":
            results.raise_for(answer, f"restart agent {record.name!r}")

    async def stop(
        self,
        name: str,
        *,
        epoch: int = 0,
        life: int = 0,
        reason: str = "",
        timeout: float | None = None,
        once: Once | None = None,
    ) -> int:
        """Stop an agent and its dependants, and return how many stopped (0 if it did not exist).

        If `epoch` or `life` (the incarnation) is given and no longer matches, raises `NotFound`.
        """
        command = commands.agent_stop(name, epoch, life, reason)
        size_bytes = len(name) + len(reason) + 32
        answer = await self._propose(command, size_bytes, timeout, f"stop agent {name!r}", once)
        return answer[1] + await self._sweep(timeout) if answer[2] else answer[1]

    async def update(
        self,
        name: str,
        epoch: int = 0,
        *,
        meta: bytes | None = None,
        status: str | None = None,
        timeout: float | None = None,
        once: Once | None = None,
    ) -> AgentRecord:
        """Change the metadata, or set the status to placed or failed. None keeps the current value.

        Raises `AgentNotFound`, `NotFound` if the epoch has changed, or `Refused` for the status
        placed if the agent has no host.
        """
        command = commands.agent_update(name, epoch, meta, status)
        size_bytes = len(name) + len(meta or b"") + 32
        answer = await self._propose(command, size_bytes, timeout, f"change agent {name!r}", once)
        return results.agent_of(answer[1])

    # --- the fenced commit ------------------------------------------------------------------------

    async def commit(
        self,
        name: str,
        epoch: int,
        writes: Sequence[Write] = (),
        marks: Sequence[Mark] = (),
        *,
        timeout: float | None = None,
        uploads: Sequence[bytes] = (),
        fence: Fence | None = None,
    ) -> CommitResult:
        """Apply `writes` and `marks` atomically, at one revision.

        `uploads` are the references to new large values among the writes. The commit raises
        `LockLost` unless `fence` is held, and ignores the fence of the calling task.

        Raises `Fenced` if the epoch is outdated or its lease has ended, `Refused` for a reminder
        that has already fired, or `LimitExceeded` for too many reminders.
        """
        size_bytes = WRITE_OVERHEAD_BYTES * len(writes)
        for ns, key, value, _ in writes:
            size_bytes += len(ns) + len(key) + (0 if value is None else len(value))
        group, sent = self._group, writes
        if size_bytes > INLINE_WRITES_BYTES_MAX:
            left = group.large.countdown(timeout)
            sent = await group.large.upload(codec.dumps(writes), left())
            uploads, size_bytes, timeout = (*uploads, sent), len(sent), left()
        size_bytes += len(name) + WRITE_OVERHEAD_BYTES * len(marks)
        for mark in marks:
            if len(mark) == 5:
                size_bytes += len(mark[1]) + len(mark[4])
        command = commands.agent_commit(name, epoch, sent, marks)
        if uploads:
            command = with_uploads(uploads, command)
            size_bytes += sum(map(len, uploads))
        with fenced_by(fence):
            index, term, answer = await self._applied(command, size_bytes, timeout)
        if answer[0] == results.FAILED:
            _raise_refusal(name, epoch, answer)
        written = list(zip(answer[1::2], answer[2::2], strict=True))
        return CommitResult(term, index, answer[0], written)

    # --- owners, links and monitors ---------------------------------------------------------------

    async def own(
        self, name: str, owner: str, on: bool = True, *, timeout: float | None = None
    ) -> AgentRecord:
        """Add or remove an owner, `agent:<name>` or `lease:<id>`. Raises `AgentNotFound` or
        `OwnerDead`.
        """
        command = commands.agent_own(name, owner, on=on)
        size_bytes = len(name) + len(owner)
        answer = await self._propose(command, size_bytes, timeout, f"owners of agent {name!r}")
        return results.agent_of(answer[1])

    async def link(self, a: str, b: str, on: bool = True, *, timeout: float | None = None) -> bool:
        """Link or unlink two agents, and return whether that changed anything.

        Linked agents stop together. Raises `AgentNotFound`.
        """
        command = commands.agent_link(a, b, on=on)
        what = f"link agents {a!r} and {b!r}"
        return (await self._propose(command, len(a) + len(b), timeout, what))[1]

    async def monitor(
        self, watcher: str, target: str, on: bool = True, *, timeout: float | None = None
    ) -> bool:
        """Add or remove a monitor, and return whether that changed anything.

        The watcher gets a "down" row when the target stops, or immediately if the target does not
        exist. Raises `AgentNotFound` if the watcher does not exist.
        """
        command = commands.agent_monitor(watcher, target, on=on)
        what = f"agent {watcher!r} monitors {target!r}"
        return (await self._propose(command, len(watcher) + len(target), timeout, what))[1]

    # --- helpers ----------------------------------------------------------------------------------

    async def _propose(
        self,
        command: tuple[Any, ...],
        size_bytes: int,
        timeout: float | None,
        what: str,
        once: Once | None = None,
    ) -> list[Any]:
        _, _, answer = await self._applied(command, size_bytes, timeout, once)
        if results.failure_code(answer) == "not_found":
            raise AgentNotFound(f"{what}: no such agent exists")
        return results.raise_for(answer, what)

    async def _applied(
        self,
        command: tuple[Any, ...],
        size_bytes: int,
        timeout: float | None,
        once: Once | None = None,
    ) -> Applied:
        """Propose the command, and return its result once this host has applied it too.

        A host with a full disk gets the result from the leader before its own state has it.
        """
        group = self._group
        until = group.clock.monotonic() + group.seconds(timeout)
        if once is None:
            applied = await group.propose(command, size_bytes, timeout)
        else:
            scope, request_id, arguments = once
            intent = arguments and [codec.canonical(codec.encode_value(part)) for part in arguments]
            applied = await group.once.propose(
                scope, command, size_bytes, timeout, request_id, intent=intent
            )
        if applied[0] > group.machine.applied_index:
            try:
                await group.read_point("linearizable", max(0.0, until - group.clock.monotonic()))
            except QuorateError as error:
                raise OutcomeUnknown(
                    "this host has not applied the command yet; its disk may be full"
                ) from error
        return applied

    async def _sweep(self, timeout: float | None) -> int:
        """Stop the agents that an earlier command had no room for, and return their number.

        The leader stops any that remain at the deadline (`lease_keeper.py`).
        """
        group = self._group
        until = group.clock.monotonic() + group.seconds(timeout)
        died = 0
        with suppress(Unavailable):
            while group.machine.agents_dying and (left_s := until - group.clock.monotonic()) > 0:
                died += (await self._propose(commands.agent_sweep(), 16, left_s, "sweep"))[1]
        return died


def _raise_refusal(name: str, epoch: int, answer: list[Any]) -> None:
    """Raise the error for a rejected commit."""
    why = _WHY_FENCED.get(answer[1])
    if why is not None:
        raise Fenced(f"agent {name!r} under epoch {epoch}: {why}")
    results.raise_for(answer, f"commit of agent {name!r}")
