"""The base class of workloads, which define the client operations and checkers of a chaos test."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, ClassVar

from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.verdict import Verdict
lazy from quorate.chaos.workloads.client import Client
lazy from quorate.hosts.api.agent import Agent

CALL_S = 3.0
"""The timeout of a workload's calls, in seconds."""
Invoke = Callable[["Client"], Awaitable[None]]


class Workload:
    """The client operations and checkers of a chaos test. Override `invoke` and `check`.

    `setup`, `invoke` and `final_reads` run inside the host processes and record operations through
    `client`. `check` runs in the parent process and sees only the history. Keep per-client state in
    `client.here`, not in the workload. Run a subclass with `quorate chaos run --workload
    my_module:Mine`, or in virtual time with `quorate chaos virtual --workload my_module:Mine`. For
    a seed to replay there, take random numbers from `client.rng` and the time from `client.now()`.

    Example:
        ```python
        from quorate.chaos.workloads.workload import CALL_S, Workload
        from quorate.consistency.check import models

        class Mine(Workload):
            name = "mine"

            async def invoke(self, client):
                kv, value = client.host.kv, client.unique()
                async with client.op("write", "x", value, level="strong") as op:
                    await kv.put("x", value, timeout=CALL_S)
                    op.ok()
                async with client.op("read", "x", level="linearizable") as op:
                    op.ok(await kv.get("x", timeout=CALL_S))

            def check(self, history):
                return models.check("register", history)
        ```
    """

    name: ClassVar[str] = ""
    """The workload's name, which appears in the name of the run folder."""
    promise: ClassVar[str] = ""
    """The invariant, in one line."""
    agents: ClassVar[tuple[type[Agent], ...]] = ()
    """The agent classes to register on every host."""
    settings: ClassVar[Mapping[str, Any]] = {}
    """Keyword arguments for every `Host`."""
    clients_per_host: ClassVar[int] = 6
    """The number of concurrent clients on each host."""
    rate_per_client: ClassVar[float] = 16.0
    """Calls of `invoke` per second, for each client."""

    @property
    def has(self) -> frozenset[str]:
        """The features that some faults require: `"agents"` if the workload has agents."""
        return frozenset({"agents"} if self.agents else ())

    async def setup(self, client: Client) -> None:
        """Prepare the cluster. Called once, on the first host, before the load starts.

        Args:
            client: Gives access to the host (`client.host`) and records operations.
        """

    async def invoke(self, client: Client) -> None:
        """Perform one or a few operations, and record each with `client.op`.

        Each client calls this method in a loop. It continues after a `QuorateError`. Any other
        exception prevents the test from passing.

        Args:
            client: Gives access to the host (`client.host`) and a seeded generator (`client.rng`),
                and records operations.

        Raises:
            NotImplementedError: The subclass does not override this method.
        """
        raise NotImplementedError

    def clients_of(self, host: str, count: int, rate: float) -> list[tuple[Invoke, float]]:
        """Describe the clients of a host. Override this method to give them different tasks.

        Args:
            host: The ID of the host.
            count: The requested number of clients.
            rate: The requested calls per second of each client.

        Returns:
            For each client, the function that it calls in a loop, and its calls per second.
        """
        return [(self.invoke, rate)] * count

    async def final_reads(self, client: Client) -> None:
        """Record the final state. Called on every host after the faults and the load have ended.

        Args:
            client: Gives access to the host (`client.host`) and records operations.
        """

    def check(self, history: History) -> Verdict | list[Verdict]:
        """Check the recorded history. Report violations in a verdict, not as an exception.

        This method is also called on partial histories while the test runs.

        Args:
            history: The operations of all clients.

        Returns:
            One verdict, or a list with one for each checker.

        Raises:
            NotImplementedError: The subclass does not override this method.
        """
        raise NotImplementedError


def part(history: History, wanted: Callable[[Operation], bool]) -> History:
    """Filter a history, for example to check some operations separately.

    Args:
        history: The complete history.
        wanted: Returns true for the operations to keep.

    Returns:
        A history with only those operations.
    """
    return history.only(op for op in history.operations if wanted(op))
