"""Named agents (actors). The operations mirror `host.agents`."""

import re
from argparse import Namespace
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, TypedDict
lazy import asyncio

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from quorate.core.errors import NotFound, QuorateError, Refused, UsageError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import (
    BODY,
    LIST_ITEMS_MAX,
    After,
    Consistency,
    Count,
    Empty,
    Header,
    LeaseId,
    Limit,
    Object,
    Positive,
    Time,
    Value,
    Word,
)
from quorate.hosts.operations.formatting import agent_tables as tables
from quorate.hosts.operations.formatting.escaping import json_text
from quorate.hosts.operations.hosts import Amounts, Labels
from quorate.hosts.operations.operation import Argument, ClientCall, Command, Operation
from quorate.hosts.operations.pagination import Page, first_of, fitting
from quorate.hosts.settings.default_timeouts import DRAIN_TIMEOUT_S
lazy from quorate.hosts.agents.messaging.dead_letters import ListedLetter, find_letter
lazy from quorate.hosts.agents.messaging.proxy import AgentProxy
lazy from quorate.hosts.agents.model.names import check_name

if TYPE_CHECKING:
    from quorate.hosts.node.host import Host

SECTION = "Agents"
AGENT = "/v1/agents/{name}"

CLIENT_HANDLERS = "agents"
CLIENT_CALLS = (
    ClientCall("agents.older_dead_letters"),
    ClientCall("agents.tell", writes=True),
    ClientCall("agents.tell_status"),
    ClientCall("agents.stream", writes=True),
    ClientCall("agents.keep_dead", writes=True),
    ClientCall("agents.keep_dead_tell", writes=True),
    ClientCall("agents.whereis"),
    ClientCall("agents.list", handler="agents:page"),
)

PAGE_AGENTS: Final = 1000
PAGE_LETTERS: Final = 10_000
UP_TO_DATE_S: Final = 1.0
"""How long a listing waits to catch up with changes that other hosts acknowledged."""
BY_AN_OPERATOR: Final = "stopped by an operator"

Reason = Annotated[str, "The reason to report for the stop"]


class OneAgent(Struct):
    name: Annotated[str, "The agent's name"]


class AgentRows(OneAgent):
    limit: Limit = LIST_ITEMS_MAX


def _newest(name: str, newest_first: Iterable[Any], limit: int) -> dict[str, Any]:
    """Return the newest rows that fit into a response, oldest first, and whether there are more."""
    taken, more = fitting(newest_first, limit)
    return {name: taken[::-1], "more": more}


# --- Listing and starting -------------------------------------------------------------------------


class ListAgents(Struct):
    prefix: Annotated[str, "Only names that start with this"] = ""
    pattern: Annotated[str | None, "Only names that match; * matches any string"] = None
    host: Annotated[str | None, "Only on this host"] = None
    kind: Annotated[str | None, "Only of this class"] = None
    status: Annotated[str | None, "Only with this status"] = None
    meta: Annotated[
        Any,
        Meta(extra_json_schema={"type": "string"}),
        "Only with this metadata, as JSON; an object matches by its items",
    ] = None
    after: After = ""
    limit: Limit = LIST_ITEMS_MAX


class AgentInfo(Struct):
    name: str
    kind: str
    host: str
    status: str
    epoch: int
    life: int
    meta: Value
    owners: list[str]


class Agents(Page):
    agents: list[AgentInfo]


@Operation(
    "agents.list",
    "GET /v1/agents",
    python="Agents.list",
    client="agents.scan",
    command=Command(
        "agent list",
        "prefix? --pattern --host --kind --status --after --limit",
        Argument("--meta", metavar="JSON"),
        show=lambda body, _: tables.agents(body),
    ),
    response=Agents,
    waits=False,
)
async def list_agents(call: Call, request: ListAgents) -> dict[str, Any]:
    """List agents, sorted by name.

    Without a majority, the list is this host's copy, which may be stale.
    """
    wanted: dict[str, Any] = msgspec.structs.asdict(request) | {"limit": PAGE_AGENTS}
    with suppress(QuorateError, TimeoutError):  # Without a majority, use the local copy.
        async with asyncio.timeout(UP_TO_DATE_S):
            await call.host.agents.list(limit=1)
    found: list[dict[str, Any]] = []
    while len(found) <= request.limit:
        page = call.host.agents.list(**wanted)
        found += ({**one._asdict(), "owners": list(one.owners)} for one in page)
        if page.after is None:
            break
        wanted["after"] = page.after
        await asyncio.sleep(0)  # A selective filter may scan all agents.
    return first_of("agents", found, request.limit)


class LeaseOwner(TypedDict):
    lease: LeaseId | Count


Owner = str | Annotated[LeaseOwner, Meta(extra_json_schema={"additionalProperties": False})]


class StartAgent(Struct, rename={"kind": "class"}):
    kind: Annotated[Word, 'The kind or "module:Class" of a registered agent class']
    name: Annotated[Word, "The agent's name"]
    args: Annotated[dict[Any, Any] | None, "The value of the agent's `self.args`"] = None
    meta: Annotated[Value, "Metadata, shown by list and find"] = None
    resources: Amounts | None = None
    hints: Object | None = None
    needs: Labels | None = None
    owners: list[Owner] | None = None
    on_conflict: Literal["fail", "use_existing", "replace"] | None = None
    on_orphan: Literal["stop", "continue", "adopt"] | None = None
    partition: str | None = None
    place_within: float | None = None


class Place(Struct):
    name: str
    host: str | UnsetType = UNSET
    epoch: int | UnsetType = UNSET
    status: str | UnsetType = UNSET


def _owner(given: str | LeaseOwner) -> str | int:
    """Return the name of an agent or the ID of a lease. Raises `UsageError`."""
    if isinstance(given, str):
        return given
    if len(given) != 1 or not re.fullmatch("[0-9]{1,19}", str(given["lease"])):
        raise UsageError(
            'owners: each item must be the name of an agent, or {"lease": the ID of a lease}'
        )
    return int(given["lease"])


def _hints(args: Namespace) -> dict[str, Any]:
    hints = {name: value for name in ("near", "host") if (value := getattr(args, name))}
    return {"hints": hints} if hints else {}


@Operation(
    "agents.start",
    "POST /v1/agents",
    python="Agents.start",
    client="agents.start",
    command=Command(
        "agent start",
        Argument("kind", metavar="CLASS"),
        "name --args --meta --on-conflict",
        Argument("--near", metavar="AGENT", help="prefer the host of this agent"),
        Argument("--host", metavar="ID", help="prefer this host"),
        prepare=_hints,
        show=lambda body, args: (
            f"{args.name} runs on {body.get('host')}, epoch {body.get('epoch')}"
        ),
    ),
    statuses=(201,),
)
async def start(call: Call, request: StartAgent) -> Place:
    """Start an agent.

    Its class must be registered on a host. A name that is taken returns 409, unless `on_conflict`
    says otherwise. Each of `owners` is an agent name or `{"lease": id}`.
    """
    agents = call.host.agents
    given = msgspec.structs.asdict(request)
    options = {key: value for key, value in given.items() if value is not None}
    if "owners" in options:
        options["owner"] = [_owner(one) for one in options.pop("owners")]
    kind = await agents.given_now(options.pop("kind"), timeout=call.timeout)
    await agents.start(kind, **options, **call.change)
    place = agents.look(request.name)
    return Place(request.name) if place is None else Place(request.name, **place._asdict())


# --- Calls ----------------------------------------------------------------------------------------

Method = Annotated[Word, "The name of the method"]
Arguments = Annotated[list[Value] | None, "The method's positional arguments"]


class CallAgent(OneAgent):
    method: Method
    args: Arguments = None
    kwargs: Object | None = None
    consistency: Consistency | None = None
    tell: bool = False
    last_event_id: Annotated[
        str, "Resume after this stream item; send the same Idempotency-Key", Header("Last-Event-ID")
    ] = ""


CallAgent.__name__ = "Call"  # The title of its schema in the OpenAPI document.


class Answer(Struct):
    answer: Value


class Pieces(Struct):
    pieces: int


PIECES: Final = {"piece": Value, "taken-back": Pieces, "end": Pieces}


def proxy_for(host: Host, name: str, method: str) -> Any:
    """Return a proxy on which `method` can be called.

    Raises:
        UsageError: The method is private, or is an attribute of the proxy itself.
    """
    if method.startswith("_") or hasattr(AgentProxy, method):
        raise UsageError(f"{method!r} is not a callable agent method")
    return host.agents.get(name)


def invoke(proxy: Any, method: str, args: list[Any] | None, kwargs: Object | None) -> Any:
    """Call a method of a proxy with the arguments of a request."""
    return getattr(proxy, method)(*args or (), **kwargs or {})


async def ask_or_tell(call: Call, request: CallAgent) -> Any:
    """Send a message, and return its result, or None for a one-way message."""
    proxy = proxy_for(call.host, request.name, request.method)
    proxy = proxy.options(consistency=request.consistency, **call.change)
    if request.tell:
        invoke(proxy.tell, request.method, request.args, request.kwargs)
        return None
    return await invoke(proxy.ask, request.method, request.args, request.kwargs)


_MESSAGE = "name method args* --text --consistency --request-id"


@Operation(
    "agents.call",
    f"POST {AGENT}/call",
    python="Agents.get",
    client="agents.ask",
    command=(
        Command(
            "agent call",
            _MESSAGE,
            about="call a method and print the result",
            show=lambda body, _: json_text(body["answer"]),
        ),
        Command(
            "agent tell",
            _MESSAGE,
            about="send a one-way message",
            defaults={"tell": True},
            show="sent",
        ),
    ),
    needs_majority=False,
    statuses=(200, 202),
    tag="agent_calls",
    http="streams:call_agent",
    events=PIECES,
)
async def call_agent(call: Call, request: CallAgent) -> Answer:
    """Call an agent and return the result, or stream it as server-sent events.

    The result is in `answer`. A missing agent returns 404, and an exception in the method 500.
    With `tell`, the response is 202 and does not confirm delivery.
    """
    return Answer(await ask_or_tell(call, request))


# --- Changing and stopping ------------------------------------------------------------------------


Life = Annotated[Positive | None, "Return 409 unless the agent still has this `life` in the list"]


class Move(OneAgent):
    to: Annotated[Word, "The ID of a host"]
    strategy: Literal["checkpoint_restore", "state_transfer", "cold_start"] | None = None
    life: Life = None


@Operation(
    "agents.move",
    f"POST {AGENT}/move",
    python="Agents.move",
    client="agents.move",
    timeout_s=DRAIN_TIMEOUT_S,
    command=Command(
        "agent move",
        "name",
        Argument("to", metavar="HOST"),
        "--strategy --life",
        show="{name} is on {host}, epoch {epoch}",
    ),
)
async def move(call: Call, request: Move) -> Place:
    """Move an agent to another host.

    Messages stay in order. If the move fails, the agent continues on its old host.
    """
    place = await call.host.runtime.agents.parts.migration.move(
        check_name(request.name), request.to, request.strategy, call.timeout, life=request.life or 0
    )
    return Place(request.name, **place._asdict())


class UpdateMeta(OneAgent):
    meta: Annotated[Value, "The new metadata", BODY]


class MetaSet(Struct):
    meta: Value


@Operation(
    "agents.update_meta",
    f"PUT {AGENT}/meta",
    python="Agents.update_meta",
    client="agents.update_meta",
    command=Command("agent meta", show="the metadata of {name} is set"),
)
async def update_meta(call: Call, request: UpdateMeta) -> MetaSet:
    """Replace an agent's metadata.

    The body is the new metadata, of at most 4 KiB.
    """
    await call.host.agents.update_meta(request.name, request.meta, **call.change)
    return MetaSet(request.meta)


class StopAgent(OneAgent):
    reason: Reason = BY_AN_OPERATOR
    life: Life = None


class Stopped(Struct):
    stopped: str


@Operation(
    "agents.stop",
    f"DELETE {AGENT}",
    python="Agents.stop",
    client="agents.stop",
    command=Command("agent stop", "name --reason --life", show="{name} is stopped"),
)
async def stop(call: Call, request: StopAgent) -> Stopped:
    """Stop an agent.

    Its state is deleted unless its class sets `keep_state`, and the agents that depend on it also
    stop. Returns 404 if the agent does not exist.
    """
    name = request.name
    stop = call.host.runtime.agents.parts.agent_service.stop
    try:
        existed = await stop(name, request.reason, request.life or 0, **call.change)
    except NotFound:  # only the condition raises it
        raise Refused(f"agent {name!r} was stopped and started again; nothing was done") from None
    if not existed:
        raise NotFound(f"no agent {name!r} exists")
    return Stopped(request.name)


class Restarted(Struct):
    restarted: bool


@Operation(
    "agents.restart",
    f"POST {AGENT}/restart",
    python="Agents.restart",
    client="agents.restart",
    command=Command(
        "agent restart",
        "name",
        show=lambda body, args: (
            f"{args.name} is {'restarted' if body['restarted'] else 'not marked as failed'}"
        ),
    ),
)
async def restart(call: Call, request: OneAgent) -> Restarted:
    """Restart a failed agent with its state.

    Any other agent is unchanged, and `restarted` is false.
    """
    return Restarted(await call.host.agents.restart(request.name, **call.change))


class StopMatching(Struct):
    text: Annotated[Word, "A pattern with at least one *"]
    reason: Reason = BY_AN_OPERATOR


class StoppedMatching(Struct):
    stopped: int


@Operation(
    "agents.stop_matching",
    "POST /v1/agents:stop-matching",
    python="Agents.stop_matching",
    client="agents.stop_matching",
    command=Command("agent stop-matching", "text --reason", show="{stopped} agents are stopped"),
)
async def stop_matching(call: Call, request: StopMatching) -> StoppedMatching:
    """Stop all agents whose name matches a pattern with `*`.

    After an error, some agents may have been stopped.
    """
    reason = request.reason or BY_AN_OPERATOR
    count = await call.host.agents.stop_matching(request.text, reason, **call.change)
    return StoppedMatching(count)


# --- Inspecting -----------------------------------------------------------------------------------


class Queued(Struct):
    method: str
    kind: str
    sender: str


class Activity(Struct, kw_only=True):
    status: str
    mailbox: int | UnsetType | None = UNSET
    queued: list[Queued] | UnsetType | None = UNSET
    running: str | UnsetType | None = UNSET
    running_s: float | UnsetType | None = UNSET
    shared_running: int | UnsetType | None = UNSET
    waiting_for_code: str | UnsetType | None = UNSET


class Agent(Activity):
    name: str
    kind: str
    host: str
    epoch: int
    life: int
    turns: int | UnsetType = UNSET
    busy_s: float | UnsetType = UNSET
    idle_s: float | UnsetType = UNSET
    degraded: bool | UnsetType = UNSET
    paused: bool | UnsetType = UNSET
    health: Object | UnsetType = UNSET
    goals: Object | UnsetType = UNSET
    state: Object | UnsetType = UNSET


@Operation(
    "agents.get",
    f"GET {AGENT}",
    python="Agents.describe",
    client="agents.describe",
    command=Command("agent get"),
    response=Agent,
)
async def get(call: Call, request: OneAgent) -> dict[str, Any]:
    """Get an agent's status from its host.

    For an agent in memory, the response includes its running method, health and state size.
    """
    return await call.host.agents.describe(request.name, timeout=call.timeout)


class KeptState(Struct):
    keys: Object
    more: bool
    statistics: Object
    keep_state: bool | UnsetType = UNSET


def _show_state(body: Any, args: object) -> str:
    more = "\n(more keys are not shown)" if body["more"] else ""
    return (tables.pairs(body["keys"]) or "no stored state") + more


@Operation(
    "agents.state",
    f"GET {AGENT}/state",
    python="Agents.inspect",
    client="agents.inspect",
    command=Command("agent state", "name", show=_show_state),
    response=KeptState,
)
async def state(call: Call, request: AgentRows) -> dict[str, Any]:
    """Get an agent's stored state.

    The read uses one of the agent's turns. `more` is true if keys were omitted.
    """
    return await call.host.agents.inspect(request.name, limit=request.limit, timeout=call.timeout)


class DeadLetter(Struct):
    at: Time
    target: str
    method: str
    kind: str
    sender: str
    why: str
    id: str
    retryable: Annotated[bool, "Whether its arguments were kept. Otherwise, only discard it"]


class Mailbox(Activity):
    dead_letters: list[DeadLetter]
    more: bool


async def _dead_letters(
    call: Call, name: str | None, skip: int = 0, limit: int | None = None
) -> dict[str, Any]:
    parts = call.host.runtime.agents.parts
    limit = min(limit or PAGE_LETTERS, PAGE_LETTERS)
    letters = (await parts.read_dead_letters(name))[::-1][skip:]
    rows = ({**one._asdict(), "id": one.handle, "retryable": bool(one.id)} for one in letters)
    return _newest("dead_letters", rows, limit)


@Operation(
    "agents.mailbox",
    f"GET {AGENT}/mailbox",
    python="Agents.describe",
    command=Command("agent mailbox"),
    response=Mailbox,
)
async def mailbox(call: Call, request: OneAgent) -> dict[str, Any]:
    """Get an agent's queued messages and dead letters.

    Messages are listed by method and sender, without their arguments.
    """
    shown = await call.host.agents.describe(request.name, timeout=call.timeout)
    activity = {key: shown.get(key) for key in Activity.__struct_fields__}
    return activity | await _dead_letters(call, request.name)


class AgentChange(Struct):
    revision: int
    epoch: int
    what: str
    host: str
    why: str


class AgentLog(Struct):
    log: list[AgentChange]
    more: bool


def _show_log(body: Any, args: object) -> str:
    more = "\n(older changes are omitted)" if body.get("more") else ""
    return tables.rows(body["log"], "no history") + more


@Operation(
    "agents.log",
    f"GET {AGENT}/log",
    python="Agents.history",
    command=Command("agent log", "name", show=_show_log),
    response=AgentLog,
    waits=False,
)
async def log(call: Call, request: AgentRows) -> dict[str, Any]:
    """Get the history of an agent name.

    The response has the latest lifecycle events that this host retains, oldest first.
    """
    found = call.host.agents.history(request.name, limit=request.limit + 1)
    return _newest("log", reversed(found), request.limit)


class AgentClasses(Struct):
    classes: dict[str, dict[str, int]]


@Operation(
    "agents.classes",
    "GET /v1/agent-classes",
    python="Agents.classes",
    command=Command("agent classes", show=lambda body, _: tables.classes(body["classes"])),
    waits=False,
)
async def classes(call: Call, request: Empty) -> AgentClasses:
    """List the agent classes and versions that each host can run.

    An agent is placed only on a host that has its class.
    """
    return AgentClasses(call.host.agents.classes())


class AgentReport(Struct):
    report: str


class AgentReports(Struct):
    reports: list[Annotated[AgentReport, Meta(extra_json_schema={"additionalProperties": True})]]


@Operation(
    "agents.reports",
    "GET /v1/agent-reports",
    python="Agents.reports",
    command=Command(
        "agent reports", show=lambda body, _: tables.rows(body["reports"], "no reports")
    ),
    response=AgentReports,
    waits=False,
)
async def reports(call: Call, request: Empty) -> dict[str, Any]:
    """List what was lost or reconciled after failovers and network partitions.

    Each host returns only the reports that it has recorded.
    """
    found = call.host.agents.reports()
    return {"reports": [{"report": type(one).__name__, **one._asdict()} for one in found]}


# --- Dead letters ---------------------------------------------------------------------------------


class DeadLetters(Struct):
    dead_letters: list[DeadLetter]
    more: bool


class ListDeadLetters(Struct):
    skip: Annotated[int, Meta(ge=0), "Omit this many of the newest"] = 0
    limit: Annotated[Positive | None, "Maximum number of results"] = None


def _show_dead_letters(body: Any, args: object) -> str:
    older = "\n(older dead letters are omitted)" if body.get("more") else ""
    return tables.rows(body["dead_letters"], "no dead letters") + older


@Operation(
    "agents.dead_letters",
    "GET /v1/dead-letters",
    python="Agents.dead_letters",
    client="agents.dead_letters",
    command=Command("agent dead-letters", show=_show_dead_letters),
    response=DeadLetters,
    waits=False,
)
async def dead_letters(call: Call, request: ListDeadLetters) -> dict[str, Any]:
    """List messages, reminders and notices that could not be handled.

    These [dead letters](agents.md#dead-letters) are stored in the Raft group.
    `more` is true if older ones were omitted.
    """
    return await _dead_letters(call, None, request.skip, request.limit)


class OneDeadLetter(Struct):
    id: Annotated[str, "The ID of the dead letter"]


class RetriedDeadLetter(Struct):
    retried: str


@Operation(
    "agents.retry_dead_letter",
    "POST /v1/dead-letters/{id}/retry",
    python="Agents.dead_letters",
    client="agents.retry_dead",
    command=Command("agent retry", "id", show="dead letter {id} is being delivered again"),
)
async def retry_dead_letter(call: Call, request: OneDeadLetter) -> RetriedDeadLetter:
    """Redeliver a dead letter.

    Any host accepts the request. Only a letter that is `retryable` can be redelivered.
    """
    if letter := await _unless_repeated(call, "dead letter", request.id):
        await letter.retry()
    return RetriedDeadLetter(request.id)


class DiscardedDeadLetter(Struct):
    discarded: str


@Operation(
    "agents.discard_dead_letter",
    "DELETE /v1/dead-letters/{id}",
    python="Agents.dead_letters",
    client="agents.discard_dead",
    command=Command("agent discard", "id", show="dead letter {id} is discarded"),
)
async def discard_dead_letter(call: Call, request: OneDeadLetter) -> DiscardedDeadLetter:
    """Delete a dead letter without delivering it.

    Any host accepts the request. Returns 404 if the letter was already retried or discarded.
    """
    if letter := await _unless_repeated(call, "discarded dead letter", request.id):
        await letter.discard()
    return DiscardedDeadLetter(request.id)


async def _unless_repeated(call: Call, scope: str, id_: str) -> ListedLetter | None:
    """Return a dead letter, or None if an earlier request with this key has removed it."""
    group = call.group
    await group.read_point("linearizable", call.timeout)
    letters = await call.host.runtime.agents.parts.dead_letter_candidates(id_)
    exists = any(letter.handle == id_ for letter in letters)
    if (key := call.request_id) is not None:
        existed = await group.once.first(f"{scope} {id_}", key, exists, call.timeout)
        if existed and not exists:
            return None
    return find_letter(letters, id_)
