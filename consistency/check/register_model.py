"""The sequential model of registers with read, write and compare-and-set, one register per key.

`cas` takes [expected, new] and returns whether it swapped; no result means that it did. A key
starts as None. An unknown operation may take effect at any time after its invocation, or never.
"""

from collections.abc import Sequence
from typing import Any

from quorate.consistency.check import unique_registers
from quorate.consistency.check.graph import root_of
from quorate.consistency.check.history import NEVER, Operation
from quorate.consistency.check.model import Compiled, Rounds
from quorate.consistency.check.unique_registers import KEPT, MAYBE, READ, SWAP, WRITE
from quorate.consistency.check.validation import malformed, pair
from quorate.consistency.check.values import INITIAL, ValueInterner
from quorate.consistency.check.verdict import Anomaly
from quorate.consistency.check.wgl import State

RegisterCode = tuple[int, int, int]
"""(what, value read, written or expected, new value)"""


def step(state: State, code: RegisterCode) -> State | None:
    """Return the next state, or None if the state contradicts the result. States are value IDs."""
    what, value, new = code
    if what == READ:
        return state if value == state else None
    if what == WRITE:
        return value
    if what == SWAP:
        return new if value == state else None
    if what == KEPT:
        return state if value != state else None
    return new if value == state else state


class Register:
    """The register `Model`."""

    name = "register"

    def partition(self, operations: Sequence[Operation]) -> list[tuple[str, list[Operation]]]:
        parts: dict[Any, list[Operation]] = {}
        for op in operations:
            _check(op)
            parts.setdefault(op.key, []).append(op)
        return [("the register" if k is None else f"key {k!r}", ops) for k, ops in parts.items()]

    def compile(self, operations: Sequence[Operation]) -> Compiled:
        codes = _useful(_codes(operations, ValueInterner()))
        reads = [what in (READ, KEPT) for what, _, _ in codes.values()]
        needs = [value if what in (READ, SWAP) else None for what, value, _ in codes.values()]
        gives = list(map(_gives, codes.values()))
        return Compiled(list(codes), list(codes.values()), reads, INITIAL, step, needs, gives)

    def signs(self, operations: Sequence[Operation]) -> tuple[list[Anomaly], bool]:
        numbers = ValueInterner()
        codes = _useful(_codes(operations, numbers))
        return unique_registers.check(list(codes), list(codes.values()), INITIAL, numbers.values)

    def removable(self, operations: Sequence[Operation]) -> Rounds:
        """Offer reads and failed swaps for removal first.

        If there is no failed swap, then offer each value with all operations that involve it.
        """
        codes = _codes(operations, ValueInterner())
        first = [[op] for op in operations if op not in codes]
        first += [[op] for op, (what, _, _) in codes.items() if what in (READ, KEPT)]
        if any(what == KEPT for what, _, _ in codes.values()):
            return [first]
        union: dict[int, int] = {}
        for what, value, new in codes.values():
            if what in (SWAP, MAYBE):
                union[root_of(union, value)] = root_of(union, new)
        groups: dict[int, list[Operation]] = {}
        for op, (_, value, _) in codes.items():
            groups.setdefault(root_of(union, value), []).append(op)
        groups.pop(root_of(union, INITIAL), None)
        return [first, list(groups.values())]


def _gives(code: RegisterCode) -> int | None:
    what, value, new = code
    return value if what == WRITE else new if what in (SWAP, MAYBE) else None


def _codes(
    operations: Sequence[Operation], numbers: ValueInterner
) -> dict[Operation, RegisterCode]:
    """Encode all but failed operations and unknown reads."""
    return {
        op: code(op, numbers)
        for op in operations
        if op.outcome == "ok" or (op.outcome == "unknown" and op.f != "read")
    }


def _useful(codes: dict[Operation, RegisterCode]) -> dict[Operation, RegisterCode]:
    """Omit the unknown writes that nothing observed. A failed swap may have observed any."""
    if any(what == KEPT for what, _, _ in codes.values()):
        return codes
    seen = {value for what, value, _ in codes.values() if what != WRITE}
    return {op: c for op, c in codes.items() if op.ended != NEVER or _gives(c) in seen}


def _check(op: Operation) -> None:
    if op.f not in ("read", "write", "cas"):
        raise malformed(
            op,
            f"a register supports read, write and cas, not {op.f!r}: choose another "
            f"--model, or leave this operation out",
        )
    if op.f == "cas":
        pair(op, op.value, "cas takes [expected, new]")
        if op.outcome == "ok" and op.result not in (None, True, False):
            raise malformed(
                op, f"cas must return true or false, not {op.result!r}: record whether it swapped"
            )


def code(op: Operation, numbers: ValueInterner) -> RegisterCode:
    """The operation as the search sees it."""
    if op.f == "read":
        return (READ, numbers.of(op.result), 0)
    if op.f == "write":
        return (WRITE, numbers.of(op.value), 0)
    expected = numbers.of(op.value[0])
    new = numbers.of(op.value[1])
    if op.outcome != "ok":
        return (MAYBE, expected, new)
    return (KEPT if op.result is False else SWAP, expected, new)
