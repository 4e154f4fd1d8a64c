"""The plain PySyncObj 0.3.17 node that both positive controls run, live and in virtual time.

PySyncObj is used as documented: replicated methods with callbacks, and optionally its journal and
dump files.
"""

# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
# pyright: reportUnknownVariableType=false
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from pysyncobj.syncobj import SyncObj, SyncObjConf, SyncObjConsumer, replicated


class Data(SyncObjConsumer):
    """The replicated state: a dictionary of registers, and an append-only list."""

    def __init__(self) -> None:
        super().__init__()  # snapshots omit the attributes that are set before this call
        self.rows: dict[str, Any] = {}
        self.values: list[str] = []

    @replicated
    def put(self, key: str, value: Any) -> bool:
        self.rows[key] = value
        return True

    @replicated
    def compare_and_set(self, key: str, value: Any, expected: Any) -> bool:
        if self.rows.get(key) != expected:
            return False
        self.rows[key] = value
        return True

    @replicated
    def read(self, key: str) -> Any:
        return self.rows.get(key)

    @replicated
    def append(self, value: str) -> None:
        self.values.append(value)


class ControlNode(SyncObj):
    """A PySyncObj node that replicates `data`.

    Args:
        own: This node, as an address or a `Node`.
        others: The other nodes.
        folder: The folder for its journal and dump, or None to keep both in memory.
        conf: Keywords for `SyncObjConf`.
        **network: The transport and node class, as keywords for `SyncObj`.
    """

    def __init__(
        self,
        own: object,
        others: Sequence[object],
        folder: Path | None,
        conf: dict[str, Any],
        **network: Any,
    ) -> None:
        self.data = Data()
        if folder is not None:
            folder.mkdir(parents=True, exist_ok=True)
            conf = conf | {
                "journalFile": str(folder / "journal"),
                "fullDumpFile": str(folder / "dump"),
            }
        super().__init__(own, others, SyncObjConf(**conf), consumers=[self.data], **network)
