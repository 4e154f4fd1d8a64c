"""The sequential model of a key-value store with compare-then-else transactions.

    get     key              returns the value, or None
    put     key, value       returns the key's version, or nothing
    delete  key              returns whether the key existed, or nothing
    cas     key, [old, new]  returns whether it swapped (no result means that it did)
    txn     {"compare": [[key, target, operator, operand], ...], "then": [...], "else": [...]}
            with branches of ["put", key, value], ["get", key], ["delete", key]
            returns {"held": bool, "results": [one per operation, as above]}

The targets are `value` and `exists` (with = and !=), and `version` (also with < and >). A version
is 0 for a missing key and increases by 1 with each put. A missing result is not checked, except for
`get`. Keys that are linked by transactions are checked together, and all others separately.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from operator import eq, gt, lt, ne
from typing import Any

from quorate.consistency.check.graph import root_of
from quorate.consistency.check.history import NEVER, Operation
from quorate.consistency.check.model import Compiled, Rounds
from quorate.consistency.check.validation import listed, malformed, pair, rows, unexpected
from quorate.consistency.check.values import freeze, show
from quorate.consistency.check.verdict import Anomaly
from quorate.consistency.check.wgl import State
from quorate.core.structures.type_guards import as_dict, is_dict

ANY = ("any",)
"""The placeholder for a result that was not recorded. No frozen value equals it."""
Slot = tuple[Hashable, int] | None
"""(value, version) of a key; None when there is none."""
Compare = tuple[int, str, str, Hashable]
Do = tuple[str, int, Hashable, Hashable]
"""(put, get or delete; slot; value to put; expected answer)."""
KvCode = tuple[tuple[Compare, ...], tuple[Do, ...], tuple[Do, ...], bool | None]
"""Compares, then, else, and whether the compares held (None: not known)."""
OPERATORS = {"value": ("=", "!="), "exists": ("=", "!="), "version": ("=", "!=", "<", ">")}
COMPARISONS: dict[str, Callable[[Any, Any], bool]] = {"=": eq, "!=": ne, "<": lt, ">": gt}
SINGLE = ("get", "put", "delete", "cas")


def step(slots: tuple[Slot, ...], code: KvCode) -> State | None:
    """The state after the operation, or None if the state contradicts its answer."""
    compares, then, otherwise, held = code
    holds = all(_holds(slots, compare) for compare in compares)
    if held is not None and holds != held:
        return None
    new: list[Slot] | None = None
    for what, at, value, expected in then if holds else otherwise:
        present = slots[at] if new is None else new[at]
        if what == "get":
            if expected != ANY and (None if present is None else present[0]) != expected:
                return None
            continue
        if new is None:
            new = list(slots)
        if what == "put":
            version = 1 if present is None else present[1] + 1
            new[at] = (value, version)
            if expected not in (ANY, version):
                return None
        else:
            new[at] = None
            if expected not in (ANY, ("bool", present is not None)):
                return None
    return slots if new is None else tuple(new)


def _holds(slots: tuple[Slot, ...], compare: Compare) -> bool:
    at, target, operator, operand = compare
    slot = slots[at]
    present: Any
    if target == "value":
        present = None if slot is None else slot[0]
    elif target == "exists":
        present = ("bool", slot is not None)
    else:
        present = slot[1] if slot else 0
    return COMPARISONS[operator](present, operand)


class KeyValue:
    """The key-value `Model`."""

    name = "kv"

    def partition(self, operations: Sequence[Operation]) -> list[tuple[str, list[Operation]]]:
        above: dict[Any, Any] = {}

        keyed = [(op, keys_of(op)) for op in operations]
        for _, keys in keyed:
            for key in keys[1:]:
                above[root_of(above, key)] = root_of(above, keys[0])
        parts: dict[Any, list[Operation]] = {}
        for op, keys in keyed:
            if keys:
                parts.setdefault(root_of(above, keys[0]), []).append(op)
        return [(_named(list(_slots(ops))), ops) for ops in parts.values()]

    def compile(self, operations: Sequence[Operation]) -> Compiled:
        slots = _slots(operations)
        useful = _useful(_codes(operations, slots))
        codes = list(useful.values())
        return Compiled(
            list(useful), codes, list(map(_only_reads, codes)), (None,) * len(slots), step
        )

    def signs(self, operations: Sequence[Operation]) -> tuple[list[Anomaly], bool]:
        """Find reads of values that no operation tried to write."""
        codes = _codes(operations, _slots(operations))
        written = {do[2] for code in codes.values() for do in _steps(code) if do[0] == "put"}
        return [
            Anomaly("phantom-value", f"{op.where} saw a value that nobody wrote", (op,))
            for op, code in codes.items()
            for what, _, _, seen in _steps(code)
            if what == "get" and seen not in (ANY, None) and seen not in written
        ], False

    def removable(self, operations: Sequence[Operation]) -> Rounds:
        """Offer reads for removal, then unobserved writes if the history is `_plain`."""
        codes = _useful(_codes(operations, _slots(operations)))
        unused = [[op] for op in operations if op not in codes]
        first = unused + [[op] for op, code in codes.items() if _only_reads(code)]
        if not _plain(codes.values()):
            return [first]
        seen = _seen(codes.values())
        return [
            first,
            [[op] for op, code in codes.items() if _blind(code, seen) and not _only_reads(code)],
        ]


def _named(keys: list[Any]) -> str:
    return f"key {keys[0]!r}" if len(keys) == 1 else f"keys {', '.join(map(repr, keys))}"


def _steps(code: KvCode) -> tuple[Do, ...]:
    """Return the operations of both branches."""
    return code[1] + code[2]


def _only_reads(code: KvCode) -> bool:
    return all(do[0] == "get" for do in _steps(code))


def _codes(operations: Sequence[Operation], slots: dict[Any, int]) -> dict[Operation, KvCode]:
    return {op: _code(op, slots) for op in operations if op.outcome != "fail"}


def _useful(codes: dict[Operation, KvCode]) -> dict[Operation, KvCode]:
    """Omit unknown operations that cannot affect the result: reads and unobserved writes."""
    plain = _plain(codes.values())
    seen = _seen(codes.values())
    return {
        op: code
        for op, code in codes.items()
        if op.ended != NEVER or not (_only_reads(code) or (plain and _blind(code, seen)))
    }


def _plain(codes: Iterable[KvCode]) -> bool:
    """Return whether omitting an unobserved put cannot change any result.

    That requires that nothing tests versions, existence or inequality, and that every compare held.
    """
    for compares, then, otherwise, held in codes:
        if any(target != "value" or operator != "=" for _, target, operator, _ in compares):
            return False
        if compares and held is not True:
            return False
        if any(what != "get" and expected != ANY for what, _, _, expected in then + otherwise):
            return False
    return True


def _seen(codes: Iterable[KvCode]) -> set[tuple[int, Hashable]]:
    seen: set[tuple[int, Hashable]] = set()
    for compares, then, otherwise, _ in codes:
        seen.update((at, operand) for at, _, _, operand in compares)
        seen.update((at, expected) for what, at, _, expected in then + otherwise if what == "get")
    return seen


def _blind(code: KvCode, seen: set[tuple[int, Hashable]]) -> bool:
    """Return whether the operation only puts values that were never observed."""
    compares, then, _, _ = code
    return not compares and all(
        what == "put" and (at, value) not in seen for what, at, value, _ in then
    )


# --- parsing --------------------------------------------------------------------------------------


def keys_of(op: Operation) -> list[Any]:
    """The keys an operation touches, each once. Raises `MalformedHistory`."""
    if op.f in SINGLE:
        return [op.key]
    if op.f != "txn":
        raise malformed(op, f"the kv model supports get, put, delete, cas and txn, not {op.f!r}")
    compares, then, otherwise = _branches(op)
    keys = [compare[0] for compare in compares] + [do[1] for do in then + otherwise]
    return list(dict.fromkeys(keys))


def _branches(op: Operation) -> tuple[list[list[Any]], list[list[Any]], list[list[Any]]]:
    body = op.value
    if not is_dict(body) or not set(body) <= {"compare", "then", "else"}:
        raise malformed(op, 'a txn takes {"compare": [...], "then": [...], "else": [...]}')
    wanted = "a compare is [key, target, operator, operand]"
    compares = rows(op, body.get("compare", []), wanted, key_at=0)
    for compare in compares:
        target = compare[1] if len(compare) == 4 and isinstance(compare[1], str) else ""
        if target not in OPERATORS or compare[2] not in OPERATORS[target]:
            raise unexpected(op, wanted, compare)
        if target != "value" and not isinstance(compare[3], bool if target == "exists" else int):
            raise malformed(op, f"a compare of {target} cannot be with {show(compare[3])}")
    wanted = "an operation is put, get or delete with its key"
    then = rows(op, body.get("then", []), wanted, key_at=1)
    otherwise = rows(op, body.get("else", []), wanted, key_at=1)
    for do in then + otherwise:
        if do[0] not in ("put", "get", "delete") or len(do) != (3 if do[0] == "put" else 2):
            raise unexpected(op, wanted, do)
    return compares, then, otherwise


def _slots(operations: Sequence[Operation]) -> dict[Any, int]:
    """Number the keys in the order of their first use."""
    keys = dict.fromkeys(key for op in operations for key in keys_of(op))
    return {key: slot for slot, key in enumerate(keys)}


def _code(op: Operation, slots: dict[Any, int]) -> KvCode:
    if op.f == "txn":
        return _txn_code(op, slots)
    answered = op.outcome == "ok"
    at = slots[op.key]
    if op.f == "cas":
        expected, new = pair(op, op.value, "cas takes [expected, new]")
        compare = (at, "value", "=", freeze(expected))
        held = op.result is not False if answered else None
        return ((compare,), (("put", at, freeze(new), ANY),), (), held)
    results = [op.result] if answered else None
    return ((), _dos([[op.f, op.key, op.value]], slots, results), (), None)


def _txn_code(op: Operation, slots: dict[Any, int]) -> KvCode:
    compares, then, otherwise = _branches(op)
    held: bool | None = None
    results: list[Any] | None = None
    if op.outcome == "ok":
        answer = as_dict(op.result)
        held = answer.get("held")
        if not isinstance(held, bool):
            raise malformed(op, 'a txn must return {"held": true or false, "results": [...]}')
        results = answer.get("results")
        if results is not None:
            wanted = "a txn has one result per operation of the branch it took"
            results = listed(op, results, wanted)
            if len(results) != len(then if held else otherwise):
                raise unexpected(op, wanted, results)
    return (
        tuple((slots[key], target, operator, freeze(x)) for key, target, operator, x in compares),
        _dos(then, slots, results if held else None),
        _dos(otherwise, slots, None if held else results),
        held,
    )


def _dos(
    branch: list[list[Any]], slots: dict[Any, int], results: list[Any] | None
) -> tuple[Do, ...]:
    dos: list[Do] = []
    for number, do in enumerate(branch):
        at = slots[do[1]]
        expected = ANY if results is None else freeze(results[number])
        if do[0] == "put":
            dos.append(("put", at, freeze(do[2]), expected if isinstance(expected, int) else ANY))
        elif do[0] == "delete":
            dos.append(("delete", at, None, ANY if expected is None else expected))
        else:
            dos.append(("get", at, None, expected))
    return tuple(dos)
