"""A client's part in consumer groups. A host runs its rounds: see `topics/remote_groups.py`."""

import asyncio
from collections import Counter
from itertools import islice
from typing import Final
from weakref import WeakValueDictionary

from quorate.core.coordination.leases import Leases
from quorate.core.errors import (
    Forbidden,
    LeaseExpired,
    QuorateError,
    Stopped,
    Unavailable,
    UsageError,
)
from quorate.hosts.agents.model.envelope import shortened_trace, writable
from quorate.hosts.client.connection import AGAIN_MAX_S, AGAIN_S
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.queues import sigterm
from quorate.hosts.queues.worker_messages import CALL_S
from quorate.hosts.queues.workers import GRACE_S, SUSPECT_POLL_S
from quorate.hosts.topics import remote_groups, rows
from quorate.hosts.topics.consumers import Consumers, Process, hand_back_all
from quorate.hosts.topics.remote_groups import ROUND_MESSAGES, Answer, ConsumerGroupId, State
from quorate.hosts.user_code import failures
from quorate.hosts.workers.crash_gate import CrashGate

WAIT_S: Final = 5.0
"""How long one request waits for a message. The next one has a fresh state."""


class RemoteGroups:
    """The consumer groups of one client. `gate` is shared with its job workers."""

    grace_s = GRACE_S

    def __init__(self, transport: RemoteTransport, leases: Leases, gate: CrashGate) -> None:
        self.transport, self.leases = transport, leases
        self.process = Process(transport, transport.link.loop, gate)
        self.is_leaving = self.is_stopped = False
        self._shares = WeakValueDictionary[ConsumerGroupId, RemoteGroupConsumer]()
        """A share lasts for as long as it has a member or a running task."""
        self.generations = Counter[ConsumerGroupId]()
        """They outlast the shares, because the cluster refuses a lower one under the same lease."""

    def share(self, which: ConsumerGroupId) -> RemoteGroupConsumer:
        if (share := self._shares.get(which)) is None:
            share = self._shares[which] = RemoteGroupConsumer(self, which)
            sigterm.protect(self)
        return share

    @property
    def is_busy(self) -> bool:
        return any(share.is_busy for share in self._shares.values())

    def on_new_group(self) -> None:
        for share in self._shares.values():
            share.on_new_group()

    async def drain(self) -> None:
        """Take no more messages, let the handlers finish, and hand back the other messages."""
        self.is_leaving = True
        await hand_back_all([*self._shares.values()], self.grace_s)

    def interrupt(self) -> None:
        """End the grace period of the handlers now."""
        for share in self._shares.values():
            share.interrupt()

    def stop(self) -> None:
        """Make waiting members raise `Stopped`."""
        self.is_stopped = True
        sigterm.release(self)
        for share in self._shares.values():
            share.stop()


class RemoteGroupConsumer(Consumers):
    """A client's part in one consumer group."""

    def __init__(self, groups: RemoteGroups, which: ConsumerGroupId) -> None:
        super().__init__(groups.process, *which)
        self._groups, self._which, self._link = groups, which, groups.transport.link
        self.options: dict[str, float] = {}
        """The topic's options, until a host has received them."""
        self._is_asked = False
        """Whether a member has changed something since the last round was sent."""
        self._is_in_doubt = False
        """Whether a round without an answer may have left claims."""
        self._outdated: set[int] = set()
        """Positions that were held when the cluster was replaced. They may name other messages."""
        self._running: asyncio.Task[None] | None = None
        self._waiting: asyncio.Task[bool] | None = None

    @property
    def is_leaving(self) -> bool:
        return self._groups.is_leaving

    @property
    def is_stopped(self) -> bool:
        return self._groups.is_stopped

    @property
    def is_busy(self) -> bool:
        return bool(self.held) or not self._is_settled

    @property
    def _may_send(self) -> bool:
        return not self.is_stopped and self._batch_timer is None

    def check(self) -> None:
        self._link.check()
        if self.is_stopped:
            raise Stopped("the client is closed")

    def check_soon(self) -> None:
        self._is_settled, self._is_asked = False, True
        if self._waiting is not None:
            self._waiting.cancel()
        if self._may_send and (self._running is None or self._running.done()):
            self._running = self._link.spawn(self._run())

    def on_new_group(self) -> None:
        self.end_early()
        self._outdated.update(self.held, self.finished, self.failed)
        self.first = rows.behind(self._link.first_revision)
        if self.asking:
            self.check_soon()

    async def _run(self) -> None:
        what = f"the consumer group {self._name!r} of topic {self._topic!r}"
        with self._groups.transport.error_log.retries(what) as failed:
            while self._may_send and (not self._is_settled or self._wanted):
                try:
                    await (self._wait() if self._is_settled else self._round())
                except (Unavailable, LeaseExpired) as error:
                    failed(error)
                    await asyncio.sleep(AGAIN_S)
                except QuorateError as error:
                    failed(error)
                    self._refuse(error)
                    if not self._is_settled:
                        await asyncio.sleep(AGAIN_MAX_S)

    def _refuse(self, error: QuorateError) -> None:
        """Pass a permanent error to the members that wait. Only reports are still retried."""
        self.refuse(error)
        self._is_settled = not (self.finished or self.failed or self._is_in_doubt)
        self.notification.notify()

    @property
    def _wanted(self) -> int:
        return 0 if self.is_leaving else len(self.asking)

    def _state(self) -> State:
        self._forget_ended_suspect()
        now, suspects = self._now(), self.process.suspects
        state: State = {
            "lease": self._lease,
            "generation": self._groups.generations[self._which],
            "revision": self._link.revision,
            "first": self.first,
            "asking": self._wanted,
            "prefetch": self.prefetch_count,
            "held": [(position, now - since) for position, since in self.held.items()],
            "suspects": {id_: (at, now - since) for id_, (at, since, _) in suspects.items()},
            "may_isolate": not self.process.suspect_wait_s(),
        }
        if self.asking:
            state["policy"] = remote_groups.policy_of(next(iter(self.asking)).retry)
        return state

    async def _wait(self) -> None:
        """Return when a round is due, or after `WAIT_S`."""
        state = self._state()
        seconds = WAIT_S if state.get("may_isolate") else SUSPECT_POLL_S
        asked = self._link.read("topic.wait", seconds + CALL_S, tuple(self._which), state, seconds)
        waiting = self._waiting = self._link.spawn(asked)
        await asyncio.wait([waiting])
        self._waiting = None
        if not waiting.cancelled() and waiting.result():
            self.check_soon()

    async def _round(self) -> None:
        if not self.is_leaving:
            self._lease = (await self._groups.leases.session()).id
        self._is_asked, state, options = False, self._state(), self.options
        finished, failed = list(self.finished), dict(islice(self.failed.items(), ROUND_MESSAGES))
        state["finished"] = [position for position in finished if position not in self._outdated]
        if failed:
            # If this round claimed a message again, a repeated report would count for that attempt.
            state["asking"], self._is_asked = 0, bool(self.asking)
            state["failed"] = [remote_groups.failed_of(*one) for one in failed.items()]
            state["traces"] = {
                position: writable(shortened_trace(failures.trace_of(failure.error)))
                for position, failure in failed.items()
                if failure.error is not None
            }
            unsent = [(position, 0.0) for position in self.failed if position not in failed]
            state["held"] = state.get("held", []) + unsent
        group_changes = self._link.group_changes
        answer = await self._send(options, state)
        if group_changes != self._link.group_changes:
            return
        self.first, self.options = None, {} if self.options is options else self.options
        for position in finished:
            del self.finished[position]
        for position in failed:
            del self.failed[position]
        self._accept(answer)
        self._is_settled = not (self._is_asked or self.failed)
        self.notification.notify()

    async def _send(self, options: dict[str, float], state: State) -> Answer:
        try:
            answer = await self._link.change(
                "topic.round", CALL_S, tuple(self._which), options, state
            )
        except UsageError, Forbidden:
            raise
        except QuorateError:
            self._groups.generations[self._which] += 1
            self._is_in_doubt = True
            raise
        self._is_in_doubt = False
        return answer

    def _accept(self, answer: Answer) -> None:
        """Give the claimed messages to the members. The next round hands back the others."""
        claimed, suspect = answer
        taken = [(at, None if data is None else rows.decode_row(data)) for at, data in claimed]
        if suspect is not None and self.process.suspect_wait_s():  # another has started meanwhile
            taken = [one for one in taken if one[0] != suspect[0]]
        elif suspect is not None:
            self.process.start_suspect(self._id, *suspect)
        self._outdated.difference_update(position for position, _ in taken)
        if min(self._wanted, len(taken)) < len(claimed) or len(claimed) == ROUND_MESSAGES:
            self._is_asked = True
        self._give(taken)
