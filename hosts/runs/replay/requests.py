"""What a body has asked for and waits on: a step, a message, a time, or its cancellation."""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any, Final, cast

from quorate.core.values import codec
from quorate.core.values.typed import Reader
from quorate.core.values.typed.results import check_result
from quorate.hosts.runs.rows import Kind, StepRow
from quorate.hosts.runs.steps import StepCall

READ_AT_ONCE_BYTES_MAX: Final = 4096
READ_AFTER_S: Final = 0.001
"""A larger result that certainly fits is read after this time, while the hosts sync its row."""


class Request(asyncio.Future[StepRow]):
    """Resolves to the row of its result. For an asyncio timer it also serves as the handle."""

    kind: Kind
    name = ""
    """The name of its row. A wait gets one when it is matched with a row, or writes one."""
    of = ""
    """The name of the message that it waits for."""
    call: StepCall | None = None
    arguments: dict[int, int] | None = None
    """See `StepRow.arguments`."""
    context: Context | None = None
    """The context in which a step is executed."""
    reader: Callable[[Any], Any] | None = None
    """Converts its result. That of a step is a `Reader`."""
    is_checked = False
    """Whether the result of its step is known to fit the reader."""
    read_ahead: tuple[bytes, Any] | None = None
    """The encoded result that `fits` has read, and its value, until the body takes it."""
    seconds: float | None = None
    asked_at = 0.0
    """When the body made the request, in monotonic seconds."""
    fire: Callable[[], object] | None = None
    """The callback of an asyncio timer."""
    is_sleep = False
    """Whether that timer belongs to `asyncio.sleep`; if not, it is a timeout."""
    sleep_id = 0
    """See `Sequencer.recorded_delay`."""
    has_rivals = False
    """Whether it is a sleep that another task may cancel. A replay must know that it had time."""
    is_expired = False
    """Whether it is a timeout whose deadline had passed when it was set."""
    io_count = 0
    """How often real I/O had woken the body when it asked."""
    path: list[int] | None = None
    """The path of the section whose first step it is."""
    strand_id = 0
    follows_io = False
    """Whether the task that asked has done real I/O."""
    origin: StepRow
    """The fields of its row that describe where the body asked."""
    recorded: StepRow | None = None
    """Its row from an earlier execution: the result, or the deadline of a wait."""
    on_cancel: Callable[[Request], object] | None = None

    def cancel(self, msg: Any | None = None) -> bool:
        cancelled = super().cancel(msg)
        if cancelled and self.on_cancel is not None:
            self.on_cancel(self)
        return cancelled

    @property
    def due_at(self) -> float:
        """When its seconds are over, counted from this execution's request (monotonic)."""
        return float("inf") if self.seconds is None else self.asked_at + self.seconds

    def when(self) -> float:
        """As `asyncio.TimerHandle.when`."""
        return self.due_at

    def check(self, result: object, what: str) -> None:
        """Apply `check_result` to what the function of its step has returned."""
        self.is_checked = check_result(cast("Reader | None", self.reader), result, what)

    def fits(self, value: bytes) -> bool:
        """Whether the body will be able to read this encoded result."""
        if self.is_checked and len(value) > READ_AT_ONCE_BYTES_MAX:
            self.get_loop().call_later(READ_AFTER_S, lambda: self.done() or self._read(value))
            return True
        return self._read(value)

    def _read(self, value: bytes) -> bool:
        try:
            if self.reader:
                self.read_ahead = value, self.reader(codec.decode_with_bytes(value))
        except Exception:
            return False
        return True
