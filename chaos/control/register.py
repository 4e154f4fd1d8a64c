"""The register workload for plain PySyncObj.

The operations and checker are those of `workloads/register.py`. PySyncObj does not report log
positions, so the checker uses only the results.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar, cast

from quorate.chaos.workloads.register import RegisterWorkload

if TYPE_CHECKING:
    from quorate.chaos.live.cluster.client import Client, Op


class ControlRegister(RegisterWorkload):
    """The register workload without log positions."""

    name: ClassVar[str] = "control-register"

    async def invoke(self, client: Client) -> None:
        await super().invoke(cast("Client", _Unwitnessed(client)))


class _Unwitnessed:
    """A client that does not record log positions."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    def op(self, f: str, key: str, value: Any = None, **more: Any) -> Any:
        return _Op(self._client.op(f, key, value, **more))


class _Op:
    def __init__(self, op: Op) -> None:
        self._op = op

    async def __aenter__(self) -> _Op:
        await self._op.__aenter__()
        return self

    async def __aexit__(self, *raised: Any) -> bool:
        return await self._op.__aexit__(*raised)

    def ok(self, value: Any = None, **_: Any) -> None:
        self._op.ok(value)
