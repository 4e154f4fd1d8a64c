"""`SharedCommit`: one commit for several waiting turns of an agent."""

from __future__ import annotations

import math
from collections.abc import Collection
from contextvars import Context
from copy import copy
from typing import Any, Final, NamedTuple, Protocol

from quorate.core.background_calls import OutputGate
from quorate.core.codec import Malformed
from quorate.core.errors import NotCommitted, QuorateError
from quorate.core.tasks import start_task
from quorate.hosts.agents.activation.failed_turns import label_error
from quorate.hosts.agents.activation.mailbox import MailboxHost
from quorate.hosts.model.activation_protocol import ActivationProtocol
from quorate.hosts.model.envelope import error_of, error_parts
from quorate.hosts.model.message import Message
from quorate.hosts.model.turn import ENDED, HELD, RETURNED, Turn
from quorate.hosts.user_code.failures import as_agent_error

COMMIT_DELAY_MAX_S: Final = 0.005
"""A commit collects turns for half as long as the previous one took, up to this limit."""


class LastCommit(NamedTuple):
    """What the next shared commit learns from the previous one."""

    ended_at: float = -math.inf
    delay_s: float = COMMIT_DELAY_MAX_S
    callers: int = 0
    """The asks that it answered, and the messages that were waiting by then."""


NO_COMMIT: Final = LastCommit()


class CommitOwner(ActivationProtocol, Protocol):
    """An activation, as its shared commit sees it."""

    state: Any
    last_commit: LastCommit
    commits_alone: bool

    @property
    def host(self) -> MailboxHost: ...
    @property
    def queue(self) -> Collection[Message]: ...
    async def commit(self, turn: Turn, latest: float) -> None: ...
    def reply(self, message: Message, ok: bool, value: object) -> None: ...
    def on_commit_ended(self, error: QuorateError | None) -> None: ...


class SharedCommit(OutputGate):
    """The merged writes of turns that have ended, and the outcomes that wait for them.

    A turn with only plain writes adds them to the activation's shared commit, and the next turn
    starts at once and reads them. There is one such commit at a time, and no turn starts while it
    is in flight.

    Invariants: no outcome or message leaves before everything that its turn could have read is
    committed. A turn that could make the commit fail does not join it. If it fails nevertheless, so
    do its turns and the turn that runs behind it.
    """

    def __init__(self, activation: CommitOwner, first: Turn) -> None:
        super().__init__()
        self._activation = activation
        self.turn = Turn(activation, first.message, first.started_at, shared=False)
        """Stands for all the turns in the commit."""
        self.turn.advance(RETURNED)
        self.buffer = activation.state.begin(self.turn)
        self.outcomes: dict[Turn, tuple[bool, object]] = {}
        self.request_ids: set[str | None] = set()
        loop, last = activation.host.context.loop, activation.last_commit
        is_busy = activation.host.now() < last.ended_at + last.delay_s
        self._callers = last.callers if is_busy else 0
        self._timer = loop.call_later(last.delay_s, self.sealed.set)
        self.task = start_task(loop, self._commit(), context=Context())

    def hold(self, turn: Turn, ok: bool, value: Any) -> None:
        """Keep the outcome of a turn until the commit has ended."""
        assert turn.phase is HELD
        turn.held_by = self
        # Later turns could change a remote error; a result has been copied already. `Malformed`
        # must keep its class for `_end`.
        is_remote_ask = turn.message.origin and turn.message.kind == "ask"
        if is_remote_ask and not ok and not isinstance(value, Malformed):
            value = error_of(error_parts(value))
        self.outcomes[turn] = ok, value
        self.request_ids.add((turn.message.options or {}).get("request_id"))
        if turn.message.deadline > self.turn.message.deadline:
            self.turn.message = turn.message  # one caller's short timeout must not fail the others
        self.turn.until = max(self.turn.until, turn.until or math.inf)
        # Callers that were just answered often call again. Without a short wait for them, they
        # would split into two halves, each of which waits for the other's commit.
        if not self._activation.queue and len(self.outcomes) >= self._callers:
            self.sealed.set()

    async def _commit(self) -> None:
        await self.sealed.wait()
        activation, now = self._activation, self._activation.host.now
        began = now()
        try:
            await activation.commit(self.turn, self.turn.until)
        except Exception as error:
            self.end(as_agent_error(error))
        else:
            asks = sum(turn.message.kind == "ask" for turn in self.outcomes)
            delay_s = min((now() - began) / 2, COMMIT_DELAY_MAX_S)
            activation.last_commit = LastCommit(now(), delay_s, asks + len(activation.queue))
            self.end(None)

    def end(self, error: QuorateError | None) -> None:
        """Release the messages and the outcomes, or fail them if the commit has an error."""
        if self.ended.is_set():
            return
        activation = self._activation
        activation.commits_alone = self.is_last
        self._timer.cancel()
        self.ended.set()
        if error is None:
            self.buffer.undo.clear()
        else:
            text = f"the turn was rolled back, because an earlier turn's commit failed ({error})"
            self.error = NotCommitted(f"agent {activation.name!r}: {text}")
        activation.on_commit_ended(copy(self.error))
        self.buffer.rollback()  # the running turn now reads the stored values
        for release in self.on_ended:
            release()
        for turn, (ok, value) in self.outcomes.items():
            turn.advance(ENDED)
            buffer: Any = turn.buffer
            if error is not None:
                has_writes = ok and (buffer.puts or buffer.strong or buffer.rows)
                turn.stopped = copy(error if has_writes else self.error)
                activation.reply(turn.message, False, label_error(turn, turn.stopped))
                continue
            if ok:
                own = {"asked": buffer.receipt.asked, "level": buffer.weakest or "strong"}
                buffer.receipt.__dict__.update(vars(self.buffer.receipt), **own)
            activation.reply(turn.message, ok, value)
        self.outcomes, self.on_ended = {}, []  # they refer back to this object
