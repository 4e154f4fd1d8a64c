"""Publishes a message: in a turn's commit, through the Raft group, or to this host's disk.

Everything is validated before anything is written. Options and receipts have the same meaning as
for store updates.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Iterator
from functools import cached_property, partial
from typing import Any, Final

from quorate.consistency.store import options as store_options
from quorate.consistency.store.keyspace import UpdateRequest
from quorate.consistency.store.receipts import Receipt, Version, new_receipt, new_version
from quorate.consistency.store.session_repair import check_session, needs_check
from quorate.consistency.store.store import StoreComponents
from quorate.consistency.store.stores import REPLICAS_MAX_HOSTS
from quorate.consistency.store.writes import wait_for_actor
from quorate.consistency.strong_plane import StrongWrite
from quorate.core.errors import NoQuorum, OutcomeUnknown, UsageError
from quorate.core.group.batching import Batcher, BatchLimits
from quorate.core.group.signals import Signal
from quorate.core.machine import results
from quorate.core.structures.tuples import maker
from quorate.core.system.fence import refuse_if_lost
from quorate.core.telemetry import tracing
from quorate.core.values import codec
from quorate.hosts.agents.activation.activation import activation_of
from quorate.hosts.agents.model.topic_messages import check_word
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import BackgroundWork, size_of
from quorate.hosts.topics.backlog import Backlogs
from quorate.hosts.topics.declarations import PendingDeclarations
from quorate.hosts.topics.rows import Row, Stored
from quorate.hosts.topics.unsequenced import STORE, UnsequencedMessages

OPTIONS: Final = ("consistency", "session", "wait_for", "durable", "timeout", "request_id", "retry")
DEFAULTS: Final = store_options.Defaults("strong", is_implicit=True)
PLAIN_OPTIONS: Final = frozenset(("consistency", "session", "timeout"))
PLAIN_LEVELS: Final = ("strong", "eventual")
_PLAIN: Final = UpdateRequest("strong", 0.0)[2:]
_new_request: Final = maker(UpdateRequest)
BATCH: Final = BatchLimits(items_max=rows.SLOTS, bytes_max=64 * 1024, spread_max_s=0.01)
Draft = tuple[str, bytes, tracing.Carried]
"""(subject, encoded value, trace context)"""


def draft_of(topic: str, subject: str, value: Any, kind: type[Any] | None) -> Draft:
    """Validate and encode a message. Raises `UsageError` or a subclass."""
    return check_word(subject, "subject"), rows.encode_value(topic, value, kind), tracing.capture()


def _thing_of(row: Stored) -> str:
    """Return the key under which the group stores a topic's request IDs."""
    return f"topic\0{row.topic}"


def _receipts(first: Receipt, count: int) -> Iterator[Receipt]:
    """Yield the receipts of one write, whose messages have consecutive sequence numbers."""
    fields: list[Any] = list(first)
    actor, first_seq, stamp = first.version
    for seq in range(first_seq, first_seq + count):
        fields[2] = new_version((actor, seq, stamp))
        yield new_receipt(tuple(fields))


class Publisher:
    """Publishes the messages of one host."""

    def __init__(
        self,
        background: BackgroundWork,
        unsequenced: UnsequencedMessages,
        declared: PendingDeclarations,
        backlogs: Backlogs,
    ) -> None:
        self._background = background
        self._unsequenced = unsequenced
        self._declared = declared
        self._backlogs = backlogs
        self._group = background.group
        self.total = 0
        self._batcher = Batcher(self._group.own_loop, self._write_batch, BATCH)
        self._waiting_publishes: OrderedDict[object, None] = OrderedDict()
        """The publishes that wait for the definition of the topics' store, oldest first."""
        self._wait_ended = Signal(self._group.own_loop.create_future)

    @cached_property
    def _store(self) -> StoreComponents:
        request_handler = self._background.context.request_handler()
        request_handler.store(
            STORE, replicas=REPLICAS_MAX_HOSTS, resolver="lww", consistency="eventual"
        )
        parts = request_handler.parts(STORE)
        parts.core.called = "topic"
        return parts

    def row(self, topic: str, subject: str, value: Any) -> Row:
        """Validate a message and build its row. Raises `UsageError` or a subclass."""
        return self._row(topic, draft_of(topic, subject, value, None))

    def _row(self, topic: str, draft: Draft) -> Row:
        subject, data, carried = draft
        at_ms, now_ms = self._now_ms()
        id_ = self._background.unique()
        host = self._group.host_id
        return Row(topic, subject, data, id_, at_ms, host, carried, cluster_ms=now_ms)

    def _pack(self, topic: str, drafts: list[Draft]) -> rows.Pack:
        subjects, values, carried = map(list[Any], zip(*drafts, strict=True))
        at_ms, now_ms = self._now_ms()
        background = self._background
        return rows.Pack(
            *(rows.PACK_FORMAT, topic, subjects, values, carried),
            *(background.run, background.reserve(len(drafts)), at_ms, self._group.host_id, now_ms),
        )

    def _now_ms(self) -> tuple[int, int]:
        """Return the present by the wall clock, and in cluster time."""
        time = self._group.time
        now_ms = time.now_ms()
        if time.era:
            return time.to_wall_ms(now_ms), now_ms
        # Cluster time stands still from a restart until a leader reports it.
        at_ms = int(self._group.clock.wall() * 1000)
        return at_ms, max(now_ms, time.from_wall_ms(at_ms))

    async def publish_event(self, row: Row) -> None:
        """Publish one of the host's own events as `eventual`."""
        until = self._store.core.plane.until(None)
        if not self._store.agreed:
            await self._store.ready(until)
        self.total += 1
        await self._here(row, UpdateRequest("eventual", until))

    async def publish(self, topic: str, draft: Draft, options: Any) -> Receipt:
        """See `Topic.publish`."""
        store = self._store
        level = options.get("consistency", "strong")
        if (
            store.agreed
            and not self._waiting_publishes
            and level in PLAIN_LEVELS
            and PLAIN_OPTIONS.issuperset(options)
            and options.get("session") is None
        ):
            request = _new_request((level, store.core.plane.until(options.get("timeout")), *_PLAIN))
        else:
            request = await self._parse_options(topic, options)
        self.total += 1
        turn = self._open_turn()
        if turn is not None:
            await self._backlogs.refuse_if_full(topic, request.until, is_strong=True)
        if turn is not None and turn.can_write:  # a task may outlive its turn
            return self._with_commit(turn, self._row(topic, draft), request)
        if request.session is not None and needs_check(store.core.plane, request.session):
            await check_session(store.core.plane, request.session, request.until)
        # A message that is not durable never waits, so batching would only delay it.
        alone = request.retry is not None or not request.durable
        if alone and not self._batcher.is_waiting(topic):
            return await self._write(topic, [draft], request)
        size_bytes = BATCH.bytes_max + 1 if alone else len(draft[1])
        if draft[2]:
            size_bytes += sum(map(len, draft[2].get("v", {}).values()))
        shared = request.level, request[2:]  # all options except the deadline
        return await self._batcher.add(topic, (draft, request), size_bytes, request.until, shared)

    async def _parse_options(self, topic: str, options: Any) -> UpdateRequest:
        store = self._store
        plane = store.core.plane
        if options:
            store_options.check_names(options, OPTIONS, store.core.what(topic))
        if not store.agreed or self._waiting_publishes:
            until = plane.until(options.get("timeout"))
            await self._wait_for_definition(until)
            options = {**options, "timeout": plane.left(until)}
        return store_options.wanted(store.core, DEFAULTS, topic, options, crdt=False)

    async def _wait_for_definition(self, until: float) -> None:
        """Wait until the store is ready, and then continue in the order of arrival."""
        store = self._store
        waiting = self._waiting_publishes
        ticket = object()
        waiting[ticket] = None
        try:
            await store.ready(until)
            while store.agreed and next(iter(waiting)) is not ticket:
                store.core.plane.notification.notify()  # earlier publishes may not have noticed yet
                await self._wait_ended.wait()
        finally:
            del waiting[ticket]
            self._wait_ended.notify()

    async def _write_batch(
        self, topic: str, calls: list[tuple[Draft, UpdateRequest]], until: float
    ) -> Iterator[Receipt]:
        drafts = [draft for draft, _ in calls]
        request = calls[0][1]._replace(until=until)
        return _receipts(await self._write(topic, drafts, request), len(drafts))

    async def _write(self, topic: str, drafts: list[Draft], request: UpdateRequest) -> Receipt:
        """Write messages together, and return the receipt of the first."""
        write = self._strongly if request.level == "strong" else self._here
        if len(drafts) > 1:
            return await write(self._pack(topic, drafts), request)
        row = self._row(topic, drafts[0])
        plane = self._store.core.plane
        if request.retry is None:
            return await write(row, request)
        id_ = request.request_id or row.id
        if request.request_id:
            request = request._replace(intent=[row.subject, codec.canonical(row.value)])
        else:
            self._group.once.tracker.track(id_)

        def attempt(left_s: float) -> Awaitable[Receipt]:
            return self._once(row._replace(id=id_), request._replace(request_id=id_))

        return await self._group.once.again(
            attempt, timeout=plane.left(request.until), request_id=id_, retry=request.retry
        )

    async def _once(self, row: Row, request: UpdateRequest) -> Receipt:
        """Publish under a request ID, which an earlier call may have used at the other level."""
        store = self._store
        if self._group.once.is_done(_thing_of(row), request.request_id):
            again = UpdateRequest(
                "strong",
                request.until,
                request.session,
                request_id=request.request_id,
                intent=request.intent,
            )
            return (await self._strongly(row, again))._replace(asked=request.level)
        if request.intent is not None:
            fingerprint = self._group.once.fingerprint(_thing_of(row), row.id, request.intent)
            request = request._replace(fingerprint=fingerprint)
        if request.level != "strong":
            return await self._here(row, request)
        if store.writes.made_locally(row.topic, request.request_id):
            return await self._when_placed(row, request)
        return await self._strongly(row, request)

    async def _when_placed(self, row: Row, request: UpdateRequest) -> Receipt:
        """Wait until a message that was published without the group has its position in it."""
        core = self._store.core
        plane = core.plane
        store_options.refuse_local_options(core.what(row.topic), request)
        first = await self._here(row, request)
        is_placed = partial(self._unsequenced.is_placed, row)
        if not await plane.notification.until(is_placed, request.until):
            raise OutcomeUnknown(
                f"{core.what(row.topic)}: message {row.id!r} was published before at a weaker "
                "level and had not reached a majority by the deadline; retry with the same ID"
            )
        write = StrongWrite(self._group.term, plane.strong.applied_index, 0, 0)
        return self._store.writes.receipt_of(request, write)._replace(version=first.version)

    def _open_turn(self) -> Turn | None:
        """Return the caller's turn if it is in this cluster and can still take messages."""
        turn = current_turn.get()
        if turn is None or not turn.can_write:
            return None
        holder = activation_of(turn)
        is_here = holder.group.group_id() == self._group.group_id()
        return turn if is_here and not holder.anonymous else None

    def _with_commit(self, turn: Turn, row: Row, request: UpdateRequest) -> Any:
        holder = activation_of(turn)
        if request.request_id:
            raise UsageError(
                f"topic {row.topic!r}: publish() takes no request ID in a turn, because the "
                "message is committed with the turn; pass request_id= to the call of the agent"
            )
        if holder.degraded:
            raise NoQuorum(f"agent {holder.name!r}: without a majority a turn cannot publish")
        buffer = holder.state.begin(turn)
        key = rows.key_of(rows.MESSAGE, row.topic, row.id)
        buffer.publish(key, lambda slot: row._replace(slot=slot).encode(), rows.NAMESPACE)
        return buffer.receipt

    async def _here(self, row: Stored, request: UpdateRequest) -> Receipt:
        writes = self._store.writes
        await wait_for_actor(self._store.core.plane, request.until)
        if request.session is not None:
            await writes.caught_up(row.topic, request.session.past, request.until)
        if not writes.made_locally(row.topic, request.request_id):
            await self._backlogs.refuse_if_full(row.topic, request.until, is_strong=False)
            refuse_if_lost(self._group)
        receipt = await writes.make_here(row.topic, partial(self._unsequenced.put, row), request)
        if isinstance(row, Row):
            return receipt
        actor, last, stamp = receipt.version
        return receipt._replace(version=Version(actor, last + 1 - len(row.subjects), stamp))

    async def _strongly(self, row: Stored, request: UpdateRequest) -> Receipt:
        core = self._store.core
        group = self._group
        plane = core.plane
        store_options.refuse_local_options(core.what(row.topic), request)
        await core.refuse_without_majority(row.topic, request.until)
        await self._declared.wait(request.until)
        if not (request.request_id and group.once.is_done(_thing_of(row), request.request_id)):
            await self._backlogs.refuse_if_full(row.topic, request.until, is_strong=True)
        command = rows.put_message(row, self._background.unique())
        left_s = plane.left(request.until)
        request_id = request.request_id or None
        index, term, answer = await group.once.propose(
            _thing_of(row), command, size_of(row), left_s, request_id, intent=request.intent
        )
        results.raise_for(answer, core.what(row.topic))
        write = StrongWrite(term, index, answer[0] * rows.SLOTS, 0)
        return self._store.writes.receipt_of(request, write)
