"""Transactions as JSON, which this module translates for `KV.txn`."""

import operator
from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, convert, field

from quorate.core.errors import UsageError
from quorate.core.machine.limits import TXN_OPS_MAX
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fencing import FENCE_ARGUMENTS, Fenced, fence_of
from quorate.hosts.operations.fields import LeaseId, Positive, Seconds, Value, plain
from quorate.hosts.operations.formatting.escaping import json_text
from quorate.hosts.operations.kv import Record, shown
from quorate.hosts.operations.operation import Command, Operation
lazy from quorate.core.coordination import txn
lazy from quorate.core.coordination.txn import Else, If, Then

SECTION = "Keys, names and locks"
OPERATORS: Final = {"==": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}
OPTIONS: Final = {"put": {"value", "ttl", "lease"}, "get_prefix": {"limit"}}
"""The fields of a step other than `op` and `key`."""


class Comparison(Struct, forbid_unknown_fields=True):
    key: str
    target: Literal["version", "revision", "created", "value", "count"]
    operand: Value
    operator: Literal["==", "!=", "<", ">"] = "=="


class TxnStep(Struct, forbid_unknown_fields=True):
    op: Literal["put", "get", "delete", "get_prefix"]
    key: str
    value: Value = UNSET
    ttl: Seconds | UnsetType = UNSET
    lease: LeaseId | UnsetType = UNSET
    limit: Positive | UnsetType = UNSET


LIMITED = Meta(extra_json_schema={"maxItems": TXN_OPS_MAX})
Steps = Annotated[list[TxnStep], LIMITED]


class Transaction(Fenced):
    if_: Annotated[list[Comparison], LIMITED, "The comparisons"] = field(name="if", default=[])
    then: Annotated[Steps, "The steps to run if all comparisons hold"] = field(default=[])
    else_: Annotated[Steps, "The steps to run otherwise"] = field(name="else", default=[])


class TxnStepResult(Struct):
    version: int | UnsetType = UNSET
    deleted: bool | UnsetType = UNSET
    records: list[Record] | UnsetType = UNSET
    more: bool | UnsetType = UNSET


class TransactionResult(Struct):
    succeeded: bool
    revision: int
    results: list[TxnStepResult]


def _comparison(given: Comparison) -> txn.Compare:
    return OPERATORS[given.operator](getattr(txn, given.target)(given.key), given.operand)


def _step(step: TxnStep) -> txn.Operation:
    options = plain(step)
    op = options.pop("op")
    key = options.pop("key")
    if unknown := options.keys() - OPTIONS.get(op, ()):
        raise UsageError(f"the {op} of {key!r:.60} takes no {min(unknown)!r}")
    if op == "put":
        if "value" not in options:
            raise UsageError(f"the put of {key!r:.60} needs a 'value'")
        options["lease"] = int(options.get("lease", 0))
    return getattr(txn, op)(key, **options)


def _result(step: TxnStep, result: Any) -> TxnStepResult:
    if step.op == "put":
        return TxnStepResult(version=result)
    if step.op == "delete":
        return TxnStepResult(deleted=result)
    if step.op == "get":
        return TxnStepResult(records=[] if result is None else [shown(result)])
    return TxnStepResult(records=list(map(shown, result)), more=result.after is not None)


@Operation(
    "kv.txn",
    "POST /v1/kv:txn",
    python="KV.txn",
    client="group.propose",
    command=Command(
        "txn",
        "--if:if_ --then --else:else_ --request-id",
        *FENCE_ARGUMENTS,
        show=lambda body, _: json_text(body),
    ),
)
async def run(call: Call, request: Transaction) -> TransactionResult:
    """Run a transaction on keys.

    The steps of `then` run if all comparisons of `if` hold, and otherwise those of `else`. The
    status is 200 for either [branch](key-value-store.md#transactions), so read `succeeded`.
    """
    then, otherwise = (convert(steps, list[TxnStep]) for steps in (request.then, request.else_))
    conditions = If(*map(_comparison, convert(request.if_, list[Comparison])))
    branches = Then(*map(_step, then)), Else(*map(_step, otherwise))
    with await fence_of(call, request):
        done = await call.host.kv.txn(conditions, *branches, **call.change)
    results = list(map(_result, then if done else otherwise, done.results, strict=True))
    return TransactionResult(done.succeeded, done.receipt.revision, results)
