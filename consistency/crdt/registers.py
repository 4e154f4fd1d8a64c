"""Register and flag CRDTs, in which a write replaces all writes that it has seen.

Concurrent writes are all kept until a later write replaces them, and the kind determines how they
are shown. A reset therefore removes only what it has seen. That also holds for `lww_register`,
which shows the greatest (stamp, actor, seq) but keeps the others.
"""

from abc import abstractmethod
from collections.abc import Mapping
from typing import Any, ClassVar

from quorate.consistency.crdt.dot_store import DotStore
from quorate.consistency.crdt.limits import REGISTER_BYTES_MAX
from quorate.consistency.crdt.values import element_bytes, listed, natural, shown, value_bytes
from quorate.core.values.codec import Malformed

Stamped = tuple[int, bytes]


class _Register[P](DotStore[P]):
    """A write replaces the values that it has seen."""

    __slots__ = ()
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {"set": (1, 1), "reset": (0, 0)}

    def apply_op(
        self, op: str, args: list[Any], actor: int, seq: int, stamp: int, delta: _Register[P]
    ) -> None:
        data = None
        if op == "set":
            data = element_bytes(args[0], REGISTER_BYTES_MAX, "a value", keeps_tuples=True)
        self.remove_all(delta.context)
        if data is not None:
            payload = self._payload(stamp, data)
            self.put_dot(actor, seq, payload)
            delta.put_dot(actor, seq, payload)

    @abstractmethod
    def _payload(self, stamp: int, data: bytes) -> P: ...


class LwwRegister(_Register[Stamped]):
    """A register with `set(value)` and `reset`. The last write by stamp, then actor, wins."""

    __slots__ = ()
    kind = "lww_register"
    code = 6

    def _payload(self, stamp: int, data: bytes) -> Stamped:
        return stamp, data

    def winner(self) -> bytes | None:
        """The value shown, encoded."""
        entries = [
            (stamp, actor, seq, data)
            for actor, held in self.dots.items()
            for seq, (stamp, data) in held.items()
        ]
        return max(entries)[3] if entries else None

    def value(self) -> Any:
        data = self.winner()
        return None if data is None else shown(data, self.kind)

    def pack(self, payload: Stamped) -> list[Any]:
        return list(payload)

    def unpack(self, packed: Any) -> Stamped:
        stamp, data = listed(packed, "a stamped value", 2)
        return natural(stamp, "a stamp"), value_bytes(data, "a value")


class MvRegister(_Register[bytes]):
    """A register with `set(value)` and `reset`. Its value lists all concurrent writes."""

    __slots__ = ()
    kind = "mv_register"
    code = 7

    def _payload(self, stamp: int, data: bytes) -> bytes:
        return data

    def value(self) -> list[Any]:
        found = {data for held in self.dots.values() for data in held.values()}
        return [shown(data, self.kind) for data in sorted(found)]

    def unpack(self, packed: Any) -> bytes:
        return value_bytes(packed, "a value")


class EwFlag(DotStore[None]):
    """An enable-wins flag with `enable`, `disable` and `reset`."""

    __slots__ = ()
    kind = "ew_flag"
    code = 8
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {
        "enable": (0, 0),
        "disable": (0, 0),
        "reset": (0, 0),
    }

    def apply_op(
        self, op: str, args: list[Any], actor: int, seq: int, stamp: int, delta: EwFlag
    ) -> None:
        self.remove_all(delta.context)
        if op == "enable":
            self.put_dot(actor, seq, None)
            delta.put_dot(actor, seq, None)

    def value(self) -> bool:
        return bool(self.dots)

    def unpack(self, packed: Any) -> None:
        if packed is not None:
            raise Malformed("a flag's dot must not have a payload")
