"""Plain PySyncObj 0.3.17 behind the part of the `Host` API that the register workload uses.

The node runs on its own thread, with its journal and dump file. By default, reads go through the
log, because local reads are not confirmed with other nodes. Nodes connect through the same proxies
as quorate hosts.
"""

# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
# pyright: reportUnknownVariableType=false, reportUnknownParameterType=false
import asyncio
import time
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from pysyncobj.config import FAIL_REASON
from pysyncobj.node import TCPNode
from pysyncobj.transport import TCPTransport

from quorate.chaos.selftest.controls.live.node import ControlNode
from quorate.core.errors import NotCommitted, OutcomeUnknown, QuorateError, Refused, Timeout
from quorate.core.system.tasks import resolve

DEFINITE = {
    FAIL_REASON.QUEUE_FULL: "its queue is full",
    FAIL_REASON.MISSING_LEADER: "there is no leader",
    FAIL_REASON.REQUEST_DENIED: "it was denied",
}
"""Errors that guarantee that a command is never applied. A leader change is not one of them,
because the next leader may have the entry.
"""
CHECK_S = 0.05
ROLES = {0: "follower", 1: "candidate", 2: "leader"}
HEARD_BYTES = 100
"""The assumed size of a message, because the transport does not expose the real one."""


class DialledNode(TCPNode):
    """A node that is identified by one address and dialled at another."""

    dial: Mapping[str, str]

    @property
    def host(self) -> str:
        return self.dial.get(self.address, self.address).rpartition(":")[0]

    @property
    def port(self) -> int:
        return int(self.dial.get(self.address, self.address).rpartition(":")[2])

    @property
    def ip(self) -> str:
        return self.host


class CountingTransport(TCPTransport):
    """PySyncObj's transport, with a count of received messages."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self.heard: dict[str, int] = {}
        super().__init__(*arguments, **options)

    def _onMessageReceived(self, node: Any, message: Any) -> None:
        self.heard[str(node.id)] = self.heard.get(str(node.id), 0) + 1
        super()._onMessageReceived(node, message)


class ControlKV:
    """The part of `host.kv` that the register workload uses."""

    def __init__(self, host: ControlHost) -> None:
        self._host = host

    async def get(self, key: str, *, timeout: float) -> Any:
        if self._host.reads_here:
            return self._host.rows.get(key)
        return await self._host.call("read", timeout, key)

    async def put(self, key: str, value: Any, *, timeout: float) -> None:
        await self._host.call("put", timeout, key, value)

    async def cas(self, key: str, value: Any, *, expected: Any, timeout: float) -> None:
        if not await self._host.call("compare_and_set", timeout, key, value, expected):
            raise Refused(f"{key!r} has another value")


class ControlHost:
    """A PySyncObj node that imitates a `Host`.

    `host_id`, `data`, `peers` and `dial` are as for `Host`, and other settings are ignored. With
    `reads_here`, reads use the locally applied state, as PySyncObj's examples do. `compact_entries`
    is the log length that triggers compaction, or None for PySyncObj's default.
    """

    def __init__(
        self,
        host_id: str,
        *,
        data: str,
        peers: Mapping[str, str],
        dial: Mapping[str, str],
        reads_here: bool = False,
        compact_entries: int | None = None,
        **_: Any,
    ) -> None:
        self.reads_here = reads_here
        self._compact_entries = compact_entries
        self.id = host_id
        self.address, self.admin_address = peers[host_id], None
        self.settings = SimpleNamespace(peers=dict(peers))
        self.partition = SimpleNamespace(state=None)
        self.failure: QuorateError | None = None
        self.state = "new"
        self.kv = ControlKV(self)
        self._data = Path(data)
        self._peers = dict(peers)
        self._ids = {address: peer for peer, address in peers.items()}
        self._dial = {peers[peer]: address for peer, address in dial.items()}
        self._object: Any = None

    async def start(self) -> None:
        conf: dict[str, Any] = {}
        if self._compact_entries is not None:
            conf = {"logCompactionMinEntries": self._compact_entries, "logCompactionMinTime": 1}
        node_class = type("Node", (DialledNode,), {"dial": self._dial})
        others = [address for peer, address in self._peers.items() if peer != self.id]
        self._object = ControlNode(
            self.address,
            others,
            self._data,
            conf,
            nodeClass=node_class,
            transportClass=CountingTransport,
        )
        self.state = "running"

    async def stop(self, *, hand_over: bool = False) -> None:
        self.state = "stopped"
        if self._object is not None:
            self._object.destroy()

    async def ready(self, timeout: float = 10.0) -> None:
        """Wait until a read through the log succeeds."""
        until = time.monotonic() + timeout
        while True:
            try:
                await self.call("read", min(1.0, timeout), "ready")
                return
            except QuorateError:
                if time.monotonic() > until:
                    raise Timeout(f"host {self.id!r} is not ready after {timeout:g} s") from None
            await asyncio.sleep(CHECK_S)

    @property
    def rows(self) -> Mapping[str, Any]:
        """The locally applied state."""
        return self._object.data.rows

    def status(self) -> dict[str, Any]:
        if self._object is None:
            return {}
        status = self._object.getStatus()
        leader = status["leader"]
        return {
            "role": ROLES.get(status["state"], "?"),
            "leader": None if leader is None else self._ids.get(str(leader.id)),
            "term": status["raft_term"],
            "commit_index": status["commit_idx"],
            "applied_index": status["last_applied"],
            "last_index": status["commit_idx"],
        }

    def counters(self) -> dict[str, Any]:
        """Return counters in the format of `quorate.chaos.live.cluster.host_faults.counters`.

        Byte counts are estimates, and unavailable counters are zero.
        """
        heard = dict(self._object._SyncObj__transport.heard)
        count = {
            peer: heard.get(address, 0) for peer, address in self._peers.items() if peer != self.id
        }
        nought = dict.fromkeys(count, 0)
        status = self.status()
        return {
            "heard": {peer: messages * HEARD_BYTES for peer, messages in count.items()},
            "reads": count,
            "connections": nought,
            "connects": nought,
            "rtt_ms": nought,
            "ahead_s": 0.0,
            "commits_hurt": 0,
            "base": 0,
            "role": status.get("role"),
            "term": status.get("term"),
            "members": [[peer, "voter"] for peer in self._peers],
        }

    async def call(self, method: str, timeout_s: float, *arguments: Any) -> Any:
        """Call a replicated method. Raises `NotCommitted` or `OutcomeUnknown`."""
        loop = asyncio.get_running_loop()
        done: asyncio.Future[tuple[Any, int]] = loop.create_future()

        def answered(result: Any, error: int) -> None:
            if not loop.is_closed():
                loop.call_soon_threadsafe(resolve, done, (result, error))

        getattr(self._object.data, method)(*arguments, callback=answered)
        try:
            async with asyncio.timeout(timeout_s):
                result, error = await done
        except TimeoutError:
            raise OutcomeUnknown(f"no answer within {timeout_s:g} s") from None
        if error in DEFINITE:
            raise NotCommitted(DEFINITE[error])
        if error != FAIL_REASON.SUCCESS:
            raise OutcomeUnknown(f"PySyncObj says {error}")
        return result
