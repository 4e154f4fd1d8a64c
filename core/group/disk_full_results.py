"""Lets a host with a full disk keep writing, by getting its commands' results from the leader.

Such a host cannot append to its log, so it cannot learn results by applying entries. A command
keeps its session and sequence number here, so it is applied once even if another copy takes the
normal path.
"""

import asyncio
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from typing import Any

from quorate.core.errors import Overloaded, QuorateError, Unavailable, UsageError
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.rpc import PeerRpc, Reply
from quorate.core.machine.commands import decode_batch
from quorate.core.system.clock import Clock

APPLY = "apply"
APPLY_TIMEOUT_S = 5.0
"""Longer than the time after which a session resends an unanswered command."""

Results = list[tuple[int, int, Any]]
Submit = Callable[[bytes, Callable[[Any], None]], None]
"""Submits a batch on the normal path: (batch, on_refused)."""


@dataclass(eq=False, repr=False)
class RemoteResults:
    """Both sides of the `apply` request.

    `submit` is this host's normal path, and `on_answers` receives the results from another host.
    """

    requests: PeerRpc
    submit: Submit
    on_answers: Callable[[int, int, Results], None]
    _: KW_ONLY
    clock: Clock
    deadlines: Deadlines

    def __post_init__(self) -> None:
        self.waiting: dict[_AwaitedBatch, None] = {}
        """The results that other hosts are waiting for. It is almost always empty."""
        self.requests.handle(APPLY, self._on_apply)

    # --- the requesting side ----------------------------------------------------------------------

    def send(self, leader: str, batch: bytes, on_refused: Callable[[Any], None]) -> None:
        """Like `submit`, but get the results from `leader`."""

        def answered(waiter: asyncio.Future[Any]) -> None:
            if waiter.cancelled():
                return
            error = waiter.exception()
            if error is None:
                self._on_answer(waiter.result(), on_refused)
            elif isinstance(error, QuorateError) and error.outcome == "not_applied":
                on_refused("QUEUE_FULL" if isinstance(error, Overloaded) else "NO_LEADER")

        try:
            waiter = self.requests.ask_nowait(leader, APPLY, [batch], APPLY_TIMEOUT_S)
        except Unavailable:
            on_refused("NO_LEADER")
            return
        waiter.add_done_callback(answered)

    def _on_answer(self, answer: Any, on_refused: Callable[[Any], None]) -> None:
        """Handle a response, which is `[refusal]` or `[index, term, results]`."""
        if len(answer) == 1:
            on_refused(answer[0])
        else:
            index, term, results = answer
            self.on_answers(index, term, [tuple(result) for result in results])

    # --- the responding side ----------------------------------------------------------------------

    def _on_apply(self, peer: str, args: list[Any], reply: Reply) -> None:
        batch = decode_batch(args[0])
        if batch is None:
            raise UsageError("a malformed batch of commands")
        session, _, commands, _ = batch
        awaited = _AwaitedBatch(session, {command[0] for command in commands}, reply, self.waiting)
        self.waiting[awaited] = None
        self.deadlines.add(self.clock.monotonic() + APPLY_TIMEOUT_S, awaited)
        self.submit(args[0], awaited.refuse)

    def on_applied(self, index: int, term: int, applied: Results) -> None:
        """Collect the awaited results from an entry that this host has applied."""
        for awaited in list(self.waiting):
            awaited.take(index, term, applied)


class _AwaitedBatch:
    """The results of one batch that another host is waiting for."""

    def __init__(
        self, session: int, numbers: set[int], reply: Reply, among: dict[_AwaitedBatch, None]
    ) -> None:
        self._session = session
        self._numbers = numbers
        self._reply = reply
        self._among = among
        self._results: Results = []

    def take(self, index: int, term: int, applied: Results) -> None:
        for session, number, result in applied:
            if session == self._session and number in self._numbers:
                self._numbers.discard(number)
                self._results.append((session, number, result))
        if not self._numbers:
            self._end([index, term, self._results])

    def refuse(self, refusal: Any) -> None:
        self._end([refusal if isinstance(refusal, str) else refusal.name])

    def on_deadline(self, now: float) -> None:
        self._among.pop(self, None)

    def _end(self, answer: list[Any]) -> None:
        self._among.pop(self, None)
        self._reply(answer)
