"""A chaos run that a script drives step by step, instead of a nemesis.

The script calls methods of the workload in the host processes, injects its own faults through
`cluster`, and checks the results itself. The demo and the live tests are such scripts.
"""

import asyncio
import secrets
import time
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any, ClassVar, Self

from quorate.chaos.live.cluster.cluster import Network
from quorate.chaos.live.runner.options import RunOptions
from quorate.chaos.live.runner.runner import Run
from quorate.chaos.workloads.workload import Workload
from quorate.core.errors import InvariantBroken, Timeout

Answer = dict[str, Any]
ANSWER_S = 240.0
"""How long to wait for an answer beyond the call's own `within_s`. Allows for a busy machine."""
POLL_S = 0.02


class Scenario(Run):
    """Three hosts with the default timeouts. Start and stop them with `async with`.

    Args:
        folder: The folder in which the run's own folder is created.
        workload: The workload to load into every host process.
        **settings: Keyword arguments for every `Host`.
    """

    network: ClassVar[Network] = "direct"
    timeouts: ClassVar[Mapping[str, float]] = {}

    def __init__(self, folder: Path, workload: type[Workload], **settings: Any) -> None:
        name = f"{workload.__module__}:{workload.__qualname__}"
        super().__init__(RunOptions(name, folder=folder, settings=settings))
        self.secret = secrets.token_hex(16)
        self.hosts = self.options.host_ids
        self._cleanup = AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as cleanup:
            cleanup.callback(self.folder.close_files)
            cluster = await cleanup.enter_async_context(self.opened())
            cleanup.push_async_callback(cluster.links.heal)  # connected hosts stop sooner
            self._cleanup = cleanup.pop_all()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._cleanup.aclose()

    def raise_errors(self) -> None:
        """Raise `InvariantBroken` if a host, the workload or the harness has failed."""
        errors = [f"host {host}: {text}" for host, text in self._errors] or self._doubts
        if errors:
            raise InvariantBroken("; ".join(errors))

    async def start_load(self, clients: int, rate: float) -> None:
        """Replace the load by `clients` clients per host, each at `rate` calls per second."""
        self.options = replace(self.options, clients=clients, rate=rate)
        await self.load()

    async def stop_load(self) -> None:
        """Stop the clients of all responsive hosts, and wait for their operations to finish."""
        self._loading = False
        await asyncio.gather(
            *(
                self.lab.order(host, "unload", 2 * ANSWER_S, within_s=ANSWER_S)
                for host in self.lab.answering
            )
        )

    async def ask(self, host: str, method: str, /, **arguments: Any) -> Answer:
        """Call `workload.method(client, **arguments)` on a host.

        Returns:
            The fields that the method returned, or `error`, `text` and `outcome` if it raised an
            error. `ok`, `began` and `took_ms` are always present.

        Raises:
            ChildFailed: The host is not running, or did not answer.
            InvariantBroken: See `raise_errors`.
        """
        self.raise_errors()
        timeout_s = ANSWER_S + arguments.get("within_s", 0)
        answer = await self.lab.order(host, "call", timeout_s, method=method, arguments=arguments)
        return {name: value for name, value in answer.items() if name not in ("k", "id")}

    async def must(self, host: str, method: str, /, **arguments: Any) -> Answer:
        """Like `ask`, but raise `InvariantBroken` if the method raised an error."""
        answer = await self.ask(host, method, **arguments)
        if not answer["ok"]:
            raise InvariantBroken(f"host {host}, {method}: {answer['error']}: {answer['text']}")
        return answer

    async def all(self, method: str, /, **arguments: Any) -> dict[str, Answer]:
        """Run `must` on all responsive hosts concurrently, and return the answers by host."""
        hosts = self.lab.answering
        answers = await asyncio.gather(*(self.must(host, method, **arguments) for host in hosts))
        return dict(zip(hosts, answers, strict=True))

    async def wait_for(self, condition: Callable[[], bool], timeout_s: float, what: str) -> float:
        """Wait until `condition()` is true, and return the monotonic time.

        Raises:
            Timeout: The time is up. The message has `what` and the last status of each host.
            InvariantBroken: See `raise_errors`.
        """
        until = time.monotonic() + timeout_s
        while not condition():
            self.raise_errors()
            if time.monotonic() > until:
                raise Timeout(f"waited {timeout_s:g} s for {what}; {self.lab.events}")
            await asyncio.sleep(POLL_S)
        return time.monotonic()
