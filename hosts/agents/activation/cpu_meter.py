"""Measures the event loop time that a coroutine uses, excluding the time it spends waiting.

Measuring adds a small cost to every step, so it is enabled only for agents that may use much time.
"""

import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from dataclasses import dataclass
from typing import Any

BeforeResume = Callable[[float], Awaitable[None]] | None


@dataclass(eq=False, repr=False, slots=True)
class CpuMeter:
    """The cumulative event loop time of one agent, in `used_s`."""

    _now: Callable[[], float]
    used_s: float = 0.0

    @types.coroutine
    def drive[T](
        self, work: Coroutine[Any, Any, T], gate: BeforeResume = None
    ) -> Generator[Any, Any, T]:
        """Await `work`, and add the time that it runs to `used_s`.

        Args:
            work: The coroutine to run.
            gate: Is awaited before `work` resumes, with the seconds of its last step. A
                cancellation during that wait reaches `work`.

        Returns:
            The result of `work`.
        """
        now = self._now
        sent: Any = None
        raised: BaseException | None = None
        while True:
            began = now()
            try:
                if raised is None:
                    wanted = work.send(sent)
                else:
                    error = raised
                    raised = None
                    wanted = work.throw(error)
            except StopIteration as end:
                return end.value
            finally:
                step_s = now() - began
                self.used_s += step_s
            try:
                sent = yield wanted
                if gate is not None:
                    yield from gate(step_s).__await__()
            except GeneratorExit:
                work.close()
                raise
            except BaseException as error:
                raised = error
