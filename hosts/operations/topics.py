"""Topics. The operations mirror `host.topic`.

A member of a consumer group ends a message with the token that it got on taking the message,
through any host.
"""

from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal
lazy import asyncio

from msgspec import Meta, Struct
from msgspec.structs import asdict

from quorate.core.errors import LeaseExpired, Unreadable
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fencing import FENCE_ARGUMENTS, Fenced, fence_of
from quorate.hosts.operations.fields import (
    LIST_ITEMS_MAX,
    NULLABLE,
    QUERY,
    After,
    ChosenDelivery,
    Consistency,
    Count,
    Header,
    Limit,
    Object,
    PageRequest,
    Positive,
    Seconds,
    Time,
    Value,
    Word,
)
from quorate.hosts.operations.formatting import agent_tables, tables
from quorate.hosts.operations.formatting.escaping import line
from quorate.hosts.operations.idempotency import unless_finished
from quorate.hosts.operations.operation import EVENTS, Argument, ClientCall, Command, Operation
from quorate.hosts.operations.pagination import Page, first_of
lazy from quorate.core.calls.retry import Retry
lazy from quorate.hosts.topics import attempts as claims
lazy from quorate.hosts.topics import dead_letters as letters
lazy from quorate.hosts.topics import remote_groups
lazy from quorate.hosts.topics import watch as watching
lazy from quorate.hosts.topics.rows import decode_row, topics_of
lazy from quorate.hosts.topics.stateless_workers import take_of

if TYPE_CHECKING:
    from quorate.hosts.topics import stateless_workers
    from quorate.hosts.topics.remote_groups import State

SECTION = "Topics"
TOPIC = "/v1/topics/{name}"
TAKE_TTL_S: Final = 30
PAGE_TOPICS: Final = 100
WEEK_S: Final = 7 * 24 * 3600

CLIENT_HANDLERS = "topics"
CLIENT_CALLS = (
    ClientCall("topic.info"),
    ClientCall("topic.wait", role="application"),
    ClientCall("topic.round", role="application", handler="topics:run_round"),
)


TopicName = Annotated[str, "The topic's name"]


class OneTopic(Struct):
    name: TopicName


# --- Topics and their retention -------------------------------------------------------------------


class Topics(Page):
    topics: list[str]


def _show_topics(body: Any, args: object) -> str:
    return ("\n".join(map(line, body["topics"])) or "no topics") + tables.more_with(body["after"])


@Operation(
    "topics.list",
    "GET /v1/topics",
    command=Command("topic list", show=_show_topics),
    missing={"python": "A program names the topics that it uses; the list is for operators."},
    response=Topics,
)
async def list_topics(call: Call, request: PageRequest) -> Object:
    """List the topics that have messages or dead letters.

    The response has only their names.
    """
    group = call.group
    names = list[str]()
    await group.read_point("linearizable", call.timeout)
    while len(names) <= request.limit:
        after = names[-1] if names else request.after
        if not (page := list(islice(topics_of(group.machine, after), PAGE_TOPICS))):
            break
        names += page
        await asyncio.sleep(0)
    return first_of("topics", names, request.limit)


class TopicGroup(Struct):
    name: str
    pattern: str
    waiting: int
    taken: int


class Handler(Struct):
    kind: str
    method: str
    pattern: str
    agent: str


class Topic(Struct):
    name: str
    cursor: str
    messages: int
    size_bytes: int
    ttl: float
    messages_max: float
    bytes_max: float
    groups: list[TopicGroup]
    handlers: list[Handler]


def _show_topic(body: Any, args: object) -> str:
    lists = ("groups", "handlers")
    head = agent_tables.pairs({name: body[name] for name in body if name not in lists})
    return "\n\n".join([head, *(tables.things(body[name], f"no {name}") for name in lists)])


@Operation(
    "topics.get",
    f"GET {TOPIC}",
    python="Topic.info",
    client="topic.info",
    command=Command(
        "topic info",
        about="show a topic's retention, consumer groups and handlers",
        show=_show_topic,
    ),
    response=Topic,
)
async def info(call: Call, request: OneTopic) -> Object:
    """Get a topic's retention, consumer groups and handlers.

    Each consumer group has the numbers of its `waiting` and `taken` messages.
    """
    return await call.host.topic(request.name).info(timeout=call.timeout)


class Keep(OneTopic):
    ttl: Annotated[Seconds | None, "Retain messages for this many seconds", NULLABLE] = None
    messages_max: Annotated[Count | None, "Retain at most this many messages"] = None
    bytes_max: Annotated[Count | None, "Retain at most this many bytes"] = None


@Operation(
    "topics.set",
    f"PUT {TOPIC}",
    python="Host.topic",
    client="topic.info",
    command=Command("topic set", "name --ttl --messages-max --bytes-max", show=_show_topic),
    response=Topic,
)
async def set_retention(call: Call, request: Keep) -> Object:
    """Set a topic's retention.

    An omitted limit keeps its value.
    """
    return await call.host.topic(**asdict(request)).info(timeout=call.timeout)


# --- Publishing and watching ----------------------------------------------------------------------


class Publish(Fenced):
    name: TopicName
    subject: Annotated[Word, "The subject that watches match against"]
    value: Value = None
    consistency: Annotated[
        Literal["strong", "eventual"] | None, "strong (the default), or eventual", QUERY
    ] = None
    wait_for: Annotated[
        Positive | None, "Respond once this many hosts have the message on disk", QUERY
    ] = None
    durable: Annotated[bool, "If false, respond before the message is on disk", QUERY] = True


class Published(Struct):
    achieved: Consistency
    term: int | None
    index: int | None
    replicas: list[str]
    durable: bool


@Operation(
    "topics.publish",
    f"POST {TOPIC}/messages",
    python="Topic.publish",
    client="topic.publish",
    command=Command(
        "topic publish",
        "name subject",
        "value?",
        "--consistency --wait-for --request-id",
        *FENCE_ARGUMENTS,
        show=lambda body, _: f"{body['achieved']}, at {', '.join(body['replicas'])}",
    ),
    needs_majority=False,
)
async def publish(call: Call, request: Publish) -> Published:
    """Publish a message.

    The write is strong by default; `wait_for` and `durable=false` need a weaker `consistency`.
    The `Idempotency-Key` becomes the message ID.
    """
    how: Any = {"consistency": request.consistency, "durable": request.durable}
    if request.wait_for is not None:
        how["wait_for"] = request.wait_for
    with await fence_of(call, request, how):
        receipt = await call.host.topic(request.name).publish(
            request.subject, request.value, **call.change, **how
        )
    return Published(*(getattr(receipt, name) for name in Published.__struct_fields__))


Pattern = Annotated[str, "Only subjects that match; * matches any string"]


class WatchTopic(OneTopic):
    pattern: Pattern = "*"
    after: Annotated[
        str | None, "Resume after this cursor; 0 starts at the oldest message. Defaults to now"
    ] = None
    last_event: Annotated[str | None, "Resume after this event", Header("Last-Event-ID")] = None


class Message(Struct):
    id: str
    topic: str
    subject: str
    host: str
    cursor: str
    correlation_id: str
    at: Time
    value: Value


def shown(message: object, cursor: str) -> Object:
    """Return the fields of `Message`."""
    fields = {**vars(message), "cursor": cursor}
    del fields["carried"]
    return fields


watch = Operation(
    "topics.watch",
    f"GET {TOPIC}/watch",
    about="""Stream a topic's messages as they arrive.

    The server-sent events are `begin`, and then each `message`. Event IDs are cursors.
    """,
    python="Topic.watch",
    client="topic.watch",
    command=Command(
        "topic watch",
        "name",
        Argument("pattern?", default="*"),
        Argument("--after", metavar="CURSOR"),
        Argument("--count", type=int, help="stop after this many messages"),
        about="print a topic's messages as they arrive",
        run="watch:watch_topic",
    ),
    request=WatchTopic,
    http="streams:watch_topic",
    content_type=EVENTS,
    events={"begin": Object, "message": Message},
    stream=True,
    reads_timeout=False,
)


# --- Members of consumer groups -------------------------------------------------------------------

Wait = Annotated[float, Meta(le=WEEK_S)]
Delay = Annotated[float, Meta(ge=0, le=WEEK_S)]


class TakeMessage(OneTopic):
    group: Annotated[Word, "The name of the consumer group"]
    pattern: Pattern = "*"
    after: Annotated[
        Count | str | None, "The cursor at which a new group starts; 0 is the oldest message"
    ] = None
    ttl: Annotated[
        float, Meta(ge=0.5, le=WEEK_S), "Seconds to acknowledge or extend the message"
    ] = TAKE_TTL_S
    tries: Annotated[Positive | None, "Attempts before a message is dead-lettered"] = None
    delay: Annotated[Delay | None, "Seconds before the first retry"] = None
    delay_max: Annotated[Delay | None, "The longest backoff in seconds"] = None


class TakenMessage(Struct):
    message: Message | None
    token: str | None


def _show_taken(body: Any, args: object) -> str:
    if body["message"] is None:
        return "no message is ready"
    return agent_tables.pairs(body["message"]) + f"\n\ntoken: {body['token']}"


def _takes(call: Call) -> stateless_workers.StatelessWorkers:
    return call.host.runtime.topics.stateless


@Operation(
    "topics.take",
    f"POST {TOPIC}/messages:take",
    python="Topic.watch",
    client="topic.round",
    command=Command("topic take", show=_show_taken),
    audited=False,
    response=TakenMessage,
)
async def take(call: Call, request: TakeMessage) -> Object:
    """Wait for a message of a consumer group and take it.

    Acknowledge or extend the message with its `token` within `ttl` seconds (30 by default).
    `message` and `token` are null if none arrives by the deadline.
    """
    delay = claims.RETRY.delay if request.delay is None else request.delay
    retry = Retry(request.tries or claims.RETRY.tries, delay=delay, delay_max=request.delay_max)
    which = remote_groups.ConsumerGroupId(request.name, request.group, request.pattern)
    found = await _takes(call).take(
        which,
        remote_groups.policy_of(retry),
        first=None if request.after is None else watching.place_of(request.after)[0],
        ttl_s=request.ttl,
        timeout_s=call.timeout,
        is_connected=call.is_connected,
    )
    if found is None:
        return {"message": None, "token": None}
    taken, row = found
    try:
        return {"message": shown(row.message(), str(taken.position)), "token": taken.token}
    except Unreadable as error:
        await _takes(call).end(taken, taken.failed(f"Unreadable: {error}", again=False), None)
        raise


class HeldMessage(OneTopic):
    token: Annotated[Word, "The token that came with the message"]


class Cursor(Struct):
    cursor: str


def _held(request: HeldMessage) -> stateless_workers.Take:
    return take_of(request.name, request.token)


async def _end(call: Call, held: stateless_workers.Take, report: State) -> Cursor:
    await _takes(call).end(held, report, call.timeout)
    return Cursor(str(held.position))


@Operation(
    "topics.done",
    f"POST {TOPIC}/messages:done",
    python="TopicWatch.done",
    client="topic.round",
    command=Command("topic done", show="the message at {cursor} is done"),
    audited=False,
)
async def done(call: Call, request: HeldMessage) -> Cursor:
    """Acknowledge a taken message.

    This works even after the TTL, and is safe to repeat.
    """
    held = _held(request)
    return await _end(call, held, {"finished": [held.position]})


class MessageFailed(HeldMessage):
    reason: Annotated[str, "Why the attempt failed"] = ""
    again: Annotated[bool, "Retry the message if it has attempts left"] = True


@Operation(
    "topics.fail",
    f"POST {TOPIC}/messages:fail",
    python="TopicWatch.fail",
    client="topic.round",
    command=Command(
        "topic fail", show="failure reported; it is ignored unless the token holds message {cursor}"
    ),
    audited=False,
)
async def fail(call: Call, request: MessageFailed) -> Cursor:
    """Report that an attempt at a taken message failed.

    With `"again": false`, dead-letter the message at once.
    """
    held = _held(request)
    why = request.reason or "no reason was given"
    return await _end(call, held, held.failed(why, again=request.again))


@Operation(
    "topics.extend",
    f"POST {TOPIC}/messages:extend",
    command=Command("topic extend", show="the message at {cursor} is extended"),
    missing={"python": "A host or a client renews the lease behind its messages by itself."},
    audited=False,
)
async def extend(call: Call, request: HeldMessage) -> Cursor:
    """Restart the TTL of a taken message.

    Returns 410 if the take has ended, in which case another consumer may have the message.
    """
    held = _held(request)
    is_held = await _takes(call).is_held(held, call.timeout)
    if not (is_held and await call.host.leases.keep(held.lease, call.timeout)):
        raise LeaseExpired("the take of this message has ended; another consumer may have it")
    return Cursor(str(held.position))


class ReleaseMessage(HeldMessage):
    delay: Annotated[Wait | None, "Seconds until the message can be taken again"] = None


@Operation(
    "topics.release",
    f"POST {TOPIC}/messages:release",
    python="TopicWatch.work",
    client="topic.round",
    command=Command(
        "topic release",
        show="release requested; it is ignored unless the token holds message {cursor}",
    ),
    audited=False,
)
async def release(call: Call, request: ReleaseMessage) -> Cursor:
    """Return a taken message to its consumer group without counting an attempt.

    A token that no longer holds the message gets 200 and changes nothing.
    """
    held = _held(request)
    delay = request.delay or 0
    return await _end(call, held, held.postponed(delay) if delay > 0 else {})


# --- Dead letters and listeners -------------------------------------------------------------------


class ListFailedMessages(OneTopic):
    group: Annotated[str, "Only those of this consumer group"] = ""
    after: After = ""
    limit: Limit = LIST_ITEMS_MAX


class FailedMessage(Struct):
    id: str
    group: str
    pattern: str
    why: str
    subject: str
    message_id: str
    attempts: int
    at: Time
    value: Value


class FailedMessages(Page):
    dead_letters: list[FailedMessage]


def _letter(letter: letters.FailedMessage) -> Object:
    fields = dict(vars(letter))
    row = decode_row(fields.pop("encoded"))
    value = None
    with suppress(Unreadable):  # `why` then reports this.
        value = row.message().value
    return {**fields, "subject": row.subject, "message_id": row.id, "value": value}


def _show_letters(body: Any, args: object) -> str:
    columns = ("id", "group", "subject", "attempts", "why")
    rows = [{name: one[name] for name in columns} for one in body["dead_letters"]]
    return tables.things(rows, "no dead letters") + tables.more(body["after"])


@Operation(
    "topics.dead_letters",
    f"GET {TOPIC}/dead-letters",
    python="Topic.dead_letters",
    client="topic.dead_letters",
    command=Command(
        "topic dead-letters",
        "name --group",
        Argument("--after", metavar="ID"),
        "--limit",
        show=_show_letters,
    ),
    response=FailedMessages,
)
async def dead_letters(call: Call, request: ListFailedMessages) -> Object:
    """List the messages that consumer groups have dead-lettered.

    Each has its value, its number of attempts, and the error in `why`.
    """
    read = call.host.topic(request.name)._dead_page  # pyright: ignore[reportPrivateUsage]
    page, more = await read(request.group, request.after, call.timeout)
    found = (_letter(letters.FailedMessage(*fields)) for fields in page)
    return first_of("dead_letters", found, request.limit, key="id", more=more)


class OneFailedMessage(OneTopic):
    id: Annotated[str, "The ID of the dead letter"]


class RetryMessage(OneFailedMessage):
    delivery: ChosenDelivery = None


class Retried(Struct):
    retried: bool


@Operation(
    "topics.retry",
    f"POST {TOPIC}/dead-letters/{{id}}/retry",
    python="Topic.retry",
    client="topic.retry",
    command=Command(
        "topic retry",
        "name id --delivery",
        show=lambda body, _: "retried" if body["retried"] else "there is no such dead letter",
    ),
)
async def retry(call: Call, request: RetryMessage) -> Retried:
    """Redeliver a dead letter to its consumer group.

    `retried` is false if it does not exist.
    """
    topic = call.host.topic(request.name)
    return Retried(await topic.retry(request.id, delivery=request.delivery, timeout=call.timeout))


class DiscardedMessage(Struct):
    discarded: bool


@Operation(
    "topics.discard",
    f"DELETE {TOPIC}/dead-letters/{{id}}",
    python="Topic.discard",
    command=Command(
        "topic discard",
        "name id",
        show=lambda body, _: "discarded" if body["discarded"] else "there is no such dead letter",
    ),
)
async def discard(call: Call, request: OneFailedMessage) -> DiscardedMessage:
    """Delete a dead letter of a consumer group.

    `discarded` is false if it does not exist.
    """
    topic = call.host.topic(request.name)
    return DiscardedMessage(await topic.discard(request.id, timeout=call.timeout))


class OneListener(OneTopic):
    listener: Annotated[str, "A consumer group, or an agent kind"]


class Forgotten(Struct):
    forgotten: bool


def _show_forgotten(body: Any, args: object) -> str:
    return "forgotten" if body["forgotten"] else "no such consumer group or handler"


@Operation(
    "topics.forget",
    f"DELETE {TOPIC}/listeners/{{listener}}",
    python="Topic.forget",
    client="topic.forget",
    command=Command("topic forget", "name listener", show=_show_forgotten),
)
async def forget(call: Call, request: OneListener) -> Forgotten:
    """Delete a consumer group, or the handlers of an agent kind.

    The group's dead letters are deleted too. `forgotten` is false if nothing had that name.
    """
    topic = call.host.topic(request.name)
    return Forgotten(await topic.forget(request.listener, timeout=call.timeout))


# --- Purging and deleting -------------------------------------------------------------------------


class PurgedTopic(Struct):
    purged: int


@Operation(
    "topics.purge",
    f"DELETE {TOPIC}/messages",
    python="Topic.purge",
    refuses_body=True,
    command=Command("topic purge", show="messages purged: {purged}"),
)
async def purge(call: Call, request: OneTopic) -> PurgedTopic:
    """Delete a topic's messages, and keep its options, consumer groups and dead letters.

    A consumer that has not read the messages gets `Compacted`. After a timeout, repeat the request
    to finish.
    """
    purge = call.host.topic(request.name).purge
    return PurgedTopic(await unless_finished(call, f"topic.purge\0{request.name}", purge))


class DeletedTopic(Struct):
    deleted: bool


@Operation(
    "topics.delete",
    f"DELETE {TOPIC}",
    python="Topic.delete",
    refuses_body=True,
    command=Command(
        "topic delete", show=lambda body, _: "deleted" if body["deleted"] else "no such topic"
    ),
)
async def delete(call: Call, request: OneTopic) -> DeletedTopic:
    """Delete a topic with its messages, options, consumer groups and dead letters.

    Handlers in agents stay, and the name can be used again at once.
    """
    delete = call.host.topic(request.name).delete
    return DeletedTopic(await unless_finished(call, f"topic.delete\0{request.name}", delete))
