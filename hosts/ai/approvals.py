"""Holds tool calls until somebody approves, edits or denies them.

Invariant: each request gets one decision. A decision is a message to the answer's run, and all
decisions on one request have the same request ID, so the Raft group keeps only the first. Expiry
and a later question compete in the same way.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, cast

from pydantic_ai import (
    DeferredToolRequests,
    DeferredToolResults,
    RunContext,
    ToolApproved,
    ToolDenied,
)
from pydantic_ai.messages import ModelResponse

from quorate.core.errors import NotFound, Refused, Timeout, UsageError
from quorate.core.group.fingerprints import first_write_wins
from quorate.core.values import codec
from quorate.hosts.agents.model.durable import fitting_id, request_id
from quorate.hosts.ai.events import ApprovalDecision
from quorate.hosts.ai.schemas import misfit
from quorate.hosts.ai.tools import AGAIN
from quorate.hosts.ai.values import Approval
from quorate.hosts.runs.rows import MAIL, OVER, step_key
from quorate.hosts.runs.step_progress import emit
from quorate.hosts.runs.steps import current_run, own_step, patched, receive
from quorate.hosts.user_code.value_validation import encoded

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.ai.event_writer import Reporter

ASKING: Final = "chat.approvals"
ASKED: Final = "chat.approvals.step"
SCHEMAS: Final = "chat.approvals.schemas"
"""Holds [the value of ASKED, {tool: the JSON schema of its arguments}]."""
REASON_CHARS_MAX: Final = 10_000
Letter = bool | dict[str, Any]
"""A decision: a bool, or {"ok": bool, "reason": text, "args": edited arguments or None}."""
EXPIRED: Final[dict[str, Any]] = {
    "ok": False,
    "reason": "Nobody approved this call in time.",
    "args": None,
}
OVERTAKEN: Final[dict[str, Any]] = {
    "ok": False,
    "reason": "The user sent a new message instead of approving this call. Do not call it again.",
    "args": None,
}


class Approvals:
    """The approval requests of one chat."""

    def __init__(self, activation: Activation) -> None:
        self._activation = activation
        self._runs = activation.host.services.all_runs
        self._schemas: dict[str, Any] = {}
        """For the next `store`. They are not arguments, so that its step stays as it was."""

    # --- in the body of an answer -----------------------------------------------------------------

    async def wait(
        self,
        ctx: RunContext[Any],
        requests: DeferredToolRequests,
        within_s: float,
        store: Callable[[Sequence[Approval]], Awaitable[None]],
        reporter: Reporter,
    ) -> DeferredToolResults:
        """Ask, and wait for all decisions. `store` is a method of the chat that calls `store`."""
        run = current_run.get()
        assert run is not None
        asks = [
            Approval(call.tool_call_id, call.tool_name, call.args_as_dict(), run.id)
            for call in requests.approvals
        ]
        tools = (ctx.tool_manager and ctx.tool_manager.tools) or {}
        self._schemas = {
            ask.tool: tools[ask.tool].tool_def.parameters_json_schema
            for ask in asks
            if ask.tool in tools
        }
        decided: dict[str, ApprovalDecision] = {}

        def note(ask: Approval, letter: Letter) -> None:
            decided[ask.call_id] = _decision(ask, letter)
            reporter.on_decided(ctx, decided[ask.call_id])

        async def decision(ask: Approval, timeout_s: float | None) -> None:
            with suppress(Timeout):
                note(ask, await receive(_name(ask), type=cast(Any, Letter), timeout=timeout_s))

        async def tell(token: str) -> None:
            await reporter.wait_kept()  # a run that waits is not replayed until it is woken
            await emit(token)

        async def expire() -> None:
            for ask in late:
                await self._send(ask, EXPIRED)

        name = fitting_id(f"ask/{ctx.run_step}/{','.join(ask.call_id for ask in asks)}")
        await own_step(name, store, asks)
        for ask in asks:
            reporter.on_asked(ctx, ask.call_id, ask.tool, ask.args)
        await own_step(f"{name}/told", tell, "")
        await asyncio.gather(*(decision(ask, within_s) for ask in asks))
        late = [ask for ask in asks if ask.call_id not in decided]
        # Otherwise a last-moment approval would be left for a later call with the same ID.
        if late and patched("chat.expiry"):
            await own_step(f"{name}/late", expire, retry=AGAIN)
            for ask in late:
                await decision(ask, None)
        else:
            for ask in late:
                note(ask, EXPIRED)
        await own_step(f"{name}/over", store, ())
        _record_edits(ctx, decided)
        return requests.build_results(approvals={id_: _result(one) for id_, one in decided.items()})

    # --- in turns ---------------------------------------------------------------------------------

    async def store(self, asks: Sequence[Approval]) -> None:
        """Replace the open requests."""
        state = self._activation.state
        asked = request_id.get()
        await state.put(ASKING, asks, consistency="strong")
        await state.put(ASKED, asked, consistency="strong")
        await state.put(SCHEMAS, [asked, self._schemas if asks else {}], consistency="strong")

    async def waiting(self) -> list[Approval]:
        """Return the requests that have no decision yet."""
        return [ask for ask in await self._stored() if await self._winner(ask) is None]

    async def decide(self, call_id: str, ok: object, reason: object, args: object) -> None:
        """See `Chat.approve`."""
        letter = _letter(ok, reason, args)
        chat = f"chat {self._activation.name!r}"
        asks = await self._stored()
        state = self._activation.state
        ask = next((one for one in asks if one.call_id == call_id), None)
        if ask is None:
            raise NotFound(
                f"{chat}: no call {call_id!r:.60} is waiting for approval; see approvals()"
            )
        if args is not None:
            asked, schemas = await state.get(SCHEMAS, default=["", {}])
            schema = schemas.get(ask.tool, True) if asked == await state.get(ASKED) else True
            if why := misfit(args, schema):
                raise UsageError(f"{chat}: the edit does not fit the tool {ask.tool!r}: {why}")
        await self._send(ask, letter)
        if (winner := await self._winner(ask)) != codec.decode_value(encoded(letter, "args")):
            how = "approved" if winner is not None and _decision(ask, winner).ok else "denied"
            raise NotFound(
                f"{chat}: call {call_id!r:.60} was already {how} by another decision; see "
                "approvals()"
            )
        await state.put(ASKING, [one for one in asks if one != ask], consistency="strong")

    async def overtake(self) -> None:
        """Deny the open requests, because a later question is waiting."""
        for ask in await self.waiting():
            with suppress(Refused):  # the answer has just ended
                await self._send(ask, OVERTAKEN)

    async def _stored(self) -> list[Approval]:
        asks = [Approval(*one) for one in await self._activation.state.get(ASKING, default=[])]
        with suppress(NotFound):
            return [ask for ask in asks if self._runs.get(ask.run).status not in OVER]
        return []

    async def _id(self, ask: Approval) -> str:
        """Return an ID for this request, which no later call with the same call ID shares."""
        return fitting_id(f"{await self._activation.state.get(ASKED)}/{ask.call_id}")

    async def _send(self, ask: Approval, letter: Letter) -> None:
        run = self._runs.get(ask.run)
        with first_write_wins():  # the first of several answers wins
            await run.send(_name(ask), letter, request_id=await self._id(ask), retry=AGAIN)

    async def _winner(self, ask: Approval) -> Letter | None:
        key = step_key(ask.run, f"={await self._id(ask)}")
        row = self._activation.group.machine.kv_get(key, MAIL)
        return None if row is None else codec.decode_value(codec.loads(row.value)[1])


def _name(ask: Approval) -> str:
    return fitting_id(f"approve/{ask.call_id}")


def _letter(ok: object, reason: object, args: object) -> Letter:
    """Validate a decision. Raises `UsageError`."""
    if type(ok) is not bool:
        raise UsageError(f"ok must be True or False, not {ok!r:.60}")
    if not isinstance(reason, str) or len(reason) > REASON_CHARS_MAX:
        raise UsageError(
            f"reason must be a string of at most {REASON_CHARS_MAX} characters, not {reason!r:.60}"
        )
    if args is not None and not (ok and type(args) is dict):
        raise UsageError(f"args must be a dictionary, and needs ok=True; got {args!r:.60}")
    return {"ok": ok, "reason": reason, "args": args} if reason or args is not None else ok


def _decision(ask: Approval, letter: Letter) -> ApprovalDecision:
    if isinstance(letter, bool):
        return ApprovalDecision(ask.call_id, letter)
    ok = letter.get("ok") is True
    reason = str(letter.get("reason", ""))
    return ApprovalDecision(ask.call_id, ok, reason, letter.get("args"))


def _result(decision: ApprovalDecision) -> ToolApproved | ToolDenied:
    if decision.ok:
        return ToolApproved(override_args=decision.args)
    if decision.reason == EXPIRED["reason"]:
        return ToolDenied(decision.reason)
    denied = ToolDenied()
    return ToolDenied(f"{denied.message} Reason: {decision.reason}") if decision.reason else denied


def _record_edits(ctx: RunContext[Any], decided: dict[str, ApprovalDecision]) -> None:
    """Put edited arguments into the conversation. Pydantic AI would keep the model's."""
    response = next(one for one in reversed(ctx.messages) if isinstance(one, ModelResponse))
    for call in response.tool_calls:
        decision = decided.get(call.tool_call_id)
        if decision is not None and decision.ok and decision.args is not None:
            call.args = decision.args
