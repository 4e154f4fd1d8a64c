"""The circuit breaker API: `async with host.breaker("search", failures=5, rest=30): ...`.

This module decides which exceptions count as failures, and `circuit.py` counts them. The block's
exceptions are never suppressed or replaced.
"""

import asyncio
from traceback import format_exception_only
from typing import Any, Final, Self

from quorate.core.calls.caller import Resource, recorded
from quorate.core.coordination.guard_and_barrier_rows import check_name, check_number
from quorate.core.coordination.guards.circuit import AdmittedCall, Circuit, State
from quorate.core.coordination.guards.guard_state import Options
from quorate.core.coordination.guards.guards import Guards
from quorate.core.errors import BreakerOpen, UsageError
from quorate.core.machine import argument_checks

FAILURES_MAX: Final = 1_000_000
REST_MIN_S: Final = 0.1
REST_MAX_S: Final = 86_400.0
REASON_CHARS_MAX: Final = 200
Failures = type[BaseException] | tuple[type[BaseException], ...]


class Breaker:
    """A circuit breaker shared by the whole cluster. Get one from `host.breaker(name)`.

    The breaker opens after `failures` consecutive failures. Entering it then raises `BreakerOpen`.
    After `rest` seconds, one caller is let through as a probe, and its success closes the breaker.
    Any number of tasks can use one `Breaker` at the same time.

    Example:
        ```python
        try:
            async with host.breaker("search", failures=5, rest=30):
                results = await search("tea")
        except quorate.BreakerOpen as error:
            print("retry in", error.retry_after)
        ```
    """

    def __init__(
        self, guards: Guards, name: str, *, failures: int | None, rest: float | None, on: Failures
    ) -> None:
        self._guards = guards
        self.name = check_name("breaker", name)
        self._options: Options = {}
        if failures is not None:
            argument_checks.integer("number of failures", failures, 1, FAILURES_MAX)
            self._options["failures"] = failures
        if rest is not None:
            self._options["rest"] = check_number("rest", rest, REST_MIN_S, REST_MAX_S)
        kinds: tuple[Any, ...] = on if isinstance(on, tuple) else (on,)
        if not all(isinstance(one, type) and issubclass(one, BaseException) for one in kinds):
            raise UsageError(f"on= must be an exception class or a tuple of them, not {on!r:.60}")
        self._on = on
        self._inside: dict[object, list[tuple[Circuit, AdmittedCall]]] = {}

    @property
    def _resource(self) -> Resource:
        return Resource(f"breaker {self.name}", is_own=False)

    @recorded
    async def state(self, *, timeout: float | None = None) -> State:
        """Read the breaker's state.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            `"closed"`, `"open"`, or `"half_open"` if the next caller will be the probe.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return await self._guards.circuit(self.name, self._options).state(timeout)

    async def reset(self) -> None:
        """Close the breaker for the whole cluster, and clear its failure count.

        Raises:
            Unavailable: The cluster did not confirm the change. See the error's `outcome`.
        """
        await self._guards.circuit(self.name, self._options).reset()

    async def delete(self, *, timeout: float | None = None) -> bool:
        """Delete the breaker's options and its state, which closes it.

        A process that has passed options for this name creates it again at its next use.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            Whether the cluster had stored anything for it.

        Raises:
            Unavailable: The cluster did not confirm the change. See the error's `outcome`.
        """
        return await self._guards.delete(self._guards.circuit(self.name, {}), timeout)

    async def __aenter__(self) -> Self:
        circuit = self._guards.circuit(self.name, self._options)
        passage = await circuit.admit()
        self._inside.setdefault(asyncio.current_task(), []).append((circuit, passage))
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        task: object = asyncio.current_task()
        if task not in self._inside:  # a generator that another task has resumed
            task = next(iter(self._inside))
        circuit, passage = self._inside[task].pop()
        if not self._inside[task]:
            del self._inside[task]
        if isinstance(error, BreakerOpen):
            return  # from a nested breaker, so the service was not called
        if isinstance(error, self._on):
            reason = format_exception_only(error)[0].strip()[:REASON_CHARS_MAX]
            circuit.on_ended(passage, reason.encode(errors="replace").decode())
        elif error is None or isinstance(error, Exception):
            circuit.on_ended(passage, None)
